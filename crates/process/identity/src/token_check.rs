//! Reads a server's own join token from time to time, and announces its [fault](authority::own_token).

use std::sync::Arc;
use std::time::Duration;

use authority::own_token::{self, Context, Fault, Reading};
use config::Settings;
use gossip::Gossip;
use server::{NotReady, Server};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{join_token, now_ms};

/// The time between two readings.
const INTERVAL: Duration = Duration::from_secs(3);

/// The check of one server's token.
pub(super) struct TokenCheck {
    settings: Arc<Settings>,
    lan: Gossip,
    server: Arc<Server>,
    reads: JoinSet<Reading>,
    next_read: Instant,
    /// The last reading; `None` before the first.
    reading: Option<Reading>,
    announced: Option<Fault>,
}

impl TokenCheck {
    pub(super) fn new(settings: Arc<Settings>, lan: Gossip, server: Arc<Server>) -> Self {
        Self {
            settings,
            lan,
            server,
            reads: JoinSet::new(),
            next_read: Instant::now(),
            reading: None,
            announced: None,
        }
    }

    /// Judges the last reading, and starts the next if it is due. Returns whether the last whole token was a lasting one.
    pub(super) fn tick(&mut self, was_lasting: bool) -> bool {
        if !self.settings.identity.has_join_token() {
            return false;
        }
        if let Some(Ok(reading)) = self.reads.try_join_next() {
            self.reading = Some(reading);
        }
        if self.reads.is_empty() && self.next_read <= Instant::now() {
            self.next_read = Instant::now() + INTERVAL;
            let settings = Arc::clone(&self.settings);
            self.reads.spawn(async move { join_token::current(&settings).await });
        }
        self.judge(was_lasting);
        match &self.reading {
            Some(Reading::Token(token)) => token.lasting.is_some(),
            Some(Reading::Missing | Reading::Unreadable(_)) | None => was_lasting,
        }
    }

    fn judge(&mut self, was_lasting: bool) {
        let Some(reading) = &self.reading else { return };
        // A state that is behind may lack the token's row, so the last verdict stands.
        if !matches!(self.server.readiness(), Ok(()) | Err(NotReady::NoVote)) {
            return;
        }
        let table = self.server.trust();
        let (Some(cluster), Some(authority)) = (table.cluster(), table.authority()) else { return };
        let context = Context { cluster, roots: &authority.roots, was_lasting, now_ms: now_ms() };
        let fault = own_token::judge(reading, &|name| table.get(name).cloned(), context);
        if fault == self.announced {
            return;
        }
        self.announced = fault;
        self.lan.pin_tag(own_token::TAG, fault.map(Fault::to_tag).as_deref());
        match (fault, reading) {
            (None, _) => tracing::info!("this server's join token is in order again"),
            (Some(Fault::Expires(_)), _) => {
                tracing::warn!("this server's join token expires soon; see 'consul status'");
            }
            (Some(_), Reading::Unreadable(cause)) => tracing::error!(
                "this server's join token is unreadable, so no machine with its settings could join: {cause}"
            ),
            (Some(fault), _) => tracing::error!(
                "this server's join token {fault}, so no machine with its settings could join"
            ),
        }
    }
}
