//! A client for the HTTP API of Consul: keys, catalog, health, sessions, locks, events, watches, snapshots.
//!
//! This is the one crate of the project that other programs may depend on: what it exports keeps compiling.
//! It depends on no server crate, uses only what the protocol offers to every program, and runs on Tokio.
//!
//! Start with [`Client`], which a [`Config`] points at an agent. Its methods begin with their subject, as in
//! [`Client::kv_get`] and [`Client::health_service`].
//!
//! ```no_run
//! # async fn example() -> Result<(), client::Error> {
//! use client::{Client, Config, QueryOptions};
//!
//! let client = Client::new(Config::default())?;
//! let response = client.kv_get("config/db", &QueryOptions::default()).await?;
//! if let Some(pair) = response.value {
//!     println!("{} bytes, changed at {}", pair.value.len(), pair.modify_index);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | for | see |
//! | --- | --- |
//! | datacenter, token and consistency of one call | [`QueryOptions`], [`WriteOptions`] |
//! | one blocking query | [`Wait`], with the index of the last [`Answer`] |
//! | following changes | [`Watch`], and the example `watch_service`; [`JsonWatch`] for whole responses |
//! | metadata, weights and the other fields of a current Consul | [`InstanceDetails`], [`ServiceRegistration`] |
//! | results that ACLs hide | [`AclNotices`] |
//! | who changed what, earlier versions, undo | [`history`] |
//! | the JSON of each endpoint that HashiCorp's Consul doesn't have | [`bodies`] |
//! | electing a leader | [`Lock`], [`Semaphore`], and the example `hold_lock` |
//! | tokens that expire or are replaced | [`TokenSource`] |
//! | failures | [`Error`]; [`LockError`] and [`Loss`] for locks; [`Failure`] for watches |
//! | tests without an agent | [`Client::with_transport`] and [`Transport`] |

// The calls of each subject are in the file of that name. A new call is a method there that sends an `ApiRequest`.
mod acl;
mod acl_notice;
mod acl_replication;
mod address;
mod agent;
mod agent_takeover;
mod authority;
mod autopilot;
mod backup;
mod base64;
mod capacity;
mod catalog;
mod catalog_filter;
mod clock;
mod comparison;
mod coordinate;
mod details;
mod doctor;
mod document;
mod error;
mod event;
mod health;
pub mod history;
mod kv;
mod lanes;
mod lock;
mod operator;
mod options;
mod path;
mod recovery;
mod registration;
mod request;
mod retry;
mod semaphore;
mod service_health;
mod session;
mod session_lock;
mod snapshot;
mod takeover;
mod tls;
mod token_source;
mod top;
mod transport;
mod trial;
mod upgrade;
mod usage;
mod watch;
mod webhook;

pub use acl::{AclKind, AclObject};
pub use acl_notice::{AclNotice, AclNotices};
pub use acl_replication::AclReplication;
pub use address::Address;
pub use agent::{AgentService, LogStream, Maintenance, Member};
pub use agent_takeover::TakeoverRelease;
pub use autopilot::{AutopilotConfiguration, AutopilotState};
pub use backup::Rehearsal;
pub use bodies;
pub use bodies::backup::{
    BackupContents, BackupDestination, BackupFailure, BackupReread, BackupSettings, BackupStatus,
    BackupSynced, BackupTest, LastRehearsal,
};
pub use bodies::capacity::{
    Capacity, CapacityLimit, CapacityWriter, KvUsage, KvUsageRest, KvUsageRow, ServerRoom,
};
pub use bodies::comparison::{ComparedServer, StateComparison};
pub use bodies::health::{CheckName, FailingCheck, ServiceHealth, StatusSince, UnattendedChecks};
pub use bodies::lanes::{LaneUsage, Limits, SourceUsage};
pub use bodies::snapshot::{DeletedToken, RestoreReport, RestoreReview, Skipped};
pub use bodies::takeover::{TakeoverDirectories, TakeoverStatus};
pub use bodies::top::{Top, TopEndpoint, TopLoad, TopMachine, TopServer, TopToken};
pub use bodies::upgrade::{UpgradeClients, UpgradeServer, UpgradeStatus};
pub use catalog::{CatalogNode, CatalogServices};
pub use catalog_filter::{CatalogFilter, NodeDetails};
pub use coordinate::{Coordinate, CoordinateEntry, DatacenterCoordinates};
pub use details::{
    CheckDetails, InstanceDetails, Locality, ServiceAddress, ServiceDetails, ServicePort, Weights,
};
pub use error::{ConnectionFault, Error};
pub use event::{NewEvent, UserEvent};
pub use health::{HealthCheck, HealthService, ServiceEntry};
pub use kv::{DeleteCondition, KvCas, KvPair, KvPut, PutCondition};
pub use lock::{Cleanup, HeldLock, LOCK_FLAGS, Lock, LockOptions};
pub use model::backup::{Change as BackupChange, Rules as BackupRules};
pub use model::takeover::Phase as TakeoverPhase;
pub use model::{Lane, PartError, PartParams, RestoreMode, RestorePart, Section};
pub use operator::{KeyChange, Keyring, RaftConfiguration, RaftServer};
pub use options::{Answer, Consistency, Meta, QueryOptions, Wait, WriteOptions};
pub use registration::{CheckStatus, NewService, NewTtlCheck, ServiceRegistration};
pub use request::{Client, Config, Credentials};
pub use reqwest::Method;
pub use semaphore::{HeldSlot, SEMAPHORE_FLAGS, Semaphore, SemaphoreOptions};
pub use session::{NewSession, Session, SessionBehavior, SessionEnd, SessionEntry};
pub use session_lock::{LockError, Loss};
pub use snapshot::{RestoreOptions, SnapshotDownload};
pub use tls::Tls;
pub use token_source::{Denial, TokenSource};
pub use transport::{Body, Pieces, Request, Response, Transport};
pub use usage::Usage;
pub use watch::{Change, Failure, JsonChange, JsonWatch, Plan, PlanError, Source, Watch, Watched};
pub use webhook::{Webhook, WebhookConfig, WebhookResponse};

/// Compiles the program on the manual's page.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/rust-client.md")]
struct ManualPage;

/// Deserializes `null` as the default value: Consul 0.7.1 writes empty lists and maps as `null`.
fn null_is_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: serde::Deserialize<'de> + Default,
{
    Ok(<Option<T> as serde::Deserialize>::deserialize(deserializer)?.unwrap_or_default())
}
