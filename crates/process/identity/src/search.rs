//! Connects to the servers behind a list of contacts, each of which may have several addresses.
//!
//! After a replacement of machines, most addresses are silent. So the next attempt begins when the last one has failed or
//! has taken a moment, and earlier ones go on (RFC 8305, section 5). A contact is looked up only when its turn has come,
//! which spares DNS and the clouds' APIs while a known server answers.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use agent::join::{self, Located, Resolve};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use rpc::enrollment::{Expected, Failure, Issuer};
use tokio::time::timeout;

/// How long an attempt runs before the next begins. It is the shortest delay that the RFC recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The end of one attempt.
pub(crate) enum Attempt {
    /// A contact has no address, for this reason.
    NotFound(String),
    /// A connection to this address was tried.
    Connected(SocketAddr, Result<Box<Issuer>, Failure>),
}

enum Progress {
    Found(Vec<Located>),
    Ended(Attempt),
}

/// A search that tries each address once.
pub(crate) struct Search<'a> {
    contacts: std::slice::Iter<'a, String>,
    /// The port of contacts that name none.
    port: u16,
    expected: Expected<'a>,
    resolver: &'a dyn Resolve,
    /// The addresses that are yet to be tried, and all that were found.
    waiting: VecDeque<SocketAddr>,
    seen: BTreeSet<SocketAddr>,
    running: FuturesUnordered<BoxFuture<'a, Progress>>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        contacts: &'a [String],
        port: u16,
        expected: Expected<'a>,
        resolver: &'a dyn Resolve,
    ) -> Self {
        Self {
            contacts: contacts.iter(),
            port,
            expected,
            resolver,
            waiting: VecDeque::new(),
            seen: BTreeSet::new(),
            running: FuturesUnordered::new(),
        }
    }

    /// Returns the next attempt that ends; `None` after the last.
    pub(crate) async fn next_attempt(&mut self) -> Option<Attempt> {
        loop {
            let progress = if self.begin_next() {
                let Ok(progress) = timeout(ATTEMPT_DELAY, self.running.next()).await else {
                    continue;
                };
                progress?
            } else {
                self.running.next().await?
            };
            match progress {
                Progress::Ended(attempt) => return Some(attempt),
                Progress::Found(machines) => {
                    for Located { address, .. } in machines {
                        if self.seen.insert(address) {
                            self.waiting.push_back(address);
                        }
                    }
                }
            }
        }
    }

    /// Begins a connection, or else a lookup. Returns false if neither is left.
    fn begin_next(&mut self) -> bool {
        let (port, expected, resolver) = (self.port, self.expected, self.resolver);
        if let Some(address) = self.waiting.pop_front() {
            self.running.push(Box::pin(async move {
                let opened = Issuer::open(&address.to_string(), expected).await;
                Progress::Ended(Attempt::Connected(address, opened.map(Box::new)))
            }));
        } else if let Some(contact) = self.contacts.next() {
            self.running.push(Box::pin(async move {
                match join::look_up(contact, port, resolver).await {
                    Ok(machines) => Progress::Found(machines),
                    Err(cause) => Progress::Ended(Attempt::NotFound(cause)),
                }
            }));
        } else {
            return false;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::{IpAddr, Ipv4Addr};

    use tokio::net::TcpListener;

    use super::*;

    /// Never resolves `slow`, and gives every other name the address of loopback.
    struct Names;

    impl Resolve for Names {
        fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
            Box::pin(async move {
                if name == "slow" {
                    std::future::pending::<()>().await;
                }
                Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)])
            })
        }
    }

    #[tokio::test]
    async fn silent_names_and_addresses_hide_no_other() {
        let mut listeners = Vec::new();
        let mut contacts = vec!["slow".to_owned()];
        for _ in 0..4 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            contacts.push(format!("consul:{}", listener.local_addr().unwrap().port()));
            listeners.push(listener);
        }
        // The last one hangs up, and the others never respond.
        let last = listeners.pop().unwrap();
        let expected_address = last.local_addr().unwrap();
        tokio::spawn(async move { drop(last.accept().await) });

        let expected = Expected::Roots { hashes: &[], name: "", now_ms: 0, is_foreign: false };
        let mut search = Search::new(&contacts, 8300, expected, &Names);
        let Some(Attempt::Connected(address, _)) = search.next_attempt().await else {
            panic!("no connection was tried");
        };
        assert_eq!(address, expected_address);
    }
}
