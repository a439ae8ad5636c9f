//! The keys of the agent. Each is declared here and nowhere else.
//!
//! `consul help settings` and `docs/generated/settings.md` show the texts. Their links are relative to `docs/reference`.

use serde_json::Value;

use crate::COMPATIBLE_VERSION;
use crate::key::Effect::{Ignored, NoOp, Refused, Supported, Unimplemented};
use crate::key::Shape::{Any, Bool, Definition, Duration, Int, List, Map, Text};
use crate::key::{Key, Shape, declare};
use crate::reload::Live::{
    AclTokens, Definitions, HistoryLimits, LeaveOnTerminate, LogLevel, MaxStateBytes, NodeMeta,
    ResponseHeaders, SkipLeaveOnInterrupt, TlsFiles, Watches,
};
use crate::reload::Reload::{self, Like, Live, Restart};
use crate::reload::restart;
use crate::settings::https_policy_differs;
use crate::unsupported::{excludes_a_curve, is_enabled, is_not_default, is_set, is_true};

declare! {
    /// The keys of the agent.
    static KEYS;
    /// The values of the agent's supported keys.
    pub(crate) struct Values;

    "Agent" {
        /// run as a server
        server: Bool = "false" => restart!(server.enabled);
        /// this server may elect itself when its data directory is empty; servers only
        bootstrap: Bool = "false" => restart!(server.bootstrap);
        /// number of servers that must be present before the first election; 1 equals `bootstrap`; servers only
        bootstrap_expect: Int => restart!(server.bootstrap_expect);
        /// number of servers that vote, 1 to 9; further ones [stand by](cluster.md#servers-that-stand-by); default: all; servers only
        voters: Uint => restart!(server.voters);
        /// letters, digits, `_`, `-`, in lower case
        datacenter: Text = "dc1" => restart!(node.datacenter);
        /// directory for persistent data; required, except with `-dev`
        data_dir: Text => restart!(node.data_dir);
        /// name of this node; default: the host's name
        node_name: Text => restart!(node.name);
        /// permanent id of this node, a UUID; stored in the data directory; default: random
        node_id: Text => restart!(node.id);
        /// metadata of this node: at most 64 pairs, names of 1 to 128 letters, digits, `_`, `-`, not starting with
        /// `consul-`, values of at most 512 bytes
        node_meta: Map => Live(NodeMeta);
        /// the region in the node's `Locality` in the catalog
        locality_region "locality.region": Text => restart!(node.region);
        /// the zone in the node's `Locality`; with `voters`, the votes spread over the servers' zones
        locality_zone "locality.zone": Text => restart!(node.zone);
        /// DNS zone of the cluster, also used in servers' certificates ([tls.md](by-hand.md#tls))
        domain: Text = "consul." => restart!(dns.domain);
        /// protocol version to announce, 2 or 3
        protocol: Int = "2" => restart!(node.protocol);
        /// file for the process id
        pid_file: Text => restart!(process.pid_file);
        /// reload when a configuration file, or a file with certificates or their key, changes
        auto_reload_config: Bool = "false" => restart!(process.auto_reload);
        /// make a [secure cluster](../guides/production.md) of this server if its data directory is empty
        init: Bool = "false" => restart!(identity.init);
        /// [join token](join-tokens.md) with which the agent enters such a cluster; needed only once
        join_token: Text => restart!(identity.join_token), secret;
        /// file with the join token; the agent waits until it has one
        join_token_file: Text => restart!(identity.join_token_file);
        /// lifetime of the certificates that this server signs, from `10s` to a year
        certificate_ttl: Duration = "72h" => restart!(identity.certificate_ttl);
        /// this server signs certificates for client agents ([auto_encrypt](by-hand.md#certificates-from-the-servers))
        auto_encrypt_allow_tls "auto_encrypt.allow_tls": Bool = "false" => restart!(identity.allows_auto_encrypt);
        /// this client agent asks the servers of `retry_join` for its certificate
        auto_encrypt_tls "auto_encrypt.tls": Bool = "false" => restart!(identity.auto_encrypt);
        /// further DNS names in the certificate from the cluster, also with a join token
        auto_encrypt_dns_san "auto_encrypt.dns_san": List => restart!(identity.dns_names);
        /// further IP addresses in the certificate from the cluster
        auto_encrypt_ip_san "auto_encrypt.ip_san": List => restart!(identity.addresses);
        /// factor for Raft's timeouts, 1 to 10; with `-dev` the default is 1. Any value turns off the
        /// [fast failover](cluster.md#failover)
        performance_raft_multiplier "performance.raft_multiplier": Int = "5" => restart!(server.raft_multiplier, server.fast_failover);
        /// [threads](../internals/scheduling.md#threads) for DNS and the requests between members, 0 to 64; by default they
        /// follow the cores
        performance_worker_threads "performance.worker_threads": Int => restart!(process.worker_threads);
        /// the number of cores that the agent plans its [threads](../internals/scheduling.md#threads) for, 1 to 1024; by
        /// default those that it may use
        performance_cores "performance.cores": Int => restart!(process.assumed_cores);
        /// how long the event loop may [stand still](doctor.md#an-agent-hangs) before the agent exits; at
        /// least `5s`, or `0s` for no limit
        watchdog_timeout: Duration = "1m" => restart!(process.watchdog_timeout), takes_zero;
        /// the [Consul version](cluster.md#version) that the agent announces, 1.0.0 or later
        compatible_version: Text = COMPATIBLE_VERSION => restart!(api.compatible_version);
        /// remove [dead servers](cluster.md#dead-servers): within seconds if set to `true`, and after an hour if unset
        autopilot_cleanup_dead_servers "autopilot.cleanup_dead_servers": Bool = "true" => AUTOPILOT;
        /// time without contact to the leader after which [autopilot](cluster.md#autopilot) calls a server unhealthy
        autopilot_last_contact_threshold "autopilot.last_contact_threshold": Duration = "200ms" => AUTOPILOT, takes_zero;
        /// entries by which a server may lag before [autopilot](cluster.md#autopilot) calls it unhealthy
        autopilot_max_trailing_logs "autopilot.max_trailing_logs": Int = "250" => AUTOPILOT;
        /// voters that must remain when a [dead server](cluster.md#dead-servers) is removed
        autopilot_min_quorum "autopilot.min_quorum": Int => AUTOPILOT;
        /// time for which a new server must be healthy before [autopilot](cluster.md#autopilot) gives it a vote
        autopilot_server_stabilization_time "autopilot.server_stabilization_time": Duration = "10s"
            => AUTOPILOT, takes_zero;
    }

    "Log" {
        /// TRACE, DEBUG, INFO, WARN or ERR; with `-dev` the default is DEBUG
        log_level: Text = "INFO" => Live(LogLevel);
        /// also log to this machine's syslog, as `consul`; the agent exits if syslog is unavailable for a minute after the
        /// start
        enable_syslog: Bool = "false" => SYSLOG;
        /// facility of the lines in syslog
        syslog_facility: Text = "LOCAL0" => SYSLOG;
        /// write each line as JSON with `@level`, `@message`, `@module` and `@timestamp`
        log_json: Bool = "false" => restart!(process.log_json);
        /// also log to this file, or to `consul.log` if the path ends with `/`; its directory must exist; rotation renames
        /// it to `consul-<nanoseconds>.log`
        log_file: Text => LOG_FILE;
        /// rotate at this size; default no limit
        log_rotate_bytes: Int => LOG_FILE;
        /// rotate at this age
        log_rotate_duration: Duration = "24h" => LOG_FILE;
        /// rotated files to keep; 0, the default, keeps all, and -1 none
        log_rotate_max_files: Int => LOG_FILE;
    } [
        Key::new("enable_debug", Bool, Unimplemented, ""),
        Key::new("disable_update_check", Bool, NoOp, "there is no update check"),
        Key::new("disable_anonymous_signature", Bool, NoOp, "there is no update check"),
    ]

    "Stopping" {
        /// leave the cluster on SIGTERM; default: true on clients, false on servers
        leave_on_terminate: Bool => Live(LeaveOnTerminate);
        /// stop without leaving on SIGINT; default: false on clients, true on servers
        skip_leave_on_interrupt: Bool => Live(SkipLeaveOnInterrupt);
    }

    "Addresses and ports" {
        /// address of servers and gossip; the default is 127.0.0.1 with `-dev`, and for a new server whose settings name no
        /// address, peer or key
        bind_addr: Text = "0.0.0.0" => restart!(network.bind_addr);
        /// `0.0.0.0` listens on [all of IPv6](configuration.md#ipv6) too; default: only if the agent advertises an IPv6 address
        dual_stack: Bool => restart!(network.dual_stack);
        /// address of gossip in the datacenter; default `bind_addr`
        serf_lan_bind: Text => restart!(gossip.lan.bind; unless "bind_addr", "ports.serf_lan");
        /// address of a server's gossip between datacenters; default `bind_addr`
        serf_wan_bind: Text => restart!(gossip.wan.bind; unless "bind_addr", "ports.serf_wan");
        /// address that other agents use; default `bind_addr` if it is a specific address, else the machine's only private
        /// IPv4 address
        advertise_addr: Text => restart!(network.advertise_addr; unless "bind_addr");
        /// address that other datacenters use, on a server also for gossip and calls, so `bind_addr` must cover it; default
        /// `advertise_addr`
        advertise_addr_wan: Text => restart!(network.advertise_addr_wan; unless "bind_addr", "advertise_addr");
        /// the node's tagged address `lan_ipv4`
        advertise_addr_ipv4: Text => Like("tagged_addresses");
        /// the node's tagged address `lan_ipv6`
        advertise_addr_ipv6: Text => Like("tagged_addresses");
        /// the node's tagged address `wan_ipv4`
        advertise_addr_wan_ipv4: Text => Like("tagged_addresses");
        /// the node's tagged address `wan_ipv6`
        advertise_addr_wan_ipv6: Text => Like("tagged_addresses");
        /// further tagged addresses of the node, other than `lan` and `wan`
        tagged_addresses: Map => restart!(network.tagged_addresses);
        /// `ip:port` that other agents use for gossip; default `advertise_addr` and `ports.serf_lan`
        advertise_addrs_serf_lan "advertise_addrs.serf_lan": Text
            => restart!(gossip.lan.advertise; unless "bind_addr", "advertise_addr", "ports.serf_lan");
        /// `ip:port` that other servers use for WAN gossip; default `advertise_addr_wan` and `ports.serf_wan`
        advertise_addrs_serf_wan "advertise_addrs.serf_wan": Text
            => restart!(gossip.wan.advertise; unless "bind_addr", "advertise_addr", "advertise_addr_wan", "ports.serf_wan");
        /// `ip:port` that other agents use for calls; default `advertise_addr` and `ports.server`
        advertise_addrs_rpc "advertise_addrs.rpc": Text
            => restart!(network.rpc_advertise; unless "bind_addr", "advertise_addr", "ports.server");
        /// addresses of HTTP, HTTPS and DNS, separated by spaces as in `addresses`: IP addresses or `unix:///path`
        client_addr: Text = "127.0.0.1" => restart!(network.client_addr);
        /// address of DNS, over UDP and TCP; default `client_addr`; no socket
        addresses_dns "addresses.dns": Text => restart!(network.dns; unless "client_addr", "ports.dns");
        /// address of HTTP; default `client_addr`
        addresses_http "addresses.http": Text => restart!(network.http; unless "client_addr", "ports.http");
        /// address of HTTPS; default `client_addr`
        addresses_https "addresses.https": Text => restart!(network.https; unless "client_addr", "ports.https");
        /// owner of Unix sockets, a name or a number
        unix_sockets_user "unix_sockets.user": Text => UNIX_SOCKETS;
        /// group of Unix sockets, a number
        unix_sockets_group "unix_sockets.group": Text => UNIX_SOCKETS;
        /// mode of Unix sockets in octal, such as `0600`
        unix_sockets_mode "unix_sockets.mode": Text => UNIX_SOCKETS;
        /// port of DNS; 0 or less disables it
        ports_dns "ports.dns": Int = "8600" => restart!(network.ports.dns), zero_disables;
        /// port of HTTP; 0 or less disables it
        ports_http "ports.http": Int = "8500" => restart!(network.ports.http), zero_disables;
        /// port of HTTPS; a negative number disables it; without `cert_file` and `key_file` HTTPS isn't served, with a
        /// warning
        ports_https "ports.https": Int = "-1" => restart!(network.ports.https);
        /// port of gossip in the datacenter
        ports_serf_lan "ports.serf_lan": Int = "8301" => restart!(network.ports.serf_lan);
        /// port of gossip between datacenters, servers only; 0 or less disables the WAN pool
        ports_serf_wan "ports.serf_wan": Int = "8302" => restart!(network.ports.serf_wan), zero_disables;
        /// port of calls between members
        ports_server "ports.server": Int = "8300" => restart!(network.ports.server);
        /// return the WAN addresses of nodes in other datacenters
        translate_wan_addrs: Bool = "false" => restart!(dns.translate_wan_addrs);
    } [
        Key::new("addresses.rpc", Text, Ignored, "there is no port 8400; commands use HTTP"),
        Key::new("ports.rpc", Int, Ignored, "there is no port 8400; commands use HTTP"),
    ]

    "HTTP" {
        /// limit on [HTTP connections](limits.md#connections); by default as many as the limit of open files allows
        http_config_max_connections "http_config.max_connections": Int => restart!(api.connections_max);
        /// headers to add to every response of `/v1`
        http_api_response_headers: Map => Live(ResponseHeaders);
        /// serve the [web console](console.md#served-by-an-agent) at `/ui/`; default false, with `-dev` true
        ui: Bool => restart!(api.ui);
        /// serve this directory at `/ui/` instead, with or without `ui`; hidden files and those over 16 MiB are not served
        ui_dir: Text => restart!(api.ui_dir);
        /// paths with one of these prefixes respond 403; to hide data use [ACLs](../guides/acl.md), since other endpoints
        /// may return it too
        http_config_block_endpoints "http_config.block_endpoints": List => restart!(api.limits.block_endpoints), secret;
        /// further host names under which [requests without a token](http-api.md#requests-from-browsers) are served
        http_config_allowed_hosts "http_config.allowed_hosts": List => restart!(api.limits.allowed_hosts);
        /// networks that may write; other clients and unix sockets get 403, also where a `GET` would write; default all
        http_config_allow_write_http_from "http_config.allow_write_http_from": List
            => restart!(api.limits.allow_write_from);
        /// connections from one address; further ones get 429, or with HTTPS are closed; 0 is no limit; default: half of all
        /// connections, and no limit for loopback
        limits_http_max_conns_per_client "limits.http_max_conns_per_client": Int
            => restart!(api.limits.client_connections), zero_disables;
        /// bytes of a value that is written through this agent, at most 2 MiB
        limits_kv_max_value_size "limits.kv_max_value_size": Int = "524288" => restart!(api.limits.value_bytes_max);
        /// bytes of a transaction's body, at most 4 MiB; see [limits.md](limits.md) for the default
        limits_txn_max_req_len "limits.txn_max_req_len": Int => restart!(api.limits.txn_bytes_max);
        /// servers only: the [capacity](../concepts/capacity.md) in bytes, at least 1 MiB, for a server that shares its machine;
        /// default: two fifths of its memory
        limits_max_state_bytes "limits.max_state_bytes": Uint => Live(MaxStateBytes);
        /// wait of a blocking query without `?wait` at this agent
        default_query_time: Duration = "5m" => restart!(api.limits.wait_default);
        /// longest wait of a blocking query at this agent
        max_query_time: Duration = "10m" => restart!(api.limits.wait_max);
        /// reads under `/v1/catalog/` and `/v1/health/` without a consistency mode or `?leader` are stale, and are repeated
        /// on the leader if their server has not heard from it for longer; default 0, the leader answers
        discovery_max_stale: Duration => restart!(api.limits.discovery_max_stale);
        /// whether [`?cached`](../concepts/subscriptions.md#cached-reads) has an effect
        http_config_use_cache "http_config.use_cache": Bool = "true" => restart!(api.limits.use_cache);
    } [
        alias("allow_write_http_from", List, "http_config.allow_write_http_from"),
    ]

    "Without servers" {
        /// folders of keys that this agent follows and [serves without servers](../guides/outages.md), also to default reads
        offline_key_prefixes "offline.key_prefixes": List => restart!(offline.key_prefixes);
        /// whether default reads of the catalog and of health get this agent's copies without servers, as stale reads do
        offline_services "offline.services": Bool = "false" => restart!(offline.services);
    }

    "Sessions, key replication, coordinates, remote execution" {
        /// shortest TTL of a session
        session_ttl_min: Duration = "10s" => restart!(server.session_ttl_min), takes_zero;
        /// servers only: prefixes of keys to copy from other datacenters ([kv-replication.md](datacenters.md#replicated-keys))
        kv_replication: Definitions => restart!(server.kv_replication);
        /// don't measure network coordinates
        disable_coordinates: Bool = "false" => restart!(gossip.disable_coordinates);
        /// ignore `consul exec`
        disable_remote_exec: Bool = "true" => restart!(local.remote_exec);
    }

    "History" {
        /// enable history when this server is the first leader of a new cluster
        history_bootstrap "history.bootstrap": Bool = "true" => restart!(server.history.bootstrap);
        /// age beyond which a server removes the oldest part of its [journal](../internals/journal.md#retention); at least `1s`
        history_max_age "history.max_age": Duration = "168h" => Live(HistoryLimits);
        /// size beyond which a server removes the oldest part of its journal; at least 1 MiB; `-dev` keeps at most 16 MiB
        history_max_bytes "history.max_bytes": Uint = "1073741824" => Live(HistoryLimits);
    }

    "Backup" {
        /// stores in which a cluster without a [backup](../reference/backup.md#stores) begins one; on every server, this also allows them
        backup_stores "backup.stores": List => restart!(backup.stores);
        /// public keys to which a new backup is encrypted; default with `init`: that of a new `recovery.key` in the data directory
        backup_encrypt_to "backup.encrypt_to": List => restart!(backup.recipients), secret;
        /// further directories, and URLs that choose a host or credentials, in or below which this server may keep a backup
        backup_allow "backup.allow": List => restart!(backup.allowed);
        /// URL that this server, as the leader, calls each minute while the backup is up to date
        backup_heartbeat_url "backup.heartbeat_url": Text => restart!(backup.heartbeat_url), secret;
        /// time without a sign of life after which replaced servers [recover the cluster](../concepts/unattended.md); at least `60s`; default: never
        recovery_after "recovery.after": Duration => restart!(recovery), takes_zero;
        /// file with the key that opens the backup in such a recovery
        recovery_identity_file "recovery.identity_file": Text => restart!(recovery);
    }

    "Access control" {
        /// datacenter that manages tokens; setting it enables access control; default: none
        acl_datacenter: Text => restart!(acl.server.datacenter);
        /// `allow` or `deny`, for requests that no rule matches; the value on the servers of `acl_datacenter` counts,
        /// and they must set it ([acl.md](acl.md))
        acl_default_policy: Text = "allow" => restart!(acl.server.default_policy);
        /// what applies when tokens can't be resolved: `extend-cache` or its alias `async-cache` (expired answers, others
        /// are denied), `allow` or `deny`
        acl_down_policy: Text = "extend-cache" => restart!(acl.server.down_policy);
        /// how long other agents cache a token's permissions; the value on the servers of `acl_datacenter` counts
        acl_ttl: Duration = "30s" => restart!(acl.server.ttl), takes_zero;
        /// token for requests without one, for DNS, and for services and checks without one
        acl_token: Text => Live(AclTokens), secret;
        /// management token, created if there is none with this id
        acl_master_token: Text => restart!(acl.server.master_token), secret;
        /// management token with which servers outside `acl_datacenter` keep a [replica](acl.md#replication) of
        /// its tokens; default: none
        acl_replication_token: Text => Live(AclTokens), secret;
        /// token for this agent's own catalog entries; default: `acl_token`
        acl_agent_token: Text => Live(AclTokens), secret;
        /// token for this agent's own endpoints that works without a server
        acl_agent_master_token: Text => Live(AclTokens), secret;
        /// enforce rules for nodes, sessions and agents
        acl_enforce_version_8: Bool = "true" => restart!(acl.server.enforce_version_8);
        /// enable access control, with `acl_enforce_version_8`; `acl_datacenter` enables it regardless
        acl_enabled "acl.enabled": Bool => Like("acl_datacenter");
        /// with `acl.enabled`, the datacenter that manages tokens; default: `acl_datacenter`, else `datacenter`
        primary_datacenter: Text => Like("acl_datacenter");
        /// replaces `acl_ttl` if it is shorter
        acl_policy_ttl "acl.policy_ttl": Duration => Like("acl_ttl"), takes_zero;
        /// replaces `acl_ttl` if it is shorter
        acl_role_ttl "acl.role_ttl": Duration => Like("acl_ttl"), takes_zero;
        /// let a server with the policy `deny` start without a gossip key or `verify_incoming`
        acl_allow_open_ports "acl.allow_open_ports": Bool = "false" => restart!(acl.allows_open_ports);
        /// recursive reads of keys need `list` access to the prefix
        acl_enable_key_list_policy "acl.enable_key_list_policy": Bool = "false"
            => restart!(acl.server.enable_key_list_policy);
        /// token for DNS lookups; default: `acl_token`
        acl_tokens_dns "acl.tokens.dns": Text => Live(AclTokens), secret;
        /// token for services and checks in files that have none; default: `acl_token`
        acl_tokens_config_file_service_registration "acl.tokens.config_file_service_registration": Text
            => Live(AclTokens), secret;
        /// keep [tokens that are set at run time](acl.md#the-agents-own-tokens) across restarts
        acl_enable_token_persistence "acl.enable_token_persistence": Bool = "false" => restart!(acl.persist_tokens);
    } [
        alias("acl.default_policy", Text, "acl_default_policy"),
        alias("acl.down_policy", Text, "acl_down_policy"),
        alias("acl.token_ttl", Duration, "acl_ttl"),
        alias("acl.tokens.initial_management", Text, "acl_master_token"),
        alias("acl.tokens.master", Text, "acl_master_token"),
        alias("acl.tokens.default", Text, "acl_token"),
        alias("acl.tokens.agent", Text, "acl_agent_token"),
        alias("acl.tokens.agent_recovery", Text, "acl_agent_master_token"),
        alias("acl.tokens.agent_master", Text, "acl_agent_master_token"),
        alias("acl.tokens.replication", Text, "acl_replication_token"),
        alias("acl_enable_key_list_policy", Bool, "acl.enable_key_list_policy"),
        ignored("acl.enable_token_replication", "tokens are replicated whenever a replication token is set"),
        ignored("acl.disabled_ttl", "built in"),
        ignored("acl_disabled_ttl", "built in"),
        refused("acl.msp_disable_bootstrap", is_true, "bootstrap ACLs, or set acl.tokens.initial_management"),
        refused("acl.tokens.managed_service_provider", is_set, "create a token with a policy"),
    ]

    "Joining" {
        /// adds to `retry_join`
        start_join: List => Like("retry_join");
        /// adds to `retry_join_wan`
        start_join_wan: List => Like("retry_join_wan");
        /// agents to join in the background until it succeeds: `ip`, `ip:port`, `name`, `name:port`, `[v6]:port`; a name
        /// stands for all its addresses; the default port is `ports.serf_lan`
        retry_join: List => restart!(gossip.lan.retry_join, gossip.lan.providers);
        /// like `retry_join`, for the WAN pool; repeated whenever no other datacenter is alive; the default port is
        /// `ports.serf_wan`
        retry_join_wan: List => restart!(gossip.wan.retry_join, gossip.wan.providers);
        /// time between two attempts
        retry_interval: Duration = "30s" => restart!(gossip.lan.retry.interval);
        /// like `retry_interval`, for `retry_join_wan`
        retry_interval_wan: Duration = "30s" => restart!(gossip.wan.retry.interval);
        /// number of retries before the agent exits; default 0, unlimited
        retry_max: Int => restart!(gossip.lan.retry.retries_max);
        /// causes a warning: a WAN join is retried until it succeeds
        retry_max_wan: Int => restart!(gossip.wan.retry.retries_max);
        /// default: this instance's region, else `AWS_REGION` or the profile's
        retry_join_ec2_region "retry_join_ec2.region": Text => DISCOVERY;
        /// join running instances with this tag, at their private IPv4 address or else their IPv6 address, in addition to
        /// `retry_join`
        retry_join_ec2_tag_key "retry_join_ec2.tag_key": Text => DISCOVERY;
        /// value of the tag; both are required
        retry_join_ec2_tag_value "retry_join_ec2.tag_value": Text => DISCOVERY;
        /// address to join: `private_v4` (default), `public_v4` or `public_v6`
        retry_join_ec2_addr_type "retry_join_ec2.addr_type": Text => DISCOVERY;
        /// default: the same credentials as Amazon's own tools; see
        /// [credentials](backup.md#credentials-for-amazons-services)
        retry_join_ec2_access_key_id "retry_join_ec2.access_key_id": Text => DISCOVERY, secret;
        /// belongs to `access_key_id`
        retry_join_ec2_secret_access_key "retry_join_ec2.secret_access_key": Text => DISCOVERY, secret;
        /// default: this instance's project
        retry_join_gce_project_name "retry_join_gce.project_name": Text => DISCOVERY;
        /// regular expression for complete names of zones; default: all zones of the project
        retry_join_gce_zone_pattern "retry_join_gce.zone_pattern": Text => DISCOVERY;
        /// join running instances with this tag, at the internal IPv4 address of their first interface, or else its IPv6
        /// address; not together with `retry_join_ec2`
        retry_join_gce_tag_value "retry_join_gce.tag_value": Text => DISCOVERY;
        /// credentials of any [type that Google issues](backup.md#credentials-for-googles-services); default:
        /// `GOOGLE_APPLICATION_CREDENTIALS`, the file of Google's tool, the instance's service account, in that order
        retry_join_gce_credentials_file "retry_join_gce.credentials_file": Text => DISCOVERY;
        /// join the cluster again after a restart, even if the agent had left
        rejoin_after_leave: Bool = "false" => restart!(gossip.rejoin_after_leave);
        /// how long a failed member is remembered; less than `8h` causes a warning
        reconnect_timeout: Duration = "72h" => restart!(gossip.lan.reconnect_timeout);
        /// like `reconnect_timeout`, for the WAN pool
        reconnect_timeout_wan: Duration = "72h" => restart!(gossip.wan.reconnect_timeout);
        /// how long the others remember this client agent after it has failed, in place of their `reconnect_timeout`
        advertise_reconnect_timeout: Duration => restart!(gossip.advertise_reconnect_timeout);
        /// first key of gossip, 16, 24 or 32 bytes in base64; an existing keyring takes precedence
        encrypt: Text => restart!(gossip.encrypt), secret;
        /// with a key, reject gossip that is not encrypted; `false` while a running cluster [gets its first key](by-hand.md#encrypt-a-running-cluster)
        encrypt_verify_incoming: Bool = "true" => restart!(gossip.verify_incoming);
        /// with a key, encrypt gossip that is sent
        encrypt_verify_outgoing: Bool = "true" => restart!(gossip.verify_outgoing);
        /// let this server answer HashiCorp's agents that [have had other servers](../coming-from-consul/migrate.md#guards), although no snapshot was restored
        serve_without_restore: Bool = "false" => restart!(gossip.serve_without_restore);
        /// keep gossip keys in memory only, and start with `encrypt` each time
        disable_keyring_file: Bool = "false" => restart!(gossip.disable_keyring_file);
        /// time between rounds of broadcasts, `10ms` to `1h`
        gossip_lan_gossip_interval "gossip_lan.gossip_interval": Duration = "200ms" => GOSSIP_LAN;
        /// recipients of each round, 1 to 100
        gossip_lan_gossip_nodes "gossip_lan.gossip_nodes": Int = "3" => GOSSIP_LAN;
        /// time between probes; becomes twice `probe_timeout` unless it is longer than that timeout
        gossip_lan_probe_interval "gossip_lan.probe_interval": Duration = "1s" => GOSSIP_LAN;
        /// time after which indirect probes begin
        gossip_lan_probe_timeout "gossip_lan.probe_timeout": Duration = "500ms" => GOSSIP_LAN;
        /// factor for the repetitions of a broadcast
        gossip_lan_retransmit_mult "gossip_lan.retransmit_mult": Int = "4" => GOSSIP_LAN;
        /// factor for the time until a suspect member counts as failed
        gossip_lan_suspicion_mult "gossip_lan.suspicion_mult": Int = "4" => GOSSIP_LAN;
        /// like `gossip_lan.gossip_interval`, for the WAN pool
        gossip_wan_gossip_interval "gossip_wan.gossip_interval": Duration = "500ms" => GOSSIP_WAN;
        /// like `gossip_lan.gossip_nodes`, for the WAN pool
        gossip_wan_gossip_nodes "gossip_wan.gossip_nodes": Int = "3" => GOSSIP_WAN;
        /// like `gossip_lan.probe_interval`, for the WAN pool
        gossip_wan_probe_interval "gossip_wan.probe_interval": Duration = "5s" => GOSSIP_WAN;
        /// like `gossip_lan.probe_timeout`, for the WAN pool
        gossip_wan_probe_timeout "gossip_wan.probe_timeout": Duration = "3s" => GOSSIP_WAN;
        /// like `gossip_lan.retransmit_mult`, for the WAN pool
        gossip_wan_retransmit_mult "gossip_wan.retransmit_mult": Int = "4" => GOSSIP_WAN;
        /// like `gossip_lan.suspicion_mult`, for the WAN pool
        gossip_wan_suspicion_mult "gossip_wan.suspicion_mult": Int = "6" => GOSSIP_WAN;
    }

    "TLS" {
        /// PEM file with the trusted certificate authorities ([TLS](by-hand.md#tls))
        ca_file: Text => Live(TlsFiles);
        /// this agent's certificate
        cert_file: Text => Live(TlsFiles);
        /// private key of `cert_file`
        key_file: Text => Live(TlsFiles);
        /// name that a server's certificate must have, without `verify_server_hostname` ([TLS](by-hand.md#tls))
        server_name: Text => restart!(tls.server_name);
        /// require TLS and a client certificate from callers ([TLS](by-hand.md#tls))
        verify_incoming: Bool => restart!(tls.verify_incoming);
        /// call servers with TLS, and verify their chain ([TLS](by-hand.md#tls))
        verify_outgoing: Bool => restart!(tls.verify_outgoing);
        /// require the name `server.<datacenter>.<domain>` in the certificates of servers; default: of new servers, by a
        /// server that has the name itself ([TLS](by-hand.md#tls))
        verify_server_hostname: Bool => restart!(tls.verify_server_hostname);
        /// `tls12` or `tls13` ([TLS](by-hand.md#tls))
        tls_min_version: Text => restart!(tls.min_version);
        /// directory of authorities, used without `ca_file`
        ca_path: Text => Live(TlsFiles);
        /// `verify_incoming` for calls between members only
        verify_incoming_rpc: Bool => Like("verify_incoming");
        /// `verify_incoming` for HTTPS only
        verify_incoming_https: Bool => HTTPS;
        /// overrides `ca_file`
        tls_defaults_ca_file "tls.defaults.ca_file": Text => Live(TlsFiles);
        /// overrides `ca_path`
        tls_defaults_ca_path "tls.defaults.ca_path": Text => Live(TlsFiles);
        /// overrides `cert_file`
        tls_defaults_cert_file "tls.defaults.cert_file": Text => Live(TlsFiles);
        /// overrides `key_file`
        tls_defaults_key_file "tls.defaults.key_file": Text => Live(TlsFiles);
        /// overrides `tls_min_version`
        tls_defaults_tls_min_version "tls.defaults.tls_min_version": Text => Like("tls_min_version");
        /// overrides `verify_incoming`
        tls_defaults_verify_incoming "tls.defaults.verify_incoming": Bool => Like("verify_incoming");
        /// overrides `verify_outgoing`
        tls_defaults_verify_outgoing "tls.defaults.verify_outgoing": Bool => Like("verify_outgoing");
        /// overrides `verify_server_hostname`
        tls_defaults_verify_server_hostname "tls.defaults.verify_server_hostname": Bool
            => Like("verify_server_hostname");
        /// `ca_file` for calls between members
        tls_internal_rpc_ca_file "tls.internal_rpc.ca_file": Text => Live(TlsFiles);
        /// `ca_path` for calls between members
        tls_internal_rpc_ca_path "tls.internal_rpc.ca_path": Text => Live(TlsFiles);
        /// `cert_file` for calls between members
        tls_internal_rpc_cert_file "tls.internal_rpc.cert_file": Text => Live(TlsFiles);
        /// `key_file` for calls between members
        tls_internal_rpc_key_file "tls.internal_rpc.key_file": Text => Live(TlsFiles);
        /// `tls_min_version` for calls between members
        tls_internal_rpc_tls_min_version "tls.internal_rpc.tls_min_version": Text => Like("tls_min_version");
        /// `verify_incoming` for calls between members
        tls_internal_rpc_verify_incoming "tls.internal_rpc.verify_incoming": Bool => Like("verify_incoming");
        /// `verify_outgoing` for calls between members
        tls_internal_rpc_verify_outgoing "tls.internal_rpc.verify_outgoing": Bool => Like("verify_outgoing");
        /// `verify_server_hostname` for calls between members
        tls_internal_rpc_verify_server_hostname "tls.internal_rpc.verify_server_hostname": Bool
            => Like("verify_server_hostname");
        /// `ca_file` for HTTPS
        tls_https_ca_file "tls.https.ca_file": Text => Live(TlsFiles);
        /// `ca_path` for HTTPS
        tls_https_ca_path "tls.https.ca_path": Text => Live(TlsFiles);
        /// `cert_file` for HTTPS
        tls_https_cert_file "tls.https.cert_file": Text => Live(TlsFiles);
        /// `key_file` for HTTPS
        tls_https_key_file "tls.https.key_file": Text => Live(TlsFiles);
        /// `tls_min_version` for HTTPS
        tls_https_tls_min_version "tls.https.tls_min_version": Text => HTTPS;
        /// `verify_incoming` for HTTPS
        tls_https_verify_incoming "tls.https.verify_incoming": Bool => HTTPS;
    } [
        ignored("tls.defaults.tls_cipher_suites", CIPHERS),
        ignored("tls.defaults.use_auto_cert", "there is no gRPC"),
        ignored("tls.internal_rpc.tls_cipher_suites", CIPHERS),
        ignored("tls.internal_rpc.use_auto_cert", "there is no gRPC"),
        ignored("tls.https.verify_outgoing", "the agent calls no other agent over HTTPS"),
        ignored("tls.https.verify_server_hostname", "the agent calls no other agent over HTTPS"),
        ignored("tls.https.tls_cipher_suites", CIPHERS),
        ignored("tls.https.use_auto_cert", "there is no gRPC"),
        ignored("tls.grpc", "there is no gRPC"),
        refused("tls.defaults.tls_ecdh_curves", excludes_a_curve, CURVES),
        refused("tls.internal_rpc.tls_ecdh_curves", excludes_a_curve, CURVES),
        refused("tls.https.tls_ecdh_curves", excludes_a_curve, CURVES),
    ]

    "DNS" {
        /// name servers for other domains, in this order: `ip` or `ip:port`; a host name is looked up when the file is read
        recursors: List => DNS_CONFIG;
        /// let any server answer from its own state, and serve [copies](dns.md#without-servers) while none answers
        dns_config_allow_stale "dns_config.allow_stale": Bool = "true" => DNS_CONFIG;
        /// longest time since such a server heard from the leader; beyond it the leader is asked, and a copy ends
        dns_config_max_stale "dns_config.max_stale": Duration = "87600h" => DNS_CONFIG;
        /// answer for services and nodes from the agent's [own copy](../concepts/subscriptions.md#cached-reads)
        dns_config_use_cache "dns_config.use_cache": Bool = "false" => DNS_CONFIG;
        /// age of that copy from which a server has to answer; default 0, any age is used
        dns_config_cache_max_age "dns_config.cache_max_age": Duration => DNS_CONFIG;
        /// TTL of records of nodes
        dns_config_node_ttl "dns_config.node_ttl": Duration = "0s" => DNS_CONFIG;
        /// TTL of records of services, by name in any case; `web*` for a prefix, `*` for all others; default `0s`
        dns_config_service_ttl "dns_config.service_ttl": DurationMap => DNS_CONFIG;
        /// set the TC bit in incomplete UDP responses
        dns_config_enable_truncate "dns_config.enable_truncate": Bool = "false" => DNS_CONFIG;
        /// most records in a UDP response, never more than eight; [EDNS may lift it](dns.md#sizes)
        dns_config_udp_answer_limit "dns_config.udp_answer_limit": Int = "3" => DNS_CONFIG;
        /// also leave out instances with warnings
        dns_config_only_passing "dns_config.only_passing": Bool = "false" => DNS_CONFIG;
        /// don't compress names in responses
        dns_config_disable_compression "dns_config.disable_compression": Bool = "false" => DNS_CONFIG;
        /// timeout of each recursor
        dns_config_recursor_timeout "dns_config.recursor_timeout": Duration = "2s" => DNS_CONFIG;
        /// order in which recursors are tried: `sequential` or `random`
        dns_config_recursor_strategy "dns_config.recursor_strategy": Text = "sequential" => DNS_CONFIG;
        /// most instances in a response to A, AAAA or ANY, also over TCP; default: no limit
        dns_config_a_record_limit "dns_config.a_record_limit": Int => DNS_CONFIG;
        /// add the metadata of nodes to A, AAAA and SRV responses, as additional TXT records
        dns_config_enable_additional_node_meta_txt "dns_config.enable_additional_node_meta_txt": Bool = "true"
            => DNS_CONFIG;
        /// field of the SOA record, in seconds
        dns_config_soa_refresh "dns_config.soa.refresh": Int = "3600" => DNS_CONFIG;
        /// field of the SOA record, in seconds
        dns_config_soa_retry "dns_config.soa.retry": Int = "600" => DNS_CONFIG;
        /// field of the SOA record, in seconds
        dns_config_soa_expire "dns_config.soa.expire": Int = "86400" => DNS_CONFIG;
        /// seconds for which resolvers may cache negative responses
        dns_config_soa_min_ttl "dns_config.soa.min_ttl": Int = "0" => DNS_CONFIG;
        /// second DNS zone with the same names; responses use the zone of the question, reverse lookups `domain`
        alt_domain: Text => restart!(dns.alt_domain);
    } [
        alias("recursor", Text, "recursors"),
    ]

    "Services, checks, watches" {
        /// definitions of services
        services: Definitions => Live(Definitions);
        /// definitions of checks
        checks: Definitions => Live(Definitions);
        /// how long a change of a check's output alone may wait before it is written to the catalog; `0s` writes it at
        /// once. The first output of a failing check never waits
        check_update_interval: Duration = "5m" => restart!(local.check_update_interval), takes_zero;
        /// accept [script checks](acl.md#script-checks) over HTTP; default false
        enable_script_checks: Bool => restart!(local.accepts_http_scripts);
        /// run the scripts of checks in files, which otherwise stay critical; default true, unless `enable_script_checks`
        /// is set to `false`
        enable_local_script_checks: Bool => restart!(local.runs_file_scripts; unless "enable_script_checks");
        /// let HTTP checks connect to link-local addresses and to the metadata services of clouds
        enable_link_local_checks: Bool = "false" => restart!(local.enable_link_local_checks);
        /// bytes of a check's output that are kept, at most 524288
        check_output_max_size: Int = "4096" => restart!(local.check_output_max_size);
        /// let HTTP checks follow redirects to other hosts, and not only to other names and addresses of the
        /// same machine
        follow_redirects: Bool = "false" => restart!(local.follow_redirects);
        /// let checks that use TLS trust the authorities of calls between members instead of the system's, and present the
        /// agent's certificate
        enable_agent_tls_for_checks: Bool = "false" => restart!(local.enable_agent_tls_for_checks);
        /// store no output of checks, so that only a new status is written to the catalog
        discard_check_output: Bool = "false" => restart!(local.discard_check_output);
        /// run a share of the HTTP, TCP and gRPC checks of
        /// [services without an agent](checks.md#services-without-an-agent)
        external_checks_enabled "external_checks.enabled": Bool = "false" => restart!(local.runs_external_checks);
        /// see [watches.md](watches.md); every reload restarts them
        watches: Definitions => Live(Watches);
    } [
        alias("service", Definition, "services"),
        alias("check", Definition, "checks"),
    ]

    "Telemetry" {
        /// `host:port` of statsite (TCP); see [telemetry.md](telemetry.md)
        telemetry_statsite_address "telemetry.statsite_address": Text => TELEMETRY;
        /// `host:port` of statsd (UDP)
        telemetry_statsd_address "telemetry.statsd_address": Text => TELEMETRY;
        /// prefix of all names, for every destination
        telemetry_statsite_prefix "telemetry.statsite_prefix": Text = "consul" => TELEMETRY;
        /// leave the host's name out of the names of gauges
        telemetry_disable_hostname "telemetry.disable_hostname": Bool = "false" => TELEMETRY;
        /// begin [names](telemetry.md#names) with one `consul.`, and not with `consul.consul.`
        telemetry_single_prefix "telemetry.single_prefix": Bool = "true" => TELEMETRY;
        /// measure the host's memory and processors, and the disk of `data_dir`
        telemetry_enable_host_metrics "telemetry.enable_host_metrics": Bool = "false" => TELEMETRY;
        /// start even if the name of a destination doesn't resolve, and keep trying it
        telemetry_retry_failed_connection "telemetry.retry_failed_connection": Bool = "true" => TELEMETRY;
        /// `host:port` of Datadog's daemon (UDP), or `unix://PATH`
        telemetry_dogstatsd_addr "telemetry.dogstatsd_addr": Text => TELEMETRY;
        /// tags of all metrics for Datadog; a later file's list replaces an earlier one's
        telemetry_dogstatsd_tags "telemetry.dogstatsd_tags": List => TELEMETRY, secret, replaces_list;
        /// `+prefix` records and `-prefix` drops metrics, by their names in `/v1/agent/metrics`; the longest prefix decides
        telemetry_prefix_filter "telemetry.prefix_filter": List => TELEMETRY;
        /// record metrics that no prefix matches
        telemetry_filter_default "telemetry.filter_default": Bool = "true" => TELEMETRY;
        /// base URL of the collector of [traces](tracing.md); default none
        telemetry_otlp_endpoint "telemetry.otlp_endpoint": Text => restart!(traces.endpoint), secret;
        /// headers of the requests to that collector
        telemetry_otlp_headers "telemetry.otlp_headers": Map => restart!(traces.headers), secret;
        /// share of the requests without `traceparent` that are traced, from 0 (none) to 1; default 1
        telemetry_trace_sample_ratio "telemetry.trace_sample_ratio": Float => restart!(traces.sampler);
    } [
        Key::new("telemetry.circonus_api_token", Text, Ignored, GONE),
        Key::new("telemetry.circonus_api_app", Text, Ignored, GONE),
        Key::new("telemetry.circonus_api_url", Text, Ignored, GONE),
        Key::new("telemetry.circonus_submission_interval", Text, Ignored, GONE),
        Key::new("telemetry.circonus_submission_url", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_id", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_force_metric_activation", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_instance_id", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_search_tag", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_display_name", Text, Ignored, GONE),
        Key::new("telemetry.circonus_check_tags", Text, Ignored, GONE),
        Key::new("telemetry.circonus_broker_id", Text, Ignored, GONE),
        Key::new("telemetry.circonus_broker_select_tag", Text, Ignored, GONE),
        alias("statsite_addr", Text, "telemetry.statsite_address"),
        alias("statsd_addr", Text, "telemetry.statsd_address"),
        alias("statsite_prefix", Text, "telemetry.statsite_prefix"),
        alias("dogstatsd_addr", Text, "telemetry.dogstatsd_addr"),
        alias("dogstatsd_tags", List, "telemetry.dogstatsd_tags"),
    ]

    "Other releases and discontinued services" {} [
        ignored("snapshot_agent", "settings of `consul snapshot agent`, which may read the same files: see [snapshot-agent.md](snapshot-agent.md)"),
        ignored("atlas_infrastructure", GONE),
        ignored("atlas_token", GONE),
        ignored("atlas_acl_token", GONE),
        ignored("atlas_join", GONE),
        ignored("atlas_endpoint", GONE),
        ignored("reap", "belongs to other releases"),
        ignored("behavior_version", "belongs to other releases"),
    ]

    "Later releases" {} [
        alias("http_config.response_headers", Map, "http_api_response_headers"),
        alias("serf_lan", Text, "serf_lan_bind"),
        alias("serf_wan", Text, "serf_wan_bind"),
        alias("telemetry.metrics_prefix", Text, "telemetry.statsite_prefix"),
        alias("ui_config.dir", Text, "ui_dir"),
        alias("ui_config.enabled", Bool, "ui"),
        refused("audit", is_enabled, "requests are not audited"),
        refused("auto_config", is_enabled, "give the agent a join token, from 'consul join-token create'"),
        refused("non_voting_server", is_true, "set voters, and further servers stand by"),
        refused("partition", is_not_default, "there is only the default partition"),
        refused("read_replica", is_true, "set voters, and further servers stand by"),
        refused("segment", is_set, "there are no network segments"),
        refused("segments", is_set, "there are no network segments"),
        refused("serf_lan_allowed_cidrs", is_set, "restrict gossip with a firewall and a gossip key"),
        refused("serf_wan_allowed_cidrs", is_set, "restrict gossip with a firewall and a gossip key"),
        ignored("addresses.grpc", "there is no gRPC"),
        ignored("addresses.grpc_tls", "there is no gRPC"),
        ignored("autopilot.disable_upgrade_migration", "there are no upgrade migrations"),
        ignored("autopilot.redundancy_zone_tag", "set `voters` and `locality.zone`"),
        ignored("autopilot.upgrade_version_tag", "upgrade the servers one by one"),
        ignored("cache", "the agent's subscriptions have no settings"),
        ignored("cloud", GONE),
        ignored("config_entries", NO_MESH),
        ignored("connect", NO_MESH),
        ignored("default_intention_policy", NO_MESH),
        ignored("disable_kv_key_validation", "a key may have any characters"),
        ignored("disable_host_node_id", "ids don't depend on the machine"),
        ignored("disable_http_unprintable_char_filter", ""),
        ignored("dns_config.prefer_namespace", "there are no namespaces"),
        ignored("enable_acl_replication", "see `acl_replication_token`"),
        ignored("enable_central_service_config", NO_MESH),
        ignored("enable_xds_load_balancing", NO_MESH),
        ignored("experiments", ""),
        ignored("feature_gates", NO_MESH),
        ignored("federation_state_anti_entropy_sync_interval", NO_MESH),
        ignored("http_config.idle_timeout", "this [limit](limits.md) is not configurable"),
        ignored("http_config.read_header_timeout", "this [limit](limits.md) is not configurable"),
        ignored("http_config.read_timeout", "this [limit](limits.md) is not configurable"),
        ignored("http_config.write_timeout", "this [limit](limits.md) is not configurable"),
        ignored("http_config.max_header_bytes", "the limit is fixed"),
        ignored("license_path", "no licence is needed"),
        ignored("limits.grpc_max_conns_per_client", "there is no gRPC"),
        ignored("limits.http_max_request_body_size", "this [limit](limits.md) is not configurable"),
        ignored("limits.https_handshake_timeout", "this [limit](limits.md) is not configurable"),
        ignored("limits.request_limits", "writes have [budgets](../concepts/overload.md#budgets) for the whole datacenter; reads have no rate limit"),
        ignored("limits.rpc_client_timeout", "this [limit](limits.md) is not configurable"),
        ignored("limits.rpc_handshake_timeout", "this [limit](limits.md) is not configurable"),
        ignored("limits.rpc_max_burst", "this [limit](limits.md) is not configurable"),
        ignored("limits.rpc_max_conns_per_client", "this [limit](limits.md) is not configurable"),
        ignored("limits.rpc_max_header_bytes", "this [limit](limits.md) is not configurable"),
        ignored("limits.rpc_rate", "writes have [budgets](../concepts/overload.md#budgets) for the whole datacenter; reads have no rate limit"),
        ignored("peering", "there is no peering"),
        ignored("performance.enable_xds_load_balancing", NO_MESH),
        ignored("performance.grpc_keepalive_interval", "there is no gRPC"),
        ignored("performance.grpc_keepalive_timeout", "there is no gRPC"),
        ignored("performance.leave_drain_time", "built in"),
        ignored("performance.rpc_hold_timeout", "built in"),
        ignored("ports.expose_max_port", NO_MESH),
        ignored("ports.expose_min_port", NO_MESH),
        ignored("ports.grpc", "there is no gRPC"),
        ignored("ports.grpc_tls", "there is no gRPC"),
        ignored("ports.proxy_max_port", NO_MESH),
        ignored("ports.proxy_min_port", NO_MESH),
        ignored("ports.sidecar_max_port", NO_MESH),
        ignored("ports.sidecar_min_port", NO_MESH),
        ignored("primary_gateways", NO_MESH),
        ignored("primary_gateways_interval", NO_MESH),
        ignored("raft_logstore", "built in"),
        ignored("raft_boltdb", "built in"),
        ignored("raft_prevote_disabled", "built in"),
        ignored("raft_protocol", "there is a single version"),
        ignored("raft_snapshot_interval", "built in"),
        ignored("raft_snapshot_threshold", "built in"),
        ignored("raft_trailing_logs", "built in"),
        ignored("reporting", "there are no usage reports"),
        ignored("rpc", "built in"),
        ignored("telemetry.certificate", "`consul doctor` reports certificates that expire"),
        ignored("server_rejoin_age_max", "a server may return after any time"),
        ignored("telemetry.disable_compat_1.9", "`prefix_filter = [\"-consul.http\"]` drops the old names"),
        ignored("telemetry.disable_per_tenancy_usage_metrics", "there are no partitions or namespaces"),
        ignored("telemetry.prometheus_retention_time", "`/v1/agent/metrics?format=prometheus` is always available, and its series don't expire"),
        ignored("tls_cipher_suites", CIPHERS),
        ignored("tls_prefer_server_cipher_suites", ""),
        ignored("token_dirs", "it confines the files that the mesh's Vault provider reads, and there is no such provider"),
        ignored("ui_config.content_path", ""),
        ignored("ui_config.dashboard_url_templates", ""),
        ignored("ui_config.metrics_provider", ""),
        ignored("ui_config.metrics_provider_files", ""),
        ignored("ui_config.metrics_provider_options_json", ""),
        ignored("ui_config.metrics_proxy", ""),
        ignored("ui_content_path", ""),
        ignored("use_streaming_backend", "built in"),
        ignored("xds", NO_MESH),
    ]

    "Internal keys of later releases" {} [
        ignored("ae_interval", INTERNAL),
        ignored("build_date", INTERNAL),
        ignored("check_deregister_interval_min", INTERNAL),
        ignored("check_reap_interval", INTERNAL),
        ignored("consul", INTERNAL),
        ignored("license_poll_base_time", "no licence is needed"),
        ignored("license_poll_max_time", "no licence is needed"),
        ignored("license_update_base_time", "no licence is needed"),
        ignored("license_update_max_time", "no licence is needed"),
        ignored("revision", INTERNAL),
        ignored("segment_limit", "there are no network segments"),
        ignored("segment_name_limit", "there are no network segments"),
        ignored("sync_coordinate_interval_min", INTERNAL),
        ignored("sync_coordinate_rate_target", INTERNAL),
        ignored("version", "see `compatible_version`"),
        ignored("version_metadata", "see `compatible_version`"),
        ignored("version_prerelease", "see `compatible_version`"),
    ]
}

// Keys that a reload compares and reports together.
const AUTOPILOT: Reload = restart!("autopilot": server.autopilot, server.is_cleanup_explicit);
const DISCOVERY: Reload = restart!("retry_join_ec2 or retry_join_gce": gossip.discovery);
const DNS_CONFIG: Reload = Live(crate::reload::Live::Dns);
const GOSSIP_LAN: Reload = restart!("gossip_lan": gossip.lan.timing);
const GOSSIP_WAN: Reload = restart!("gossip_wan": gossip.wan.timing);
const HTTPS: Reload = Restart {
    name: Some("tls.https"),
    differs: https_policy_differs,
    unless: &["verify_incoming", "tls_min_version"],
};
const LOG_FILE: Reload = restart!(
    "log_file, log_rotate_bytes, log_rotate_duration or log_rotate_max_files": process.log_file
);
const SYSLOG: Reload = restart!("enable_syslog or syslog_facility": process.syslog);
const TELEMETRY: Reload = restart!("telemetry": telemetry);
const UNIX_SOCKETS: Reload = restart!("unix_sockets": network.unix_sockets);

const CIPHERS: &str =
    "only suites with forward secrecy and AES-GCM or ChaCha20-Poly1305 are offered";
const CURVES: &str = "X25519, P-256 and P-384 are always offered, so the list must have all three";
const GONE: &str = "the service is gone";
const INTERNAL: &str = "built in, as in a current Consul";
const NO_MESH: &str = "there is no service mesh";

const fn alias(path: &'static str, shape: Shape, into: &'static str) -> Key {
    Key { into: Some(into), ..Key::new(path, shape, Supported, "") }
}

const fn ignored(path: &'static str, text: &'static str) -> Key {
    Key::new(path, Any, Ignored, text)
}

/// Declares a key that is an error if `requests_feature` holds for its value. The error ends with `hint`.
const fn refused(
    path: &'static str,
    requests_feature: fn(&Value) -> bool,
    hint: &'static str,
) -> Key {
    Key { requests_feature: Some(requests_feature), ..Key::new(path, Any, Refused, hint) }
}

// Rejects a misspelled reference from one key to another at compile time.
const _: () = {
    let mut index = 0;
    while index < KEYS.0.len() {
        let key = &KEYS.0[index];
        if let (Some(other), _) | (_, Some(Like(other))) = (key.into, key.reload) {
            KEYS.position(other);
        }
        if let Some(Restart { mut unless, .. }) = key.reload {
            while let [source, rest @ ..] = unless {
                KEYS.position(source);
                unless = rest;
            }
        }
        index += 1;
    }
};

/// Returns `path`, for a constant that refers to a key.
///
/// # Panics
/// If the agent has no such key. In a constant, that is an error at compile time.
pub const fn known(path: &str) -> &'static str {
    KEYS.0[KEYS.position(path)].path
}

/// Formats a path for error messages. Consul 0.7.1 uses its Go field names for two groups.
pub(crate) fn shown(path: &str) -> String {
    match path.split_once('.') {
        Some(("ports", name)) => format!("Ports.{name}"),
        Some(("addresses", name)) => format!("Addresses.{name}"),
        _ => path.to_owned(),
    }
}

/// Formats a path for errors about durations: `retry_interval` becomes `RetryInterval`.
pub(crate) fn shown_duration(path: &str) -> String {
    let name = path.rsplit('.').next().unwrap_or(path);
    name.split('_')
        .map(|word| match word {
            "acl" | "ttl" => word.to_uppercase(),
            "wan" => "Wan".to_owned(),
            _ => {
                let mut letters = word.chars();
                letters
                    .next()
                    .map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_messages() {
        assert_eq!(shown("ports.http"), "Ports.http");
        assert_eq!(shown("dns_config.only_passing"), "dns_config.only_passing");
        assert_eq!(shown_duration("retry_interval_wan"), "RetryIntervalWan");
        assert_eq!(shown_duration("acl_ttl"), "ACLTTL");
        assert_eq!(shown_duration("dns_config.max_stale"), "MaxStale");
    }
}
