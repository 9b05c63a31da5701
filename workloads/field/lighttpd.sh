# Starts the server with two workers, sends it as many requests as the argument says, and stops it.
set -e
cat >lighttpd.conf <<END
server.bind = "127.0.0.1"
server.port = 8080
server.max-worker = 2
server.document-root = "/usr/share/common-licenses"
END
# The server stops its workers with a signal to its process group.
setsid /usr/sbin/lighttpd -D -f lighttpd.conf &
server=$!
until ab http://127.0.0.1:8080/BSD >/dev/null 2>&1; do
    kill -0 $server
    sleep 0.05
done
ab -q -c 4 -n "$1" http://127.0.0.1:8080/BSD
kill $server
wait
