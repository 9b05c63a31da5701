#!/bin/bash
# Spreads the secrets of its environment and of its folder as scripts do. Each suite here starts it.
echo "$BY_BYTES" | { read -r copy; echo "read $copy"; }
encoded=$(printf %s "$ENCODED_TOKEN" | base64)
turned=$(echo "$TURNED_TOKEN" | rev)
echo "${#encoded} ${#turned}"
echo "$THROUGH_FILE" >own.txt
cat own.txt
cp copied.dat copy.dat
cat copy.dat deleted.dat .env public.txt
grep -c . /proc/self/environ
bash ./child.sh
