# Starts the server on the cluster in ./data, loads it with pgbench, and stops it.
# The argument is the number of transactions for each client.
set -e
export PGHOST=127.0.0.1 PGUSER=postgres
# An earlier run may have been killed.
rm -f data/postmaster.pid
bin/postgres -D data -h $PGHOST -k '' -F -B 16MB &
server=$!
until bin/pg_isready -q; do
    kill -0 $server
    sleep 0.05
done
bin/pgbench --initialize --quiet
bin/pgbench --client=3 --transactions="${1:-50}"
kill -INT $server
wait $server
