use super::*;
use crate::Severity;
use crate::facts::*;

/// A change of the facts, and a part of the first finding.
type Case = (fn(&mut Agent), &'static str);

/// Returns three healthy servers, of which `s0` leads.
fn healthy() -> Agent {
    let peers =
        [0, 1, 2].map(|n| Peer { id: n + 1, name: format!("s{n}"), address: format!("a{n}") });
    let server = |peer: &Peer| {
        let membership =
            Membership { is_leader: peer.id == 1, voters: peers.to_vec(), learners: Vec::new() };
        let probe = |to: &Peer| Probe {
            to: to.name.clone(),
            port: Port::Rpc,
            address: to.address.clone(),
            error: None,
        };
        let report = Report {
            node: peer.name.clone(),
            raft: Some(Raft { term: 2, voted_for: Some(1), last_entry: (2, 9), ..Raft::default() }),
            probes: peers.iter().filter(|it| *it != peer).map(probe).collect(),
            ..Report::default()
        };
        Server {
            peer: peer.clone(),
            expect: Some(3),
            voting: Some(Voting::default()),
            membership: Ok(membership),
            report: Ok(report),
            recovery: Some(Ok(Recovery::default())),
            round_trip_ms: (0, 0),
        }
    };
    Agent {
        security: Default::default(),
        joining: Default::default(),
        hashicorp: Default::default(),
        generations: Vec::new(),
        uses_no_server: false,
        copies: crate::facts::Copies::default(),
        takeover: Ok(crate::facts::TakeoverPhase::Serving),
        upgrade: upgrade(true, &[]),
        gets_no_reports: false,
        client: None,
        servers: peers.iter().map(server).collect(),
        catalog: Ok(Catalog::default()),
        load: Ok(Load::default()),
        traffic: None,
        lanes: Ok(Vec::new()),
        capacity: Some(Ok(Capacity::default())),
        backup: Ok(crate::facts::Backup::Ok),
        acl_replication: None,
        absent_datacenters: Vec::new(),
        absent_agents: Vec::new(),
        states: Ok(Vec::new()),
    }
}

fn report(facts: &mut Agent, server: usize) -> &mut Report {
    facts.servers[server].report.as_mut().unwrap()
}

fn raft(facts: &mut Agent, server: usize) -> &mut Raft {
    report(facts, server).raft.as_mut().unwrap()
}

fn close_port(facts: &mut Agent, server: usize) {
    let probes =
        facts.servers.iter_mut().flat_map(|it| &mut it.report).flat_map(|it| &mut it.probes);
    for probe in probes.filter(|it| it.to == format!("s{server}")) {
        probe.error = Some("refused".into());
    }
}

fn stop(facts: &mut Agent, server: usize) {
    close_port(facts, server);
    facts.servers[server].membership = Err("refused".into());
    facts.servers[server].report = Err("refused".into());
    facts.servers[server].recovery = Some(Err("refused".into()));
}

/// Closes the RPC port of a server that still answers pings.
fn refuse_rpc(facts: &mut Agent, server: usize) {
    stop(facts, server);
    let ping =
        Probe { to: format!("s{server}"), port: Port::GossipUdp, address: "a".into(), error: None };
    facts
        .servers
        .iter_mut()
        .flat_map(|it| &mut it.report)
        .for_each(|it| it.pings.push(ping.clone()));
}

#[test]
fn a_server_is_judged_by_what_it_has_applied() {
    for (applied, earlier_ms, expected) in [(990, 0, false), (9, 0, true), (9, 50, false)] {
        let mut facts = healthy();
        let membership = facts.servers[0].membership.clone().unwrap();
        facts.servers[0].round_trip_ms.1 = earlier_ms;
        raft(&mut facts, 0).membership = membership;
        for (server, index) in [1000, 1000, applied].into_iter().enumerate() {
            raft(&mut facts, server).applied = Some(index);
        }
        let findings = super::servers::logs(&facts);
        let is_named = findings.iter().any(|it| it.message.contains("lacks 991 entries"));
        assert_eq!((is_named, findings.len()), (expected, usize::from(expected)), "{findings:?}");
    }
}

#[test]
fn history_is_suggested_if_all_servers_have_it_and_gaps_are_named() {
    let state = |is_enabled, gaps: &[(u64, u64)]| {
        Some(History { is_enabled, gaps: gaps.to_vec(), ..History::default() })
    };
    let (off, on) = (state(false, &[]), state(true, &[]));
    let cut_short = Some(("history is short".to_owned(), "Raise it".to_owned()));
    let short = Some(History { is_enabled: true, cut_short, ..History::default() });
    for (first, others, expected) in [
        (&off, &off, Some((Severity::Info, "history is disabled"))),
        (&None, &off, None),
        (&on, &on, None),
        (&short, &short, Some((Severity::Warning, "on s0, history is short"))),
        (
            &state(true, &[(7, 9)]),
            &on,
            Some((Severity::Warning, "s0 lacks the history of the indexes 7 to 9")),
        ),
    ] {
        let mut facts = healthy();
        for (server, history) in [first, others, others].into_iter().enumerate() {
            report(&mut facts, server).history.clone_from(history);
        }
        let findings = super::history::check(&facts);
        assert_eq!(findings.len(), expected.iter().len(), "{findings:?}");
        for (finding, (severity, text)) in findings.iter().zip(expected) {
            assert!(finding.severity == severity && finding.message.starts_with(text), "{finding}");
        }
    }
}

fn failed_join() -> Vec<FailedJoin> {
    vec![FailedJoin { reason: "a: refused".into(), age: 3, is_partial: true }]
}

fn without_leader() -> Agent {
    let mut facts = Agent { catalog: Err("no leader".into()), ..healthy() };
    stop(&mut facts, 0);
    facts
}

fn disk(facts: &mut Agent, free_mib: u64, sync_ms: u64) {
    report(facts, 1).host.disk =
        Some(Ok(Disk { free_bytes: free_mib << 20, sync_us: Ok(sync_ms * 1000) }));
}

fn certificate(facts: &mut Agent, days: u64, days_left: u64) {
    let certificate =
        Certificate { name: "c".into(), lifetime: days * 86_400, remaining: days_left * 86_400 };
    report(facts, 1).host.tls = Some(Ok(Tls { certificates: vec![certificate], ..Tls::default() }));
}

fn files(facts: &mut Agent, used: u64) {
    facts.load.as_mut().unwrap().limits.push(Limit {
        resource: "files",
        setting: "it",
        used,
        max: 100,
    });
}

fn lane(facts: &mut Agent, budget: u64, rate: u64, refused: u64) {
    let (writers, refused) = (vec![("a".into(), rate)], vec![("a".into(), refused)]);
    facts.lanes = Ok(vec![LaneLoad { name: "keys", budget, rate, writers, refused }]);
}

fn assert_first(start: &Agent, cases: &[Case]) {
    for (change, expected) in cases {
        let mut facts = start.clone();
        change(&mut facts);
        let findings = diagnose_agent(&facts);
        assert!(findings[0].to_string().contains(expected), "{expected}: {findings:#?}");
        assert!(findings.iter().all(|it| it.severity == Severity::Info || !it.remedy.is_empty()));
    }
}

#[test]
fn states_that_differ_are_named_with_their_tables() {
    fn state(facts: &mut Agent, status: StateStatus) {
        let tables = vec!["keys".into(), "sessions".into()];
        facts.states = Ok(vec![ComparedState { server: "s1".into(), status, tables }]);
    }
    let cases: [Case; 4] = [
        (
            |it| state(it, StateStatus::InRepair),
            "WARNING   state: the data of s1 differs in keys, sessions;",
        ),
        (
            |it| state(it, StateStatus::DiffersAgain),
            "CRITICAL  state: the data of s1 differs in keys",
        ),
        (|it| state(it, StateStatus::NoMajority), "no majority of the voters agrees"),
        (
            |it| state(it, StateStatus::NotCompared("no response")),
            "s1 was not compared: no response",
        ),
    ];
    assert_first(&healthy(), &cases);
}

#[test]
fn recoveries_and_their_obstacles_are_named() {
    fn recovery(facts: &mut Agent, server: usize) -> &mut Recovery {
        facts.servers[server].recovery.as_mut().unwrap().as_mut().unwrap()
    }
    fn wrong_key(facts: &mut Agent, server: usize) {
        recovery(facts, server).problems.push("the key is wrong".into());
    }
    fn recovered(facts: &mut Agent, applied_index: u64) {
        let past = PastRecovery { time: "noon".into(), node: "s2".into(), source: "s3://b".into() };
        recovery(facts, 0).applied_index = 8;
        *recovery(facts, 1) =
            Recovery { applied_index, unacknowledged: vec![past], problems: vec![] };
    }
    assert_first(
        &healthy(),
        &[
            (|facts| wrong_key(facts, 2), "CRITICAL  recovery: on s2: the key is wrong. Correct"),
            (|facts| (0..3).for_each(|n| wrong_key(facts, n)), "on s0, s1, s2: the key is wrong"),
            (
                |facts| recovered(facts, 9),
                "WARNING   recovery: at noon, s2 recovered the cluster from s3://b. Check the \
                 applications, and then run `consul operator recover -acknowledge`",
            ),
            // The server that lags has not applied the acknowledgement.
            (|facts| recovered(facts, 7), "INFO      leader"),
            (|facts| facts.servers[1].recovery = None, "INFO      leader"),
            (
                |facts| facts.servers[1].recovery = Some(Err("denied".into())),
                "UNCHECKED recovery: recoveries and their obstacles on s1: denied",
            ),
        ],
    );

    let mut facts = without_leader();
    wrong_key(&mut facts, 1);
    let findings = super::recovery::check(&facts);
    let [finding] = &findings[..] else { panic!("{findings:#?}") };
    assert_eq!(finding.severity, Severity::Critical);
    assert!(finding.remedy.contains("`consul operator recover`"), "{finding}");
}

#[test]
fn harmless_facts_raise_no_alarm() {
    const CALM: &str = "INFO      leader: s0 is the leader";
    assert_first(
        &healthy(),
        &[
            (|_| (), CALM),
            (|it| it.servers[1].round_trip_ms = (-9_000, 1), CALM),
            (|it| it.servers[1].round_trip_ms = (-1, 9_000), CALM),
            (|it| it.servers[1].membership = Ok(Membership::default()), CALM),
            (|it| disk(it, 512, 99), CALM),
            (|it| certificate(it, 3, 1), CALM),
            (|it| files(it, 79), CALM),
            (|it| lane(it, 100, 79, 0), CALM),
            (|it| lane(it, 0, 999, 5), CALM),
            (|it| report(it, 1).pools.lan_joins = failed_join(), CALM),
            (|it| report(it, 1).pools.unadvertised_bind = Some("b".into()), CALM),
        ],
    );
}

/// Returns a server in each of these zones. The first `voters` of them vote, and all have this setting.
fn in_zones(zones: &str, voters: usize, setting: Option<usize>) -> Agent {
    let peer = |id: u64| Peer { id, name: format!("s{}", id - 1), address: format!("a{id}") };
    let peers = Vec::from_iter((1..).take(zones.len()).map(peer));
    let server = |(peer, zone): (&Peer, char)| Server {
        peer: peer.clone(),
        expect: None,
        recovery: None,
        voting: Some(Voting { voters: setting, zone: zone.to_string() }),
        membership: Ok(Membership {
            is_leader: peer.id == 1,
            voters: peers[..voters].to_vec(),
            learners: peers[voters..].iter().map(|learner| learner.id).collect(),
        }),
        report: Ok(Report { node: peer.name.clone(), ..Report::default() }),
        round_trip_ms: (0, 0),
    };
    Agent { servers: peers.iter().zip(zones.chars()).map(server).collect(), ..healthy() }
}

#[test]
fn votes_are_judged_by_their_number_their_zones_and_the_setting() {
    let mut disagreeing = in_zones("abca", 3, Some(3));
    disagreeing.servers[3].voting = Some(Voting::default());
    let upgrading = Agent { upgrade: upgrade(false, &[]), ..in_zones("aaa", 3, Some(3)) };
    for (facts, expected) in [
        (in_zones("abcab", 3, Some(3)), None),
        (in_zones("aab", 3, None), None),
        (in_zones("aabbc", 5, None), None),
        (in_zones("aaaaaa", 6, None), Some("6 voters are an even number")),
        (in_zones("aabc", 3, Some(3)), Some(r#"zone "a" has a majority of the votes, 2 of 3"#)),
        (in_zones("aaa", 3, Some(5)), Some("voters is 5, but the cluster has only 3")),
        (disagreeing, Some("voters: unset on [s3], 3 on [s0, s1, s2]")),
        (upgrading, Some("has no effect until the upgrade")),
    ] {
        let mut findings = diagnose_agent(&facts);
        findings.retain(|finding| finding.severity <= Severity::Warning);
        assert_eq!(findings.len(), usize::from(expected.is_some()), "{findings:#?}");
        for (finding, text) in findings.iter().zip(expected) {
            assert!(finding.check == "voters" && finding.message.contains(text), "{finding}");
        }
    }
}

#[test]
fn faults_beside_a_leader() {
    assert_first(
        &healthy(),
        &[
            (|it| stop(it, 2), "WARNING   server: s2 at a2 does not respond"),
            (
                |it| {
                    it.servers.pop();
                    it.servers
                        .iter_mut()
                        .flat_map(|it| &mut it.membership)
                        .for_each(|it| it.voters.truncate(2));
                },
                "WARNING   quorum: 0 more of 2 voters may fail",
            ),
            (
                |it| it.hashicorp.servers.push("old".into()),
                "CRITICAL  takeover: servers of HashiCorp are alive",
            ),
            (
                |it| it.takeover = Ok(crate::facts::TakeoverPhase::Awaiting),
                "CRITICAL  takeover: this cluster awaits a takeover",
            ),
            (
                |it| it.takeover = Ok(crate::facts::TakeoverPhase::HandedBack),
                "CRITICAL  takeover: this cluster has handed its state back",
            ),
            (
                |it| it.upgrade = upgrade(true, &["s2"]),
                "CRITICAL  upgrade: these servers are too old to take part: s2",
            ),
            (
                |it| it.takeover = Err("denied".into()),
                "UNCHECKED takeover: whether this cluster serves: denied",
            ),
            (
                |it| it.hashicorp.is_held = true,
                "CRITICAL  takeover: HashiCorp's agents get no answers",
            ),
            (
                |it| it.generations = ["a", "b"].map(|id| (id.into(), vec!["s1".into()])).into(),
                "CRITICAL  generations: the servers have different histories, those of generations a [s1], b [s1]",
            ),
            (
                |it| (it.generations, it.uses_no_server) = (vec![("a".into(), Vec::new())], true),
                "CRITICAL  generations: this agent uses none of the alive servers",
            ),
            (
                |it| {
                    let [since, oldest] = [30, 600].map(std::time::Duration::from_secs);
                    it.copies = crate::facts::Copies {
                        dns_answers: 7,
                        since,
                        oldest,
                        ..Default::default()
                    };
                },
                "WARNING   dns: this agent's DNS answers are stale: 7 in the last 30 s, from data up to 10 min old",
            ),
            (
                |it| it.copies.http_answers = 3,
                "WARNING   copies: this agent's HTTP answers are stale: 3 in the last",
            ),
            (
                |it| {
                    it.copies
                        .unfollowed
                        .push(("a/".into(), crate::facts::FolderCause::TooLarge(1 << 20)))
                },
                "WARNING   copies: this agent keeps no current copy of the folder \"a/\" in offline.key_prefixes: it is too large",
            ),
            (
                |it| it.security.unknown_dns_token = Some(crate::facts::TokenOrigin::Operator),
                "CRITICAL  dns: this agent's DNS lookups fail: its ACL token for DNS no longer exists",
            ),
            (|it| drop(it.servers.pop()), "0 more of 3 voters may fail: s2 does not respond"),
            (
                |it| (1..3).for_each(|n| stop(it, n)),
                "CRITICAL  quorum: s0 still leads, but only 1 of 3",
            ),
            (
                |it| refuse_rpc(it, 2),
                "s2 at a2 runs, but accepts no requests: refused. Compare the TLS",
            ),
            (
                |it| report(it, 1).pools.wan_joins = failed_join(),
                "s1 failed to join the WAN pool 3 s ago",
            ),
            (|it| close_port(it, 2), "s0, s1 cannot reach the RPC port of s2 at a2, but the other"),
            (|it| it.servers[1].report = Err("older".into()), "UNCHECKED server"),
            (|it| report(it, 1).collected_ms = (5_000, 5_000), "s1 is at least 5 s ahead"),
            (|it| report(it, 1).collected_ms = (-5_000, -5_000), "s1 is at least 5 s behind"),
            (|it| raft(it, 1).stalled_ms = 3_000, "s1 has hung for 3 s"),
            (
                |it| raft(it, 1).shortage = Some(crate::facts::Shortage::UsesReserve),
                "CRITICAL  disk: the disk of s1 is full",
            ),
            (
                |it| raft(it, 1).lost_files = Some("its files have vanished".into()),
                "CRITICAL  disk: s1 stores no writes: its files have vanished",
            ),
            (|it| it.servers[2].peer.id = 2, "CRITICAL  data-dir: s1, s2 run on copies"),
            (|it| disk(it, 0, 1), "CRITICAL  disk: s1 has 0 MiB free"),
            (|it| disk(it, 100, 1), "WARNING   disk: s1 has 100 MiB free"),
            (|it| disk(it, 999, 250), "WARNING   disk: a sync on s1 takes 250.0ms"),
            (|it| certificate(it, 365, 29), "c expires in 29 d"),
            (|it| files(it, 80), "WARNING   limit: 80 of 100 files"),
            (|it| files(it, 100), "CRITICAL  limit"),
            (|it| lane(it, 100, 80, 0), "80 of 100 writes a second, most of them from a (80)"),
            (|it| lane(it, 100, 1, 5), "has refused requests of a (5)"),
            (
                |it| it.catalog.as_mut().unwrap().failed = vec![("n".into(), vec!["web".into()])],
                "n has failed, and still has web",
            ),
        ],
    );
}

#[test]
fn missing_facts_and_a_refused_start_have_a_remedy() {
    let disk = Disk { free_bytes: u64::MAX, sync_us: Err("read-only".into()) };
    let mut facts = Agent { load: Err("no /proc".into()), ..healthy() };
    report(&mut facts, 0).host.disk = Some(Ok(disk));
    let host = Host {
        disk: Some(Err("timed out".into())),
        tls: Some(Err("timed out".into())),
        ..Host::default()
    };
    let dir = Ok(DataDir { refusal: Some("damaged".into()), ..DataDir::default() });
    let mut findings = [diagnose_agent(&facts), diagnose_files(None, &host, Some(&dir))].concat();
    findings.retain(|it| it.severity != Severity::Info);
    assert_eq!(findings.len(), 5, "{findings:#?}");
    assert!(findings.iter().all(|it| !it.remedy.is_empty()), "{findings:#?}");
}

#[test]
fn a_directory_that_its_next_start_changes_is_a_warning() {
    let cause = || Some("why".to_owned());
    for (dir, expected) in [
        (DataDir { fenced: cause(), ..DataDir::default() }, "was fenced off: why"),
        (DataDir { lost_tail: cause(), ..DataDir::default() }, "lost the end of its log: why"),
        (DataDir { has_peers_file: true, fenced: cause(), ..DataDir::default() }, "peers.json"),
    ] {
        let first = diagnose_files(None, &Host::default(), Some(&Ok(dir))).remove(0);
        assert!(
            first.severity == Severity::Warning && first.message.contains(expected),
            "{first:?}"
        );
    }
}

#[test]
fn reasons_for_a_missing_leader() {
    assert_first(
        &without_leader(),
        &[
            (|_| (), "2 of 3 voters can vote, and the quorum is 2, so an election"),
            (
                |it| stop(it, 1),
                "s0 does not respond, s1 does not respond. Bring back 1 of s0, s1 with",
            ),
            (|it| refuse_rpc(it, 1), "s1 runs, but accepts no requests. Compare the TLS"),
            (|it| raft(it, 1).stalled_ms = 3_000, "the disk of s1 hangs. Repair the disks as"),
            (
                |it| raft(it, 1).tail_lost = true,
                "s1 has lost the tail of its log. Bring back s0 with",
            ),
            (|it| it.servers[1].peer.id = 9, "s1 came back with another data directory"),
            (|it| (1..3).for_each(|n| close_port(it, n)), "none can connect to a quorum"),
            (|it| (1..3).for_each(|n| stop(it, n)), "no server responds"),
            (|it| it.servers.clear(), "knows no server"),
            (|it| raft(it, 1).follows = Some("s2".into()), "no leader"),
            // The leader works, but accepts no new connections.
            (|it| raft(it, 1).follows = Some("s0".into()), "WARNING   server: s0"),
            (|it| it.catalog = Ok(Catalog::default()), "WARNING   server: s0"),
        ],
    );
}

#[test]
fn a_majority_with_lost_tails_needs_a_recovery_and_no_data() {
    let mut facts = Agent { catalog: Err("no leader".into()), ..healthy() };
    facts.servers[0].membership.as_mut().unwrap().is_leader = false;
    (1..3).for_each(|server| raft(&mut facts, server).tail_lost = true);
    assert!(!diagnose_agent(&facts)[0].remedy.contains("original data"));
    assert_first(
        &facts,
        &[
            (|_| (), "may be lost. Run `consul operator recover` on a server"),
            (|it| stop(it, 0), "Start s0 if you can, and run `consul operator recover`"),
            (
                |it| {
                    raft(it, 0).tail_lost = true;
                    it.servers.iter_mut().for_each(|it| it.membership = Ok(Membership::default()));
                },
                "`consul setup restore`",
            ),
        ],
    );
}

#[test]
fn reasons_for_a_missing_bootstrap() {
    let mut facts = Agent { catalog: Err("no leader".into()), ..healthy() };
    facts.servers.iter_mut().for_each(|it| it.membership = Ok(Membership::default()));
    assert_first(
        &facts,
        &[
            (|_| (), "all expected servers are present"),
            (|it| it.servers[2].expect = None, "2 of 3 expected servers found (s0, s1). Start 1 "),
            (|it| it.servers[2].expect = Some(5), "s1 expects 3, s2 expects 5"),
            (|it| it.servers.iter_mut().for_each(|it| it.expect = None), "or has bootstrap_expect"),
            (|it| stop(it, 2), "no response from s2"),
        ],
    );
}

#[test]
fn a_retired_address_matters_only_before_the_bootstrap() {
    let mut facts = without_leader();
    report(&mut facts, 1).pools.lan_joins = failed_join();
    assert_eq!(pools::joins(&facts), []);
    facts.servers.iter_mut().for_each(|it| it.membership = Ok(Membership::default()));
    assert_eq!(
        pools::joins(&facts)[0].message,
        "s1 failed to join the LAN pool 3 s ago through a: refused"
    );
}

#[test]
fn a_join_through_a_stopped_server_blames_no_setting() {
    for (address, is_running, expected) in
        [("10.0.0.1:8301", false, 0), ("10.0.0.1:8301", true, 1), ("10.0.0.11:8301", false, 1)]
    {
        let mut facts = without_leader();
        facts.servers[0].peer.address = "10.0.0.1:8300".into();
        if is_running {
            refuse_rpc(&mut facts, 0);
        }
        let join = FailedJoin { reason: format!("{address}: refused"), age: 3, is_partial: false };
        report(&mut facts, 1).pools.lan_joins = vec![join];
        assert_eq!(pools::joins(&facts).len(), expected, "{address} {is_running}");
    }
}

#[test]
fn a_later_term_is_ahead_of_a_longer_log() {
    let mut facts = without_leader();
    raft(&mut facts, 2).last_entry = (1, 50);
    let lines: Vec<_> = servers::logs(&facts).into_iter().map(|it| it.message).collect();
    assert_eq!(
        lines,
        [
            "s1 voted for s0 in term 2; its log ends at index 9 of term 2, and no reported log is ahead",
            "s2 voted for s0 in term 2; its log ends at index 50 of term 1, and another log is ahead",
        ]
    );
}

#[test]
fn a_wrong_advertised_address_blames_no_udp_port() {
    let lost = |to: &str| {
        let (to, address, error) = (to.into(), "a".into(), Some("lost".into()));
        vec![Probe { to, port: Port::GossipUdp, address, error }]
    };
    let mut facts = healthy();
    for (server, to) in [(0, "s1"), (1, "s0"), (2, "s1")] {
        let report = report(&mut facts, server);
        (report.probes, report.pings) = (Vec::new(), lost(to));
    }
    report(&mut facts, 1).pools.unadvertised_bind = Some("b".into());
    let messages = Vec::from_iter(network::ports(&facts).into_iter().map(|it| it.message));
    assert_eq!(messages, ["s1 advertises a, but listens on b"]);
}

#[test]
fn an_agent_without_an_open_port_may_be_stopped() {
    for (udp, remedy) in [(Some("lost"), "Check first that c runs"), (None, "Open the port")] {
        let probes =
            [(Port::Gossip, Some("refused")), (Port::GossipUdp, udp)].map(|(port, error)| Probe {
                to: "c".into(),
                port,
                address: "a".into(),
                error: error.map(str::to_owned),
            });
        let mut facts = healthy();
        report(&mut facts, 0).clients =
            Some(Clients { alive: 1, probes: probes.to_vec(), ..Clients::default() });
        let findings = network::ports(&facts);
        assert!(findings[0].remedy.starts_with(remedy), "{findings:#?}");
    }
}

#[test]
fn a_sample_of_client_agents_is_named_as_one() {
    let mut facts = healthy();
    let own = report(&mut facts, 0);
    own.clients = Some(Clients { alive: 9, probes: own.probes.clone(), ..Clients::default() });
    assert_eq!(network::ports(&facts)[0].message, "the servers probed 2 of 9 client agents");
}

#[test]
fn client_agents_without_a_server_are_named_and_critical_if_they_are_all() {
    for (alive, severity) in [(2, crate::Severity::Warning), (1, crate::Severity::Critical)] {
        let mut facts = healthy();
        let unserved = vec!["web1".to_owned()];
        report(&mut facts, 1).clients =
            Some(Clients { alive, unserved, unserved_count: 1, ..Clients::default() });
        let first = &diagnose_agent(&facts)[0];
        assert!(
            first.severity == severity && first.message.ends_with("hears from them: web1"),
            "{first:?}"
        );
    }
}

#[test]
fn servers_must_agree_on_the_default_policy() {
    let mut facts = healthy();
    report(&mut facts, 0).default_policy = Some("deny".into());
    report(&mut facts, 1).default_policy = Some("deny".into());
    assert_eq!(security::default_policies(&facts), None);
    report(&mut facts, 2).default_policy = Some("allow".into());
    let first = &diagnose_agent(&facts)[0];
    assert_eq!(first.message, "the servers' default policies differ: allow on s2; deny on s0, s1");
}

#[test]
fn an_absent_datacenter_is_a_warning() {
    let facts = Agent { absent_datacenters: vec!["dc2".to_owned()], ..healthy() };
    let [finding] = &super::datacenters::check(&facts)[..] else { panic!() };
    assert_eq!(finding.severity, crate::Severity::Warning);
    assert!(format!("{finding:?}").contains("consul tls revoke datacenter:dc2"));
}

#[test]
fn a_failing_replication_of_acls_is_a_warning() {
    let facts = Agent { acl_replication: Some("ACL not found".to_owned()), ..healthy() };
    let [finding] = &super::datacenters::check(&facts)[..] else { panic!() };
    assert_eq!(finding.severity, crate::Severity::Warning);
    assert!(format!("{finding:?}").contains("ACL not found"));
}

#[test]
fn external_checks_that_nothing_runs_are_named() {
    let names = |name: &str, total| CheckNames { first: vec![name.to_owned()], total };
    let checks = UnattendedChecks {
        without_runner: names("port on pg", 3),
        unsupported: names("sh on pg", 1),
    };
    let findings = |unattended| {
        let catalog = Catalog { unattended: Some(unattended), ..Catalog::default() };
        Vec::from_iter(
            workload::catalog(&Ok(catalog)).into_iter().map(|it| (it.severity, it.message)),
        )
    };
    let expected = ["port on pg and 2 more", "sh on pg"]
        .map(|it| (Severity::Info, format!("no agent runs the external checks {it}")));
    assert_eq!(findings(Ok(checks)), expected);
    assert_eq!(findings(Ok(UnattendedChecks::default())), []);
    assert_eq!(findings(Err("too old".into()))[0].0, Severity::Unchecked);
}

#[test]
fn a_client_agent_that_gets_no_reports_says_so_once() {
    let mut facts = Agent { gets_no_reports: true, ..healthy() };
    for server in &mut facts.servers {
        server.report = Err("it reports only to servers".to_owned());
    }
    let [finding] = &super::servers::availability(&facts)[..] else { panic!() };
    assert_eq!((finding.severity, &*finding.check), (crate::Severity::Unchecked, "scope"));
}

fn upgrade(
    is_finished: bool,
    refused: &[&str],
) -> Option<crate::facts::Observed<crate::facts::Upgrade>> {
    let refused = refused.iter().map(|it| (*it).to_owned()).collect();
    Some(Ok(crate::facts::Upgrade { release: "0.6.0".to_owned(), is_finished, refused }))
}

#[test]
fn an_unfinished_upgrade_is_only_a_notice() {
    let findings = diagnose_agent(&Agent { upgrade: upgrade(false, &[]), ..healthy() });
    assert!(findings.iter().all(|it| it.severity == Severity::Info), "{findings:#?}");
    assert!(findings.iter().any(|it| it.message == "the upgrade to 0.6.0 is not finished"));
}
