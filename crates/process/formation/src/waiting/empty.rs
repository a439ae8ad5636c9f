//! What the crate `bootstrap` needs of an empty server.

use std::io;
use std::path::Path;
use std::sync::Arc;

use authority::join_token::Invitation;
use backup::Fingerprint;
use backup::history::Latest;
use backup::stores::Store;
use bootstrap::{Machine, Policy, Promise, Question, Report, Surroundings, Survey};
use config::Settings;
use data_encoding::HEXLOWER;
use futures::future::{BoxFuture, LocalBoxFuture};
use identity::now_ms;
use locks::Mutex;
use uuid::Uuid;

use crate::commanded::configured_stores;
use crate::meeting::{self, Meetings};
use crate::promise_file::PromiseFile;

pub(super) struct EmptyMachine {
    report: Report,
    file: PromiseFile,
}

impl EmptyMachine {
    pub(super) fn new(settings: &Settings, file: PromiseFile) -> Self {
        Self { report: meeting::blank_report(settings), file }
    }
}

impl Machine for EmptyMachine {
    fn describe(&self) -> Report {
        self.report.clone()
    }

    fn save_promise(&self, promise: Option<Promise>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.file.save_on_thread(promise))
    }
}

pub(super) struct EmptySurroundings {
    settings: Arc<Settings>,
    meetings: Arc<Meetings>,
    /// The last token that the settings have had.
    token: Mutex<Invitation>,
}

impl EmptySurroundings {
    pub(super) fn new(settings: Arc<Settings>, meetings: Arc<Meetings>, token: Invitation) -> Self {
        Self { settings, meetings, token: Mutex::new(token) }
    }

    pub(super) fn token(&self) -> Invitation {
        self.token.lock().clone()
    }

    /// Takes a token that has replaced the one in the file.
    pub(super) async fn read_token(&self) {
        if let Some(token) = self.meetings.token().await {
            *self.token.lock() = token;
        }
    }

    /// Returns the addresses of the servers that have called.
    pub(super) fn callers(&self) -> Vec<String> {
        self.meetings.recent_callers().iter().map(ToString::to_string).collect()
    }
}

impl Surroundings for EmptySurroundings {
    fn policy(&self) -> Policy {
        let may_found = self.token().lasting.is_some_and(|lasting| {
            lasting.founding.is_some() && now_ms() < lasting.founds_until_ms
        });
        let recovery_after = self.settings.recovery.as_ref().map(|recovery| recovery.after);
        Policy { recovery_after, may_found }
    }

    fn cluster(&self) -> Option<Fingerprint> {
        let lasting = self.token().lasting?;
        Some(Fingerprint::new(&HEXLOWER.encode(&lasting.first_root), &lasting.datacenter))
    }

    fn stores(&self) -> Vec<String> {
        configured_stores(&self.settings)
    }

    fn open_store(&self, url: &str) -> Result<Store, String> {
        // A founding would create the whole path, on the disk below a mount that is missing.
        let path = Path::new(url);
        let has_no_parent = || path.parent().is_some_and(|parent| !parent.is_dir());
        if self.policy().may_found && path.is_absolute() && has_no_parent() {
            return Err("the directory above it is missing; is it mounted?".to_owned());
        }
        server_backup::open_store(&self.settings, url)
    }

    fn ask(&self, question: Question) -> LocalBoxFuture<'_, Survey> {
        Box::pin(async move { self.meetings.ask_all(&question).await })
    }

    fn has_all<'a>(&'a self, _: &'a Latest, _: u64) -> LocalBoxFuture<'a, Result<bool, String>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn new_id(&self) -> Uuid {
        Uuid::from_bytes(rand::random())
    }
}
