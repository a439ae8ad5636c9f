//! `consul history follow`: the audit trail.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use client::history::{
    Changes, Cursor, HistoryChanges, Missing, Outcome, Point, Position, Refusal,
};
use client::{Client, QueryOptions, Wait};
use model::history::MissingReason;
use platform::file::Readers;
use tokio::time::{sleep, timeout};

use super::filter::{self, Filter};
use super::row::Restore;
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::history::{explain, point};
use crate::http;
use crate::http::long_running::{self, TokenWait};
use crate::outcome::{Failure, OK, Status};

/// The exit status if changes are missing.
const MISSED: Status = Status(3);

/// How long a request blocks. A connection that is silent for twice as long is given up.
const WAIT: Duration = Duration::from_secs(60);

/// The pause after a failed request, which doubles up to the second value.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));

/// More bytes than any cursor has.
const CURSOR_BYTES_MAX: u64 = 256;

flags! {
    /// Flags of `history follow`.
    struct FollowFlags {
        /// File that keeps the position, so that the next run continues there.
        cursor_file: Option<String> as "file",
        /// Leave out the objects' contents: Before and After are null.
        no_values: bool,
        /// Begin after this point, unless the cursor file has a position: an index, a time with its zone, or an age such as
        /// 10m.
        since: Option<String> as "point",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "history follow",
    arguments: &[],
    summary: "Print each change as a line of JSON, as it happens",
    about: "Print an audit trail: a line of JSON for each change, from now on or from the position in the cursor file. \
            The command continues after elections and restarts of the agent. After its own restart it may repeat lines, \
            but never skips one: if the servers lack changes that it hasn't printed, it ends with status 3.",
    example: "consul history follow -kind=kv -prefix=app/\n\
              consul history follow -no-values -cursor-file=audit.cursor >> audit.jsonl",
    flags: &[
        FollowFlags::TABLE,
        filter::FILTER,
        crate::output::ONLY_JSON,
        http::AGENT,
        long_running::LOGIN,
        http::DATACENTER,
        http::STALE,
    ],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let client = long_running::client(parsed, console)?;
    let mut follower = Follower::new(&client, parsed)?;
    let ended = long_running::block_on(&client, console, async |console| {
        let following = follower.follow(console);
        // A signal ends the process at once, unless there is a token to delete.
        if long_running::logs_in(parsed) {
            Ok(http::until_signal(following).await?.flatten())
        } else {
            following.await
        }
    });
    match ended? {
        None => Ok(OK),
        Some(Refusal::Missing(missing)) => {
            Err(Failure::new(follower.explain(&missing)).with_status(MISSED))
        }
        Some(refusal) => Err(explain::refusal(&refusal).into()),
    }
}

struct Follower<'a> {
    client: &'a Client,
    options: QueryOptions,
    filter: Filter,
    /// The next request.
    request: HistoryChanges,
    cursor_file: Option<PathBuf>,
}

impl<'a> Follower<'a> {
    fn new(client: &'a Client, parsed: &Parsed) -> Result<Self> {
        let FollowFlags { cursor_file, no_values, since } = FollowFlags::read(parsed);
        let filter = Filter::read(parsed)?;
        let since = since.map(|text| point("since", &text)).transpose()?;
        let cursor_file = cursor_file.map(PathBuf::from);
        let saved = cursor_file.as_deref().map(load).transpose()?.flatten();
        let request = HistoryChanges {
            filter: filter.conditions.clone(),
            after: saved.map(Position::Cursor).or(since.map(Position::Point)),
            omits_values: no_values,
            limit: HistoryChanges::LIMIT_MAX,
            ..HistoryChanges::default()
        };
        Ok(Self { client, options: http::query_options(parsed), filter, request, cursor_file })
    }

    /// Prints changes until the servers refuse, or until the reader of the output is gone.
    async fn follow(&mut self, console: &mut Console<'_>) -> Result<Option<Refusal>> {
        let mut outcome = self.first_page().await?;
        let mut saved = None;
        self.options.wait = Some(Wait { index: 0, time: WAIT });
        loop {
            let page = match outcome {
                Ok(page) => page,
                Err(refusal) => return Ok(Some(refusal)),
            };
            crate::outcome::hints::about_acls(console);
            let lines = self.lines(&page)?;
            for restore in &page.restores {
                let is_line = page.changes.contains(restore) && self.filter.keeps(restore)?;
                if !is_line {
                    console.eprintln(Restore::Recorded(Box::new(restore.clone())).warning());
                }
            }
            match console.write(&lines).and_then(|()| console.stdout.flush()) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(None),
                Err(error) => bail!("Error writing to standard output: {error}"),
                Ok(()) => {}
            }
            if saved.replace(page.cursor) != Some(page.cursor) {
                self.save(page.cursor)?;
            } else {
                // An agent that is stopping responds at once.
                sleep(RETRY.0).await;
            }
            self.request.after = Some(Position::Cursor(page.cursor));
            outcome = self.next_page(console).await?;
        }
    }

    /// Sends a request that doesn't wait and isn't repeated, so that a wrong address or token ends the command.
    async fn first_page(&mut self) -> Result<Outcome<Changes>> {
        let begins_now = self.request.after.is_none();
        self.request.after.get_or_insert(Position::Point(Point::Age(0)));
        let outcome = self.read_once().await?;
        // The server's clock may be behind the times of the records.
        self.request.after = Some(match &outcome {
            Err(Refusal::Missing(missing)) if begins_now => Position::Cursor(missing.cursor),
            Err(Refusal::AmbiguousTime(one, other)) if begins_now => {
                Position::Point(Point::Index(*one.max(other)))
            }
            _ => return Ok(outcome),
        });
        self.read_once().await
    }

    async fn read_once(&self) -> Result<Outcome<Changes>> {
        let result = self.client.history_changes(&self.request, &self.options).await;
        result.map_err(|error| explain::failure(error, filter::NEEDS))
    }

    /// Waits for the next changes, for as long as failures may pass.
    async fn next_page(&self, console: &mut Console<'_>) -> Result<Outcome<Changes>> {
        let (mut pause, mut reported) = (RETRY.0, None);
        let mut token_wait = TokenWait::default();
        loop {
            let read = self.client.history_changes(&self.request, &self.options);
            let cause = match timeout(WAIT * 2, read).await {
                Ok(Ok(outcome)) => {
                    if reported.is_some() {
                        console.eprintln("The agent responds again.");
                    }
                    return Ok(outcome);
                }
                Ok(Err(error)) if may_pass(&error) || token_wait.continues(self.client, &error) => {
                    error.to_string()
                }
                Ok(Err(error)) => return Err(explain::failure(error, filter::NEEDS)),
                Err(_) => "the agent doesn't respond".to_owned(),
            };
            if reported.as_ref() != Some(&cause) {
                console.eprintln(format_args!("Warning: {cause}; retrying"));
                reported = Some(cause);
            }
            sleep(pause).await;
            pause = RETRY.1.min(pause * 2);
        }
    }

    fn lines(&self, page: &Changes) -> Result<Vec<u8>> {
        let mut lines = Vec::new();
        for change in &page.changes {
            if self.filter.keeps(change)? {
                serde_json::to_writer(&mut lines, change)?;
                lines.push(b'\n');
            }
        }
        Ok(lines)
    }

    fn save(&self, cursor: Cursor) -> Result<()> {
        let Some(path) = &self.cursor_file else { return Ok(()) };
        // The lines must be on the disk before the position behind them is. A pipe or a terminal can't be synced.
        let _ = io::stdout().as_fd().try_clone_to_owned().and_then(|it| File::from(it).sync_data());
        platform::file::replace(path, format!("{cursor}\n").as_bytes(), Readers::ByUmask).map_err(
            |error| anyhow!("Error writing {}: {}", path.display(), gocompat::reason(&error)),
        )
    }

    fn explain(&self, missing: &Missing) -> String {
        let Missing { cursor, .. } = missing;
        let next = match &self.cursor_file {
            Some(path) => format!("write {cursor} to {} and start again", path.display()),
            None => format!("start again with -since={}", cursor.record.index),
        };
        let cause = match missing.reason {
            MissingReason::Timeline => {
                "A restore or 'consul history enable' has begun another timeline.".to_owned()
            }
            _ => explain::missing(missing),
        };
        format!(
            "Error! The trail is incomplete. {cause}\nTo accept that and continue with new changes, {next}."
        )
    }
}

/// Returns the position in a cursor file; `None` if the file is missing or empty.
fn load(path: &Path) -> Result<Option<Cursor>> {
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(CURSOR_BYTES_MAX).read_to_string(&mut text)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            Err(anyhow!("Error reading {}: {}", path.display(), gocompat::reason(&error)))
        }
        Ok(0) => Ok(None),
        Ok(_) => text.trim().parse().map(Some).map_err(|_| {
            anyhow!("Error reading {}: it has no cursor of 'consul history follow'", path.display())
        }),
    }
}

/// Returns whether a request may succeed after a restart or an election.
fn may_pass(error: &client::Error) -> bool {
    matches!(
        error,
        client::Error::Request { .. }
            | client::Error::Body(_)
            | client::Error::Unexpected { code: 408 | 429 | 500.., .. }
    )
}
