#!/bin/sh
# Unpacks the source of a Debian package into the folder `source`, from the archives that apt uses. It needs no root.
set -e
mkdir -p apt/lists/partial apt/parts
cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2> /dev/null | sed -n 's/^deb /deb-src /p' > apt/sources.list
for file in /etc/apt/sources.list.d/*.sources; do
    [ ! -f "$file" ] || sed 's/^Types:.*/Types: deb-src/' "$file" > "apt/parts/${file##*/}"
done
get() {
    apt-get -qq -o Dir::Etc::SourceList="$PWD"/apt/sources.list -o Dir::Etc::SourceParts="$PWD"/apt/parts \
        -o Dir::State::Lists="$PWD"/apt/lists -o Dir::Cache="$PWD"/apt "$@"
}
get update
get source --download-only "$1"
dpkg-source -q -x "$1"_*.dsc source
