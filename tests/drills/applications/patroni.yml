# As in docs/guides/patroni.md. The name, the addresses, the directories and the token come from PATRONI_* variables.
scope: db
consul:
  host: 127.0.0.1:8500
  register_service: true
restapi:
  listen: 0.0.0.0:8008
bootstrap:
  dcs:
    failsafe_mode: true
    # Half of the default, so that Patroni reacts to an event sooner.
    loop_wait: 5
    postgresql:
      use_pg_rewind: true
  initdb: [no-sync, {locale: C}]
postgresql:
  listen: 0.0.0.0:5432
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: unused}
  basebackup: [no-sync, {checkpoint: fast}]
  pg_hba:
    - host all all all trust
    - host replication all all trust
  parameters:
    # The drill kills processes, and never the kernel.
    fsync: "off"
    shared_buffers: 16MB
    # These two keep all files in the data directory.
    dynamic_shared_memory_type: mmap
    unix_socket_directories: ""
