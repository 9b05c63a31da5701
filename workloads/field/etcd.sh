# Starts etcd, lets three clients write at once, and prints the keys.
set -e
export ETCDCTL_API=3
rm -rf default.etcd
etcd --heartbeat-interval 20 --election-timeout 100 2> log &
server=$!
until grep -qs 'serving insecure client' log; do kill -0 $server; sleep 0.1; done
for key in a b c d e f; do echo $key value; done | xargs -P3 -L1 etcdctl --dial-timeout 1m --command-timeout 1m put
etcdctl --dial-timeout 1m --command-timeout 1m get --prefix ''
kill $server
wait
