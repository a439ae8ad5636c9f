//! Reads the join token of the settings, whose file may appear or change at any time.

use std::fs::File;
use std::io::{self, Read as _};
use std::time::Duration;

use authority::join_token::{Invitation, LENGTH_MAX};
use authority::own_token::Reading;
use config::Settings;
use tokio::sync::Semaphore;

/// How long a running agent waits for the file.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits the threads that a mount which hangs can hold.
static THREADS: Semaphore = Semaphore::const_new(4);

/// Returns the text of the join token as it is now.
pub fn read(settings: &Settings) -> io::Result<String> {
    match &settings.identity.join_token_file {
        Some(path) => wire::text::read(File::open(path)?.take(4 * LENGTH_MAX as u64)),
        None => Ok(settings.identity.join_token.0.to_string()),
    }
}

/// Returns the join token as it is now, if it is readable and lasting.
pub fn lasting(settings: &Settings) -> Option<Invitation> {
    match parse(settings) {
        Reading::Token(token) if token.lasting.is_some() => Some(*token),
        Reading::Token(_) | Reading::Missing | Reading::Unreadable(_) => None,
    }
}

/// Reads the join token off the event loop, within a time limit.
pub(crate) async fn current(settings: &Settings) -> Reading {
    if settings.identity.join_token_file.is_none() {
        return parse(settings);
    }
    let settings = Box::new(settings.clone());
    let read = async {
        let permit = THREADS.acquire().await;
        let parsed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            parse(&settings)
        });
        parsed.await
    };
    match tokio::time::timeout(READ_TIMEOUT, read).await {
        Ok(Ok(reading)) => reading,
        Ok(Err(error)) => Reading::Unreadable(error.to_string()),
        Err(_) => Reading::Unreadable(format!("its file was not read within {READ_TIMEOUT:?}")),
    }
}

fn parse(settings: &Settings) -> Reading {
    match read(settings) {
        Ok(text) if text.trim().is_empty() => Reading::Missing,
        Ok(text) => match text.parse::<Invitation>() {
            Ok(token) => Reading::Token(Box::new(token)),
            Err(error) => Reading::Unreadable(error.to_string()),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Reading::Missing,
        Err(error) => Reading::Unreadable(error.to_string()),
    }
}
