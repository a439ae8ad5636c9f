# shellcheck shell=bash
# All servers are lost, and a running client returns.
init s1 1
token=$(consul join-token create -server)
start s2 2 -server -join-token="$token"
start c1 4 -join-token="$(consul join-token create)"
eventually voters 2
eventually at 4 consul kv put a 1
consul keygen -snapshot > backup.key
consul snapshot save -encrypt-to="$(sed -n 's/^# public key: //p' backup.key)" backup.age
crash s1
refused 'is running' s1 -server -init -restore=backup.age -identity=backup.key
refused 'encrypted' s1 -server -init -restore=backup.age
crash s2
mv s1 lost
rm -r s2
before=$CONSUL_HTTP_TOKEN

# The new server has the name and the address of the second one.
init s2 2 -restore=backup.age -identity=backup.key
[ "$CONSUL_HTTP_TOKEN" = "$before" ]
eventually prints 1 at 4 consul kv get a
eventually resolves 4 c1.node.consul
consul kv put a 2
start s1 3 -server -join-token="$(consul join-token create -server)"
eventually voters 2

# That name has revoked the key of the lost server, which still learns of the rebuild when it returns.
start lost 1 -server -node=s1
eventually grep -q 'raft/\*.superseded' lost.log

# The flag may stay in a unit.
crash s2
start s2 2 -server -init -restore=backup.age -identity=backup.key
eventually prints 2 at 4 consul kv get a
