//! The application that floods the cluster, its neighbours, and the operator.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::{
    CRITICAL, Check, Command, CommandResponse, DeregisterTarget, Deregistration, Error, KvOp,
    KvVerb, Node, PASSING, Registration, Service, Session, Text,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Source, WriteOptions};
use tokio::time::sleep;

use crate::check::Violation;
use crate::world::{CallOutcome, TIMEOUT, World, answer};

/// The case of a write of the flood that had no room.
pub(super) const REFUSED: &str = "flood refused";

/// The node of the flood's services and sessions, and the prefix of its keys.
const FLOOD: &str = "flood";

const LARGE_BYTES: usize = 16 << 10;

/// How often each case has occurred. Clones share the counts.
#[derive(Clone, Default)]
pub(super) struct Cases(Arc<Mutex<BTreeMap<String, u64>>>);

impl Cases {
    pub(super) fn note(&self, case: &str) {
        *self.0.lock().entry(case.to_owned()).or_default() += 1;
    }

    pub(super) fn count(&self, case: &str) -> u64 {
        self.0.lock().get(case).copied().unwrap_or(0)
    }

    pub(super) fn all(&self) -> BTreeMap<String, u64> {
        self.0.lock().clone()
    }
}

/// What an application adds without end.
#[derive(Debug, Clone, Copy)]
pub(super) enum Flood {
    LargeKeys,
    SmallKeys,
    Services,
    Sessions,
}

impl Flood {
    pub(super) const ALL: [Self; 4] =
        [Self::LargeKeys, Self::SmallKeys, Self::Services, Self::Sessions];

    fn command(self, number: u64) -> Command {
        match self {
            Self::LargeKeys => Command::Kv(set(format!("{FLOOD}/{number}"), LARGE_BYTES)),
            Self::SmallKeys => Command::Txn(
                (0..32).map(|part| set(format!("{FLOOD}/{number}/{part}"), 1)).collect(),
            ),
            Self::Services => {
                let name = Text::from(format!("{FLOOD}-{number}"));
                let service = Service { id: name.clone(), name, ..Service::default() };
                Command::Register(Box::new(Registration {
                    service: Some(service),
                    ..registration(FLOOD)
                }))
            }
            Self::Sessions => session(FLOOD),
        }
    }
}

fn set(key: String, bytes: usize) -> KvOp {
    KvOp { verb: KvVerb::Set, key: key.into(), value: vec![b'x'; bytes].into(), flags: 0 }
}

fn registration(node: &str) -> Registration {
    let node = Node { name: node.into(), address: "10.1.0.1".into(), ..Node::default() };
    Registration { node, ..Registration::default() }
}

fn session(node: &str) -> Command {
    Command::SessionCreate(Box::new(Session { node: node.into(), ..Session::default() }))
}

fn is_for_room(error: &Error) -> bool {
    matches!(error.kind(), Error::Full(_)) || error.to_string().contains("no space left")
}

/// A client at a machine.
pub(super) struct Writer {
    world: World,
    cases: Cases,
    machine: u8,
    rng: ChaCha8Rng,
}

impl Writer {
    pub(super) fn new(world: &World, cases: &Cases, machine: u8, seed: u64) -> Self {
        Self {
            world: world.clone(),
            cases: cases.clone(),
            machine,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    async fn pause(&mut self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.rng.random_range(millis))).await;
    }

    async fn write(&mut self, command: Command) -> CallOutcome<CommandResponse> {
        let Some(handle) = self.world.any(self.rng.random()) else {
            return CallOutcome::Refused(Error::NoServers);
        };
        let source = Source::Address(IpAddr::from([10, 1, 1, self.machine]));
        let request =
            rpc::with_source(source, handle.cluster.write(command, WriteOptions::default()));
        self.world.call(&handle, TIMEOUT, Box::pin(request)).await
    }

    /// Adds rows from this many machines, until the run ends.
    pub(super) async fn flood(mut self, flood: Flood, machines: u8) {
        let first = self.machine;
        while !self.world.is_stopping() {
            self.machine = first + self.rng.random_range(0..machines);
            match self.write(flood.command(self.world.value())).await {
                CallOutcome::Answer(_) => self.pause(5..60).await,
                CallOutcome::Refused(error) if is_for_room(&error) => {
                    self.cases.note(REFUSED);
                    self.pause(20..200).await;
                }
                CallOutcome::Refused(_) | CallOutcome::Unknown => self.pause(100..500).await,
            }
        }
    }

    /// Does what keeps an application running, until the run ends: it registers, reports its check, and takes a lock.
    pub(super) async fn keep_running(mut self) {
        let node = format!("neighbour-{}", self.machine);
        while !self.world.is_stopping() {
            let status = if self.rng.random() { PASSING } else { CRITICAL };
            let output = "o".repeat(self.rng.random_range(0..100)).into();
            let check = Check {
                check_id: "alive".into(),
                status: status.into(),
                output,
                ..Check::default()
            };
            let reported = Registration { checks: vec![check], ..registration(&node) };
            self.keep_working(Command::Register(Box::new(reported))).await;
            let Some(CommandResponse::Id(id)) = self.keep_working(session(&node)).await else {
                continue;
            };
            let key = format!("locks/{node}");
            let lock = KvOp { verb: KvVerb::Lock(id.clone()), ..set(key.clone(), 10) };
            if self.keep_working(Command::Kv(lock)).await == Some(CommandResponse::Applied(true)) {
                let bytes = self.rng.random_range(0..100);
                self.keep_working(Command::Kv(set(key, bytes))).await;
            }
            let id = model::parse_uuid(&id).expect("a session has an id");
            while !self.world.is_stopping()
                && self.keep_working(Command::SessionDestroy(id)).await.is_none()
            {}
        }
    }

    /// Sends a write that must not fail for room.
    async fn keep_working(&mut self, command: Command) -> Option<CommandResponse> {
        self.pause(2_000..4_000).await;
        let name = command.name();
        match self.write(command).await {
            CallOutcome::Answer(response) => {
                if self.cases.count(REFUSED) > 0 {
                    self.cases.note("write beside the refused flood");
                }
                return Some(response);
            }
            CallOutcome::Refused(error) if is_for_room(&error) => {
                let what = format!("{name} of machine {}: {error}", self.machine);
                self.world.report_violation(Violation::new(
                    "small writes of others never fail for room",
                    what,
                ));
            }
            CallOutcome::Refused(_) | CallOutcome::Unknown => {}
        }
        None
    }

    pub(super) async fn register_node(&mut self) -> Result<(), String> {
        answer(self.write(Command::Register(Box::new(registration(FLOOD)))).await).map(drop)
    }

    pub(super) async fn delete_flood(&mut self) -> Result<(), String> {
        answer(
            self.write(Command::Kv(KvOp { verb: KvVerb::DeleteTree, ..set(FLOOD.to_owned(), 0) }))
                .await,
        )?;
        let node = Deregistration { node: FLOOD.into(), target: DeregisterTarget::Node };
        answer(self.write(Command::Deregister(node)).await).map(drop)
    }

    pub(super) async fn write_large_key(&mut self) -> Result<(), String> {
        answer(self.write(Command::Kv(set("afterwards".to_owned(), LARGE_BYTES))).await).map(drop)
    }
}
