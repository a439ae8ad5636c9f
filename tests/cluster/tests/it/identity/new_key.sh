# shellcheck shell=bash
# The key that a rebuild announces decrypts its backup, although the lost cluster had another one.
init s1 1 -backup="$PWD/old"
consul kv put a 1
eventually consul snapshot sync
consul snapshot build -identity=s1/recovery.key -at=latest old plain.snap
crash s1

init s2 2 -assume-lost -restore=plain.snap -backup="$PWD/new"
grep -q 'prefixes that history excludes' s2.log
grep -q 'can only be read with .*s2/recovery.key' s2.log
eventually consul snapshot sync
consul snapshot verify -identity=s2/recovery.key -at=latest new
