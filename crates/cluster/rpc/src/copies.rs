//! The agent's copies of rows, from which DNS and HTTP are answered while no server answers.
//!
//! A read that accepts old data leaves its rows here, under the hash of its token. `docs/internals/copies.md` has the invariants.
//!
//! | file | job |
//! | --- | --- |
//! | `contact` | notices that no server answers |
//! | `subject`, `table`, `size` | name, hold and bound the copies |
//! | `recording` | puts the servers' answers into the table |
//! | `answering` | finds the copy for a read, and applies the reader's rules |
//! | `missing` | says why a read has no copy |
//! | `samples`, `keys` | answer lookups of DNS, and reads of keys |
//! | `living`, `members` | leave out what the agent knows to be dead |
//! | `upkeep`, `folders`, `errands`, `file` | work in the background: follow folders, refresh rules, write the file |
//! | `report` | counts old answers |

mod answering;
pub(crate) mod contact;
mod errands;
mod file;
mod folders;
mod keys;
mod living;
mod members;
mod missing;
mod recording;
mod report;
mod samples;
mod size;
mod subject;
mod table;
mod upkeep;

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use locks::Mutex;
use model::subscription::ListQuery;
use model::{Check, Error, LastPurges, Permissions, ReadRequest, Service, Text};
use tokio::sync::Notify;

use self::contact::Contact;
pub use self::contact::is_outage;
pub use self::file::{CopiesFile, fuzz};
pub use self::folders::{FolderCause, FolderProblem};
use self::members::Machines;
pub use self::members::{Member, Presence};
pub(crate) use self::missing::NoCopy;
pub use self::report::OldAnswers;
use self::report::Outage;
use self::table::Table;
use crate::{Cluster, Consistency, Meta, ReadOptions};

/// The age at which a copy ends. RFC 8767, section 5, suggests one to three days.
pub const AGE_MAX: Duration = Duration::from_secs(72 * 60 * 60);

/// The time without a leader from which a server's answers count as old.
const BEHIND_AFTER: Duration = Duration::from_secs(5);

/// What an agent copies.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The agent's node.
    pub node: Text,
    /// The agent's datacenter.
    pub datacenter: Text,
    /// The folders of keys that it follows.
    pub key_prefixes: Vec<Text>,
    /// Whether default reads of the catalog accept copies too.
    pub services: bool,
    /// Whether it keeps no copies at all.
    pub is_off: bool,
    /// Bounds them.
    pub memory: model::MemoryShares,
    /// Where they outlast a restart.
    pub file: Option<CopiesFile>,
}

/// What the agent knows without a server.
pub trait Host: Send + Sync + 'static {
    /// Returns the last known rights of a token; `None` if they are unknown, or if the token has ended.
    fn rights(&self, token: &Text) -> Option<Rights>;

    /// Asks the servers for the rights of a token unless they are fresh, and returns for how long they stay so.
    fn refresh(&self, token: &Text) -> BoxFuture<'static, Result<Duration, Error>>;

    /// Returns the last purges that a server has named; `None` before the first answer.
    fn purges(&self) -> Option<LastPurges>;

    /// Returns the tokens whose secrets the agent has, its own first.
    fn own_tokens(&self) -> Vec<Text>;

    /// Returns the service that is registered at this agent with this id.
    fn own_service(&self, id: &Text) -> Option<Service>;

    /// Returns the checks with a known status of that service, or of the node for an empty id.
    fn own_checks(&self, service_id: &Text) -> Vec<Check>;

    /// Returns the members of the datacenter's gossip pool.
    fn members(&self) -> Vec<Member>;

    /// Returns the id with which the cluster of the present servers has begun, if that is known.
    fn origin(&self) -> Option<String>;
}

/// What the servers have last said that a token may do.
#[derive(Debug, Clone)]
pub struct Rights {
    /// Its permissions.
    pub permissions: Permissions,
    /// A number that changes with them.
    pub version: u64,
    /// Whether a listing of keys needs `list` access to its prefix.
    pub needs_list: bool,
}

/// The old data that a read accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// Who reads.
    pub interface: Interface,
    /// The age from which a copy is too old for it.
    pub age_max: Duration,
}

/// The interface through which an application reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    /// DNS, whose clients neither wait nor see the cause of an error.
    Dns,
    /// The HTTP API.
    Http,
}

impl Interface {
    /// Whether a read gets the copy after this error. A client of HTTP has to learn that it overloads the servers.
    pub(crate) fn falls_back_after(self, error: &Error) -> bool {
        let is_overload = matches!(error.kind(), Error::Busy(_) | Error::Overloaded { .. });
        is_outage(error) && (self == Self::Dns || !is_overload)
    }
}

/// A read that accepts old data.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    pub(crate) request: &'a ReadRequest,
    pub(crate) options: &'a ReadOptions,
    pub(crate) accepted: Accepted,
}

/// The copies of an agent, and its contact with the servers. Clones share them.
#[derive(Clone)]
pub struct Copies(Arc<Shared>);

/// The way from a cluster to its copies, which own that cluster.
pub(crate) struct WeakCopies(Weak<Shared>);

struct Shared {
    settings: Settings,
    cluster: Cluster,
    host: Box<dyn Host>,
    contact: Contact,
    /// The host is never called while this is locked.
    table: Mutex<Table>,
    machines: Mutex<Machines>,
    folder_problems: Mutex<Vec<FolderProblem>>,
    outage: Mutex<Option<Outage>>,
    /// Whether a current answer of the servers is still to be noted: after the start, and after an old one.
    awaits_answer: AtomicBool,
    /// Wakes the upkeep before its time.
    upkeep_due: Notify,
    /// Wakes the errands.
    errand_due: Notify,
}

/// Leaves out the tokens.
impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Copies")
    }
}

impl WeakCopies {
    pub(crate) fn upgrade(&self) -> Option<Copies> {
        self.0.upgrade().map(Copies)
    }
}

impl Copies {
    /// Reads the file, and blocks meanwhile. All handles of `cluster` use these copies for as long as they live.
    ///
    /// The caller drives [`Self::run`].
    pub fn open(settings: Settings, cluster: &Cluster, host: Box<dyn Host>) -> Self {
        let (table, former_members) = file::load(&settings);
        let shared = Arc::new(Shared {
            settings,
            cluster: cluster.clone(),
            host,
            contact: Contact::default(),
            table: Mutex::new(table),
            machines: Mutex::new(Machines::new(former_members)),
            folder_problems: Mutex::default(),
            outage: Mutex::default(),
            awaits_answer: AtomicBool::new(true),
            upkeep_due: Notify::new(),
            errand_due: Notify::new(),
        });
        cluster.subscriptions.copies.get_or_init(|| WeakCopies(Arc::downgrade(&shared)));
        Self(shared)
    }

    /// Returns what is copied.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Whether no server answers at present.
    pub fn are_servers_silent(&self) -> bool {
        self.0.contact.is_silent()
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.0.contact
    }

    /// Whether a read of this interface may get a copy. No lookup of DNS waits for silent servers, also if it has none.
    pub(crate) fn concern(
        &self,
        request: &ReadRequest,
        options: &ReadOptions,
        interface: Interface,
    ) -> bool {
        let settings = self.settings();
        if options.consistency == Consistency::Consistent {
            return false;
        }
        if interface == Interface::Dns {
            return true;
        }
        if settings.is_off {
            return false;
        }
        if !subject::is_of_catalog(request) {
            return self.folders_of(request, options).next().is_some();
        }
        if options.consistency == Consistency::Stale {
            !self.0.cluster.backend.reads_own_state(options)
        } else {
            settings.services
        }
    }

    /// Whether the agent follows this list after a read, so that its copy stays current.
    pub(crate) fn follow(&self, query: &ListQuery) -> bool {
        self.settings().services && query.key_prefix().is_none()
    }

    /// Returns the followed folders that have all keys of a read.
    fn folders_of<'a>(
        &'a self,
        request: &ReadRequest,
        options: &ReadOptions,
    ) -> impl Iterator<Item = &'a Text> + use<'a> {
        let prefixes = &self.settings().key_prefixes;
        let may_have_one = !prefixes.is_empty() && self.is_local(&options.datacenter);
        let path = if may_have_one { keys::cleaned_path(request) } else { None };
        prefixes
            .iter()
            .filter(move |prefix| path.as_ref().is_some_and(|path| path.starts_with(prefix)))
    }

    fn is_local(&self, datacenter: &Text) -> bool {
        datacenter.is_empty() || datacenter.eq_ignore_ascii_case(&self.settings().datacenter)
    }

    /// Returns the name of a datacenter in the table, which is empty for the agent's own.
    fn datacenter_key(&self, datacenter: &Text) -> Text {
        if self.is_local(datacenter) { Text::default() } else { datacenter.clone() }
    }
}

/// Whether the server of an answer may lack changes that others have.
pub(crate) fn lacks_leader(meta: &Meta) -> bool {
    !meta.known_leader || is_behind(meta)
}

/// Whether it has not heard from a leader for longer than an election takes.
pub(crate) fn is_behind(meta: &Meta) -> bool {
    meta.last_contact > BEHIND_AFTER
}

/// Returns the milliseconds since 1970. Only the wall clock tells an age across a restart.
fn unix_millis() -> u64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the age of data. That from the future ages too, so that a clock that was wrong can't keep it forever.
fn age(time: u64, now: u64) -> Duration {
    Duration::from_millis(time.abs_diff(now))
}
