//! Equal requests that arrive together share a read from the servers.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dns::{Config, Responder};
use futures::FutureExt as _;
use futures::future::join_all;
use hickory_proto::op::Message;
use model::{Endpoint, Weights};

use crate::catalog::Catalog;
use crate::client::{query, show};

const LATENCY: Duration = Duration::from_millis(10);

/// A catalog with 20 instances of `web` and one of `db`, whose reads take some time.
fn distant_catalog() -> (Catalog, Responder) {
    let catalog = Catalog::default();
    for n in 0..20 {
        let node = format!("n{n}");
        catalog.node(&node, &format!("10.0.0.{n}")).service(&node, "web", "", 80);
    }
    catalog.node("db", "10.0.1.1").service("db", "db", "", 5432);
    catalog.state().latency = LATENCY;
    let responder = Responder::new(Config::default(), catalog.cluster());
    (catalog, responder)
}

async fn ask(responder: &Responder, question: &str) -> String {
    let datagram = query(question).0.to_vec().unwrap();
    let answer = responder.answer(&datagram, (Ipv4Addr::LOCALHOST, 1).into()).await;
    show(&Message::from_vec(&answer.unwrap()).unwrap())
}

async fn burst(responder: &Responder, questions: &[&str]) -> Vec<String> {
    join_all(questions.iter().map(|question| ask(responder, question))).await
}

#[tokio::test(start_paused = true)]
async fn a_burst_shares_a_read_but_not_its_choice_of_instances() {
    let (catalog, responder) = distant_catalog();
    let answers = burst(&responder, &["web.service.consul A"; 20]).await;
    // The first request waits for no other.
    assert_eq!(catalog.state().requests.len(), 2);
    for answer in &answers {
        assert_eq!(BTreeSet::from_iter(answer.lines().skip(1)).len(), 3, "{answer}");
    }
    let records = BTreeSet::from_iter(answers.iter().flat_map(|it| it.lines().skip(1)));
    assert!(records.len() >= 15, "{records:?}");
}

#[tokio::test(start_paused = true)]
async fn each_request_of_a_burst_gets_the_answer_that_it_gets_alone() {
    let (catalog, responder) = distant_catalog();
    let (db, _) = catalog.state().instances.pop().unwrap();
    let mut service = (*db.service).clone();
    service.set_weights(Weights { passing: 10, warning: 3 });
    catalog.state().instances.push((Endpoint::new(db.node, Arc::new(service), false), "warning"));
    catalog.node("far", "far.example.com").service("far", "alias", "", 1);
    let questions = [
        "db.service.consul A",
        "db.service.consul SRV",
        "db.service.consul AAAA",
        "db.service.consul TXT",
        "primary.db.service.consul A",
        "db.service.dc2.consul A",
        "alias.service.consul A",
        "absent.service.consul A",
    ];
    // The outage comes first, since it would be answered from copies.
    for is_down in [true, false] {
        catalog.state().is_down = is_down;
        let mut alone = Vec::new();
        for question in questions {
            alone.push(ask(&responder, question).await);
        }
        assert!(alone[1].contains(if is_down { "servfail" } else { "SRV 1 3 5432" }), "{alone:?}");
        let together = burst(&responder, &questions.repeat(3)).await;
        assert_eq!(together, [&alone[..]; 3].concat());
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_never_shares_a_read_that_was_sent_before_it() {
    let (catalog, responder) = distant_catalog();
    let late = async {
        tokio::time::sleep(LATENCY / 2).await;
        let answer = ask(&responder, "db.service.consul A");
        let removal = async {
            tokio::time::sleep(LATENCY * 3 / 4).await;
            catalog.state().instances.pop();
        };
        tokio::join!(answer, removal).0
    };
    let (early, late) = tokio::join!(burst(&responder, &["db.service.consul A"; 3]), late);
    assert!(early.iter().all(|answer| answer.contains("10.0.1.1")), "{early:?}");
    assert!(late.starts_with("nxdomain"), "{late}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_ends_early_leaves_no_other_without_an_answer() {
    // The request that would read ends before it has sent the read, or after that.
    for polls in [1, 2] {
        let (_, responder) = distant_catalog();
        let mut requests = [(); 3].map(|()| Box::pin(ask(&responder, "db.service.consul A")));
        for request in [0, 1, 2, 1].into_iter().take(2 + polls) {
            assert_eq!(requests[request].as_mut().now_or_never(), None);
        }
        let [first, reader, waiter] = requests;
        drop(reader);
        let (first, waiter) = tokio::join!(first, waiter);
        assert_eq!(waiter, first);
        assert_eq!(burst(&responder, &["db.service.consul A"; 3]).await, [&first[..]; 3]);
    }
}
