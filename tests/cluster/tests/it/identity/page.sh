# shellcheck shell=bash
# Lets the commands of "Run in production" run on one machine.

# machine NAME: later commands run there, in the same shell.
machine() {
  declare -A numbers=([s1]=1 [s2]=2 [s3]=3 [web]=4)
  NAME=$1 NUMBER=${numbers[$1]} DATA=$1
}

# Agents go to the background, as they would in a unit.
consul() {
  case "$*" in
    agent*-restore*)
      eventually has_backup
      crash s1 s2 s3
      rm -r s1 s2 s3
      ;;&
    agent*)
      set -- "${@/\/mnt\/backups/backups}"
      start "$NAME" "$NUMBER" "${@:2}" -bind="127.0.0.$NUMBER" -client="127.0.0.$NUMBER"
      eventually prints '"127' curl -s "127.0.0.$NUMBER:8500/v1/status/leader"
      [[ "$*" != *-init* ]] || eventually test -e "$DATA/admin.env"
      ;;
    'snapshot status') eventually voters 3 && eventually "$CONSUL" snapshot status ;;
    doctor) eventually voters 3 && eventually "$CONSUL" doctor ;;
    *) "$CONSUL" "$@" ;;
  esac
}

# The store has a write that is newer than its snapshot.
has_backup() {
  ls backups/*.snap* && { "$CONSUL" kv get last || "$CONSUL" kv put last write; } &&
    rm -f built.snap && "$CONSUL" snapshot build -identity=recovery.key -at=latest backups built.snap &&
    "$CONSUL" snapshot decode built.snap | grep '"last"'
}

check_outcome() { eventually prints write at 4 consul kv get last; }

