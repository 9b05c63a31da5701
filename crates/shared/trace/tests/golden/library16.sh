# The command of the golden trace library16: shared objects in C, and RPC with deadlines and streams.
./objects poll
printf 300 > limit_ms
printf 60000 > slow_ms
for case in deadlines streams; do
    ./program serve server-$case 127.0.0.1:5000 &
    ./program $case client-$case 127.0.0.1:5000
    wait
done
