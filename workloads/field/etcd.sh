# Starts etcd, lets three clients write at once, and prints the keys.
# With an argument, three more clients then write that many times each, through the gateway for JSON.
set -e
export ETCDCTL_API=3
rm -rf default.etcd
etcd --heartbeat-interval 20 --election-timeout 100 2> log &
server=$!
until grep -qs 'serving insecure client' log; do kill -0 $server; sleep 0.1; done
for key in a b c d e f; do echo $key value; done | xargs -P3 -L1 etcdctl --dial-timeout 1m --command-timeout 1m put
if [ $# -gt 0 ]; then
    # The gateway takes base64: these are the keys x, y and z, and "value".
    printf '{"key":"%s","value":"dmFsdWU="}\0' eA== eQ== eg== |
        xargs -0 -P3 -n1 curl --silent --fail --fail-early "http://127.0.0.1:2379/v3/kv/put?[1-$1]" --data > answers
fi
etcdctl --dial-timeout 1m --command-timeout 1m get --prefix ''
kill $server
wait
