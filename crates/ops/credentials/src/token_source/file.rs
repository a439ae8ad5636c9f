//! A token in a file that another program replaces.

use std::fmt;
use std::time::Duration;

use client::{Denial, Error, TokenSource};
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use locks::Mutex;
use tokio::time::Instant;

use crate::token_file;

/// How long a token is used without a look at its file, unless it is denied.
const READ_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct FileSource {
    path: String,
    state: Mutex<State>,
}

struct State {
    /// What the file had when it was last readable.
    token: String,
    /// Whether the servers have said that they don't know `token`.
    is_unknown: bool,
    /// The token before it. It stands in while the new one is mistyped, or has not reached all servers.
    previous: Option<String>,
    read_at: Instant,
    /// Whether the last attempt to read the file has failed.
    is_unreadable: bool,
}

impl fmt::Debug for FileSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSource").field("path", &self.path).finish_non_exhaustive()
    }
}

impl FileSource {
    /// Creates the source of a file from which `token` was just read.
    pub(super) fn new(path: String, token: String) -> Self {
        let state = State {
            token,
            is_unknown: false,
            previous: None,
            read_at: Instant::now(),
            is_unreadable: false,
        };
        Self { path, state: Mutex::new(state) }
    }

    /// Reads the file. After an error the last token stays, since a writer may have emptied the file for a moment.
    fn read(&self) -> Result<(), Error> {
        if !token_file::can_be_read_again(&self.path) {
            return Ok(());
        }
        let read = token_file::first([(self.path.as_str(), "")]);
        let mut state = self.state.lock();
        state.read_at = Instant::now();
        let was_unreadable = std::mem::replace(&mut state.is_unreadable, read.is_err());
        let is_new = read.as_ref().is_ok_and(|token| *token != state.token);
        if let (Ok(token), true) = (&read, is_new) {
            let replaced = std::mem::replace(&mut state.token, token.clone());
            if !std::mem::take(&mut state.is_unknown) || state.previous.is_none() {
                state.previous = Some(replaced);
            }
        }
        drop(state);
        match &read {
            Ok(_) if is_new => tracing::info!("Using the new token in {}", self.path),
            Err(error) if !was_unreadable => tracing::warn!("Keeping the last token: {error}"),
            _ => {}
        }
        read.map(drop)
    }

    fn replace(&self, denied: &str, denial: Denial) -> Result<Option<String>, Error> {
        let read = self.read();
        let mut state = self.state.lock();
        if state.token != denied {
            return Ok(Some(state.token.clone()));
        }
        if denial == Denial::MissingPermission {
            return Ok(None);
        }
        let was_unknown = std::mem::replace(&mut state.is_unknown, true);
        let previous = state.previous.clone();
        drop(state);
        if !was_unknown {
            tracing::warn!("The servers don't know the token in {}", self.path);
        }
        read.map(|()| previous)
    }
}

impl TokenSource for FileSource {
    fn token(&self) -> BoxFuture<'_, Result<String, Error>> {
        let is_due = self.state.lock().read_at.elapsed() >= READ_INTERVAL;
        if is_due {
            // It is logged, and matters only once the last token is denied.
            let _ = self.read();
        }
        let token = self.state.lock().token.clone();
        ready(Ok(token)).boxed()
    }

    fn replacement<'a>(
        &'a self,
        denied: &'a str,
        denial: Denial,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        ready(self.replace(denied, denial)).boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        ready(Ok(())).boxed()
    }
}
