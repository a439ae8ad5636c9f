# promtool test rules alerts_test.yml: every alert fires for the faulty job, and none for the healthy one.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="consul-healthy"}', values: 1x30}
      - {series: 'up{job="consul-faulty"}', values: 0x30}
      - {series: 'consul_raft_hasLeader{job="consul-healthy"}', values: 1x30}
      - {series: 'consul_raft_hasLeader{job="consul-faulty"}', values: 0x30}
      - {series: 'consul_raft_lastContact{job="consul-healthy"}', values: 50x30}
      - {series: 'consul_raft_lastContact{job="consul-faulty"}', values: 60000x30}
      - {series: 'consul_raft_isLeader{job="consul-healthy"}', values: 0x20 1x9}
      - {series: 'consul_raft_isLeader{job="consul-faulty"}', values: 1x30}
      - {series: 'consul_raft_state_leader{job="consul-healthy"}', values: 0x20 1 2 3x7}
      - {series: 'consul_raft_state_leader{job="consul-faulty"}', values: 0x20 4x9}
      - {series: 'consul_rpc_forward_failed{job="consul-healthy"}', values: 0x27 9x2}
      - {series: 'consul_rpc_forward_failed{job="consul-faulty"}', values: 0+5x30}
      - {series: 'consul_client_known_servers{job="consul-healthy"}', values: 3x30}
      - {series: 'consul_client_known_servers{job="consul-faulty"}', values: 0x30}
      - {series: 'consul_raft_leader_dispatchLog_sum{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_raft_leader_dispatchLog_sum{job="consul-faulty"}', values: 0+2000x30}
      - {series: 'consul_raft_leader_dispatchLog_count{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_raft_leader_dispatchLog_count{job="consul-faulty"}', values: 0+10x30}
      - {series: 'consul_raft_diskFull{job="consul-healthy"}', values: 0x30}
      - {series: 'consul_raft_diskFull{job="consul-faulty"}', values: 1x30}
      - {series: 'consul_raft_commitTime_sum{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_raft_commitTime_sum{job="consul-faulty"}', values: 0+5000x30}
      - {series: 'consul_raft_commitTime_count{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_raft_commitTime_count{job="consul-faulty"}', values: 0+10x30}
      - {series: 'consul_runtime_delay_sum{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_runtime_delay_sum{job="consul-faulty"}', values: 0+1000x30}
      - {series: 'consul_runtime_delay_count{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_runtime_delay_count{job="consul-faulty"}', values: 0+10x30}
      - {series: 'consul_lane_refused{job="consul-healthy"}', values: 5x30}
      - {series: 'consul_lane_refused{job="consul-faulty"}', values: 0+5x30}
      - {series: 'consul_lane_wait_sum{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_lane_wait_sum{job="consul-faulty"}', values: 0+9000x30}
      - {series: 'consul_lane_wait_count{job="consul-healthy"}', values: 0+10x30}
      - {series: 'consul_lane_wait_count{job="consul-faulty"}', values: 0+10x30}
      - {series: 'consul_memberlist_health_score{job="consul-healthy"}', values: 0x30}
      - {series: 'consul_memberlist_health_score{job="consul-faulty"}', values: 3x30}
      - {series: 'consul_dns_stale_queries{job="consul-healthy"}', values: 5x30}
      - {series: 'consul_dns_stale_queries{job="consul-faulty"}', values: 0+5x30}
      - {series: 'consul_kv_replication_lag{job="consul-healthy"}', values: 1x30}
      - {series: 'consul_kv_replication_lag{job="consul-faulty"}', values: 2000x30}
      - {series: 'consul_kv_replication_held_deletions{job="consul-healthy"}', values: 0x30}
      - {series: 'consul_kv_replication_held_deletions{job="consul-faulty"}', values: 9x30}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ConsulAgentDown",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulNoLeader",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulLeaderSilent",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulLeaderUnreachable",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulNoServers",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulLeaderFlapping",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulDiskFull",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulSlowDisk",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulSlowCommits",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulEventLoopDelayed",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulWritesRefused",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulWritesQueued",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulGossipDegraded",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulStaleDns",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulKeyReplicationLagging",job="consul-faulty"}', value: 1}
          - {labels: '{alertname="ConsulKeyDeletionsHeld",job="consul-faulty"}', value: 1}
