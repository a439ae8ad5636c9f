# Alert rules for Prometheus. docs/guides/monitoring.md has the scrape configuration.
groups:
  - name: consul
    rules:
      - alert: ConsulAgentDown
        expr: up{job=~"consul.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check the agent, and the token of Prometheus.
      - alert: ConsulNoLeader
        expr: consul_raft_hasLeader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: Run consul doctor on this server.
      - alert: ConsulTwoLeaders
        expr: sum by (job) (consul_raft_isLeader) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} leaders, so its servers form separate clusters"
          description: Compare consul operator raft list-peers on each leader, and stop the servers of all but one cluster.
      - alert: ConsulNoFailureTolerance
        expr: min by (job) (consul_autopilot_failure_tolerance unless on (job, instance) consul_raft_hasLeader == 0) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more server fails"
          description: Stop no server. Find the unhealthy one with consul operator autopilot state, or add servers.
      - alert: ConsulLeaderSilent
        expr: consul_raft_lastContact > 10000
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not heard from a leader for over 10 s"
          description: Run consul doctor on this server.
      - alert: ConsulLeaderUnreachable
        expr: rate(consul_rpc_forward_failed[3m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} hears from the leader, but cannot forward requests to it"
          description: Run consul doctor on this server, and open the leader's RPC port.
      - alert: ConsulNoServers
        expr: consul_client_known_servers == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no server"
          description: Run consul doctor on this agent.
      - alert: ConsulAgentsUnserved
        expr: max by (job) (consul_members_unserved) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} client agents of {{ $labels.job }} run, but reach no server"
          description: Run consul doctor on a server, which names them.
      - alert: ConsulClockWrong
        expr: abs(consul_agent_clock - timestamp(consul_agent_clock)) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is more than five minutes from that of Prometheus"
          description: Synchronize both with NTP. Tokens and HTTPS certificates expire by these clocks.
      - alert: ConsulStateMismatch
        expr: consul_state_mismatches > 0 or consul_state_quarantined > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Servers of {{ $labels.job }} hold different data"
          description: Run consul operator verify.
      - alert: ConsulStateRebuilt
        expr: increase(consul_state_rebuilds[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} held other data than the majority, and was rebuilt"
          description: Read its log, and check its memory and disk.
      - alert: ConsulTwoGenerations
        expr: max by (job) (consul_raft_generations) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Servers of {{ $labels.job }} have different histories"
          description: Run consul doctor, and then consul operator keep-generation on a server of the side to keep.
      - alert: ConsulRecovered
        expr: max by (job) (consul_recovery_unacknowledged) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} was recovered after the loss of servers"
          description: Run consul status, check the applications, and then run consul operator recover -acknowledge.
      - alert: ConsulBackupFailing
        expr: max by (job) (consul_backup_healthy) == 0 and max by (job) (consul_backup_destinations) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.job }} would not survive a disaster"
          description: Run consul snapshot status.
      - alert: ConsulNoBackup
        expr: max by (job) (consul_backup_destinations) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The servers of {{ $labels.job }} know of no backup"
          description: Run consul snapshot configure, or start the snapshot agent.
      - alert: ConsulRehearsalDue
        expr: max by (job) (consul_backup_rehearsal_due) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No rehearsal shows that the recovery key opens the backup of {{ $labels.job }}"
          description: Run consul snapshot rehearse with the key from your safe.
      - alert: ConsulLeaderFlapping
        expr: sum by (job) (increase(consul_raft_state_leader[15m])) > 3.5
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} changed more than three times in 15 minutes"
          description: Check the servers' disks and network, or raise performance.raft_multiplier.
      - alert: ConsulCapacityLow
        expr: max by (job) (consul_capacity_used_bytes / (consul_capacity_limit_bytes > 0)) >= 0.7
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The state of {{ $labels.job }} takes {{ $value | humanizePercentage }} of its capacity"
          description: Run consul status, which names the largest folders and the fastest writers. Delete data, or add memory or disk.
      - alert: ConsulCapacityRefusals
        expr: sum by (job) (increase(consul_capacity_refused[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes for lack of room"
          description: Run consul status and consul operator top. Delete data, take the token's right to write, or add memory or disk.
      # No write is refused for the sake of one disk.
      - alert: ConsulDiskShort
        expr: >-
          consul_capacity_used_bytes / consul_capacity_disk_bytes >= 0.7
          unless consul_capacity_disk_bytes >= (consul_capacity_limit_bytes > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full before the cluster refuses writes"
          description: Free space outside of raft/, or enlarge the volume.
      - alert: ConsulDiskFull
        expr: consul_raft_diskFull == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: Free space outside of raft/, enlarge the volume, or delete keys.
      # The cluster renews its own certificates when two thirds of their life are left.
      - alert: ConsulCertificateExpiring
        expr: consul_agent_tls_cert_expiry < clamp_max(consul_agent_tls_cert_lifetime / 3, 14 * 86400)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Run consul doctor on that agent, or replace its cert_file and run consul reload.
      - alert: ConsulAuthorityExpiring
        expr: consul_agent_tls_ca_expiry < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The authority that {{ $labels.instance }} trusts expires in {{ $value | humanizeDuration }}"
          description: Run consul tls rotate, or add a new authority to ca_file.
      - alert: ConsulIdentityUnsaved
        expr: consul_agent_identity_unsaved == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its renewed certificate"
          description: Free space on the volume of its data directory, or repair that.
      - alert: ConsulSlowDisk
        expr: rate(consul_raft_leader_dispatchLog_sum[5m]) / rate(consul_raft_leader_dispatchLog_count[5m]) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 100 ms to sync its log"
          description: Move the data directory to a faster or less busy disk.
      - alert: ConsulSlowCommits
        expr: rate(consul_raft_commitTime_sum[5m]) / rate(consul_raft_commitTime_count[5m]) > 250
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 250 ms to commit a write"
          description: Check the followers' disks and the network between the servers.
      - alert: ConsulEventLoopDelayed
        expr: rate(consul_runtime_delay_sum[5m]) / rate(consul_runtime_delay_count[5m]) > 50
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tasks on {{ $labels.instance }} wait over 50 ms to run"
          description: Check its CPU limit, and read the profile of consul debug.
      - alert: ConsulWritesRefused
        expr: rate(consul_lane_refused[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes in the {{ $labels.lane }} lane exceed its budget"
          description: Find the client with consul operator limits, or raise the budget.
      - alert: ConsulWritesQueued
        expr: rate(consul_lane_wait_sum[5m]) / rate(consul_lane_wait_count[5m]) > 500
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes in the {{ $labels.lane }} lane wait over 500 ms for their turn"
          description: Find the client with consul operator limits, and set a budget.
      - alert: ConsulGossipDegraded
        expr: consul_memberlist_health_score > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} misses responses to its gossip probes"
          description: Check its load, and that the gossip port is open for UDP and TCP.
      - alert: ConsulStaleDns
        expr: rate(consul_dns_stale_queries[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers DNS queries from stale data"
          description: Check that this agent reaches a server, and every server the leader.
      - alert: ConsulStaleReads
        expr: rate(consul_copies_http_answers[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers HTTP reads from its copies"
          description: Check that this agent reaches a server, and every server the leader.
      - alert: ConsulKeyReplicationLagging
        expr: consul_kv_replication_lag > 900 and on (job, instance) consul_raft_isLeader == 1
        labels: {severity: warning}
        annotations:
          summary: "The copies under {{ $labels.prefix }} are over 15 minutes behind"
          description: Check consul members -wan and the replication token.
      - alert: ConsulKeyDeletionsHeld
        expr: consul_kv_replication_held_deletions > 0 and on (job, instance) consul_raft_isLeader == 1
        labels: {severity: warning}
        annotations:
          summary: "Deletions under {{ $labels.prefix }} wait for an operator"
          description: Restore the source keys, or accept the deletions.
  # These need a job that scrapes /v1/health/metrics, with or without the series of instances.
  - name: consul-services
    rules:
      - alert: ConsulServiceDown
        expr: min by (job, service_name) (sum without (status) (consul_health_service_instances{status!="critical"})) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service_name }} has no healthy instance"
          description: "Run consul health {{ $labels.service_name }}."
      # A service loses its series with its last instance, which would end the alert above.
      - alert: ConsulServiceGone
        expr: >-
          group by (job, service_name) (last_over_time(consul_health_service_instances{status="passing"}[1h]))
          unless on (job, service_name) consul_health_service_instances
          and on (job) consul_up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service_name }} has no instance any more"
          description: Start its instances and their agents. If it was removed on purpose, the alert ends within an hour.
      - alert: ConsulServiceHealthUnknown
        expr: >-
          group by (job, instance)
          (consul_up == 0 or consul_raft_leader == 0 or consul_serf_lan_members == 0 or consul_catalog_services == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot tell whether the services are healthy"
          description: Run consul doctor on this agent, and check that the token of Prometheus may read nodes and services.
      # It stays quiet where no agent has been a runner, since consul-esm may run the checks there.
      - alert: ConsulExternalChecksUnattended
        expr: >-
          max by (job) (consul_external_checks_unattended{reason="no_runner"}) > 0
          and on (job) max_over_time(consul_external_checks_runners[7d]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No agent runs {{ $value }} external checks, so they keep their last status"
          description: Start the agents that have external_checks.enabled, or read their logs.
