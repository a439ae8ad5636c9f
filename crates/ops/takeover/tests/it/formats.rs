//! The plan file of 0.4.0, and the statistics of HashiCorp's servers.

use std::collections::BTreeMap;

use takeover::{Entry, Goal, Log, LogError, Observations, Phase, Plan, Run, Seen, Situation, Step};

const PLAN: &str = r#"{
  "stage": "STAGE", "was_split": false, "is_in_doubt": false, "datacenter": "dc1", "primary": null, "from": "10.0.0.1:8500",
  "servers": {
    "leader": {"name": "s1", "id": "a", "address": "10.0.0.1:8300"},
    "followers": [{"name": "s2", "id": "b", "address": "10.0.0.2:8300"}],
    "term": 2, "saved": 9
  },
  "successors": [], "lan": ["10.0.0.21:8301"], "wan": []
}"#;

fn statistics() -> BTreeMap<String, String> {
    let servers = "[{Suffrage:Voter ID:a Address:10.0.0.1:8300} {Suffrage:Nonvoter ID:c Address:10.0.0.3:8300} {Suffrage:Voter ID:b Address:10.0.0.2:8300}]";
    let values = [
        ("state", "Candidate"),
        ("term", "5"),
        ("last_log_term", "2"),
        ("commit_index", "9"),
        ("applied_index", "9"),
        ("fsm_pending", "0"),
        ("latest_configuration", servers),
    ];
    values.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

#[test]
fn statistics_are_read_or_refused() {
    let voters = ["a", "b"].map(str::to_owned).into();
    let log =
        Log { is_leader: false, term: 5, last_term: 2, committed: 9, has_applied: true, voters };
    assert_eq!(Log::parse(&statistics()), Ok(log));
    for (name, value, expected) in [
        ("fsm_pending", "1", Ok(false)),
        ("applied_index", "8", Ok(false)),
        ("term", "", Err(LogError("term"))),
        ("latest_configuration", "[{Suffrage:Voter ID:a", Err(LogError("latest_configuration"))),
    ] {
        let mut statistics = statistics();
        statistics.insert(name.to_owned(), value.to_owned());
        assert_eq!(Log::parse(&statistics).map(|it| it.has_applied), expected, "{name}");
    }
}

#[test]
fn servers_without_an_entry_are_never_restored_over() {
    let next = |stage| {
        let plan: Plan = serde_json::from_str(&PLAN.replace("STAGE", stage)).unwrap();
        let leader = Seen::Old(Log::parse(&statistics()).unwrap());
        let seen = Observations {
            entry: Some(Entry { phase: Phase::Serving, index: 0, is_restored: false, plan: None }),
            servers: [("a".to_owned(), leader), ("b".to_owned(), Seen::Silent)].into(),
            ..Observations::default()
        };
        takeover::next(&plan, &seen)
    };
    for stage in ["Saved", "Restored"] {
        assert_eq!(next(stage), Step::Stop(Situation::Unknown));
    }
    assert_eq!(next("Checked"), Step::Stop(Situation::Begun));
    assert_eq!(next("Joined"), Step::Finish);
    assert_eq!(next("Done"), Step::Stop(Situation::Unfenced));
    assert_eq!(next("HandedBack"), Step::Check);
}

#[test]
fn servers_without_an_entry_hand_back_only_if_they_were_used() {
    for (stage, expected) in [
        ("Checked", Step::Stop(Situation::Abandoned)),
        ("Saved", Step::Stop(Situation::Unknown)),
        ("Restored", Step::Stop(Situation::Unknown)),
        ("Done", Step::CheckBack),
    ] {
        let plan: Plan = serde_json::from_str(&PLAN.replace("STAGE", stage)).unwrap();
        let seen = Observations {
            run: Run::new(Goal::Back, 1),
            entry: Some(Entry { phase: Phase::Serving, index: 0, is_restored: false, plan: None }),
            servers: ["a", "b"].map(|id| (id.to_owned(), Seen::Silent)).into(),
            clients_served: false,
        };
        assert_eq!(takeover::next(&plan, &seen), expected, "{stage}");
    }
}
