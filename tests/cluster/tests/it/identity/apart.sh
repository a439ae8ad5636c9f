# shellcheck shell=bash
# A second datacenter is rebuilt while the first is off. Then the first is rebuilt at another address, and finds it.
init a1 1 -backup="$PWD/one"
start b1 2 -server -join-token="$(consul join-token create -new-datacenter=dc2)" -backup="$PWD/two"
eventually consul kv put -datacenter=dc2 a 1
consul snapshot configure -datacenter=dc2 -encrypt-to="$(sed -n 's/^# public key: //p' a1/recovery.key)" "$PWD/two"
eventually consul snapshot sync -datacenter=dc2
has_address() { consul snapshot save - | gunzip | grep -a 127.0.0.2:8302 > /dev/null; }
eventually has_address
eventually consul snapshot sync
crash a1 b1

start b2 2 -server -init -assume-lost -restore=two -identity=a1/recovery.key
eventually resolves 2 consul.service.consul
init a2 3 -assume-lost -restore=one -identity=a1/recovery.key
eventually prints 1 consul kv get -datacenter=dc2 a
