# Starts small programs one after another, as a configure script does. The argument is their number.
set -e
for round in $(seq $(($1 / 4))); do
    name=$(basename "source/part$round.c" .c)
    echo "#define $name $(expr "$round" + 1)" > header
    sed 's/part/PART_/' header
    rm header
done
