#!/bin/sh
# A test that reads and prints secrets, and then fails for another reason.
# shellcheck disable=SC2153 # It comes from the environment.
echo "$@" "$API_TOKEN" "$DATABASE_URL" "$PRINTED"
cat private.txt .netrc - mapped.dat
printed=$(bash ways.sh)
echo "$printed"
echo "the sum is wrong"
exit 1
