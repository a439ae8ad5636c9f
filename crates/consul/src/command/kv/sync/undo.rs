//! Finds the one command that undoes a sync, and tries it with a dry run.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use client::history::{
    ChangeFilter, Cursor, HistoryChanges, Kind, Outcome, Point, Position, Refusal, UndoRequest,
    UndoScope,
};
use client::{Client, KvCas};

use super::Count;
use crate::command::history::explain;
use crate::command::http::{self, AgentFlags};
use crate::flags::Parsed;

/// How long one request to history may take. An interrupted sync waits for them before it ends.
const REQUEST_MAX: Duration = Duration::from_secs(15);

/// How to take back a sync.
#[derive(Debug, Default)]
pub(super) struct Undo {
    /// The command line; `None` if nothing was written, or history can't undo it.
    pub(super) command: Option<String>,
    /// Why there is no command, or what else it does.
    pub(super) warning: Option<String>,
}

/// Follows the transactions of a sync.
pub(super) struct UndoSearch<'a> {
    client: &'a Client,
    parsed: &'a Parsed,
    prefix: &'a str,
    transactions: usize,
    start: Result<Start>,
}

/// What is known about the place of the first transaction in history.
#[derive(Clone, Copy)]
enum Start {
    After(Cursor),
    At(u64),
}

impl<'a> UndoSearch<'a> {
    /// Notes where history ends before the first write.
    pub(super) async fn begin(client: &'a Client, parsed: &'a Parsed, prefix: &'a str) -> Self {
        let request = HistoryChanges {
            after: Some(Position::Point(Point::Age(0))),
            omits_values: true,
            limit: 1,
            ..HistoryChanges::default()
        };
        let page = ask(client.history_changes(&request, &http::query_options(parsed))).await;
        let start = page.and_then(accepted).map(|page| Start::After(page.cursor));
        Self { client, parsed, prefix, transactions: 0, start }
    }

    /// Counts a transaction that was applied. The first is looked up at once, since the agent may be gone later.
    pub(super) async fn note_transaction(&mut self, write: &KvCas) {
        self.transactions += 1;
        self.locate(write).await;
    }

    async fn locate(&mut self, write: &KvCas) {
        if let Ok(Start::After(cursor)) = self.start {
            self.start = self.index_of(write, cursor).await.map(Start::At);
        }
    }

    /// Returns the index of a write, which the response to a deletion lacks. Its condition makes it the key's next change.
    async fn index_of(&self, write: &KvCas, after: Cursor) -> Result<u64> {
        let name = Some(write.key.as_str().into());
        let request = HistoryChanges {
            filter: ChangeFilter { kinds: vec![Kind::Kv], name, ..ChangeFilter::default() },
            after: Some(Position::Cursor(after)),
            omits_values: true,
            ..HistoryChanges::default()
        };
        let options = http::query_options(self.parsed);
        let page = accepted(ask(self.client.history_changes(&request, &options)).await?)?;
        let index = page.changes.iter().map(|it| it.index).find(|index| *index > write.index);
        index.with_context(|| {
            format!("history has no record of {:?}; it may be excluded", write.key)
        })
    }

    /// Returns the command for the changes that were written, beginning with `first`.
    pub(super) async fn finish(mut self, first: &KvCas, count: Count) -> Undo {
        if count.done == 0 {
            return Undo::default();
        }
        // A signal may have cancelled the first attempt.
        self.locate(first).await;
        let without_command = |reason: &anyhow::Error| Undo {
            command: None,
            warning: Some(format!("no command undoes this sync: {reason:#}")),
        };
        let index = match &self.start {
            Ok(Start::At(index)) => *index,
            Ok(Start::After(_)) => unreachable!("`locate` replaces the cursor"),
            Err(reason) => return without_command(reason),
        };
        // An undo takes back one transaction. Several need a revert, which returns the whole prefix.
        let (scope, name, arguments) = if self.transactions == 1 && count.unknown == 0 {
            (UndoScope::Record(index), "history undo", index.to_string())
        } else {
            let at = index - 1;
            let (key, point) = (self.prefix.into(), Point::Index(at));
            let dashes = if self.prefix.starts_with('-') { "-- " } else { "" };
            let arguments = format!("-at={at} -recurse {dashes}{}", shell_word(self.prefix));
            (
                UndoScope::Keys { key, recurse: true, at: point, merge: false },
                "kv revert",
                arguments,
            )
        };
        let request = UndoRequest { dry_run: true, ..UndoRequest::new(scope) };
        let tried =
            ask(self.client.history_undo(&request, &http::write_options(self.parsed))).await;
        let warning = match tried {
            Ok(Ok(undone)) => {
                let (keys, done) = (undone.created + undone.changed + undone.deleted, count.done);
                let is_exact = (done as u64..=(done + count.unknown) as u64).contains(&keys);
                (!is_exact).then(|| {
                    format!("the undo would change {keys} keys, and the sync has changed {done}; try it with -dry-run")
                })
            }
            Ok(Err(Refusal::Changed(..))) => {
                Some("others have changed some of the keys since".into())
            }
            Ok(Err(refusal)) => return without_command(&explained(&refusal)),
            Err(error) => Some(format!("a dry run of the undo has failed: {error:#}")),
        };
        let command = format!("consul {name} {}{arguments}", connection_flags(self.parsed));
        Undo { command: Some(command), warning }
    }
}

async fn ask<T>(
    request: impl Future<Output = Result<Outcome<T>, client::Error>>,
) -> Result<Outcome<T>> {
    Ok(tokio::time::timeout(REQUEST_MAX, request).await.context("history doesn't respond")??)
}

fn accepted<T>(outcome: Outcome<T>) -> Result<T> {
    outcome.map_err(|refusal| explained(&refusal))
}

fn explained(refusal: &Refusal) -> anyhow::Error {
    anyhow!(explain::refusal_text(refusal))
}

/// Returns the flags that lead the undo to the same cluster, each followed by a blank. `-token` is a secret, and is left out.
fn connection_flags(parsed: &Parsed) -> String {
    let flags = AgentFlags::read(parsed);
    let skips = if flags.tls_skip_verify { "true" } else { "" };
    let given = [
        ("http-addr", flags.http_addr.unwrap_or_default()),
        ("datacenter", http::datacenter(parsed)),
        ("token-file", flags.token_file),
        ("ca-file", flags.ca_file),
        ("ca-path", flags.ca_path),
        ("client-cert", flags.client_cert),
        ("client-key", flags.client_key),
        ("tls-server-name", flags.tls_server_name),
        ("tls-skip-verify", skips.to_owned()),
    ];
    let given = given.iter().filter(|(_, value)| !value.is_empty());
    Vec::from_iter(given.map(|(name, value)| format!("-{name}={} ", shell_word(value)))).concat()
}

/// Quotes a text unless a POSIX shell takes it as one word.
fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
