//! Finds the one command that undoes a sync, and tries it with a dry run.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use client::history::{
    Change, ChangeFilter, HistoryChanges, Kind, Outcome, Point, Position, Refusal, UndoRequest,
    UndoScope,
};
use client::{Client, KvCas};

use super::Count;
use crate::flags::Parsed;
use crate::history::explain;
use crate::http::{self, AgentFlags};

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

/// Finds the records of the transactions of a sync. Their undo takes back nothing that others have written.
pub(super) struct UndoSearch<'a> {
    client: &'a Client,
    parsed: &'a Parsed,
    /// The first write of a transaction that was applied, until it has been searched for.
    unlocated: Option<KvCas>,
    /// The indexes of the transactions that were found in history.
    indexes: Vec<u64>,
    /// Where the search for the next one begins, or why it has ended.
    after: Result<Position>,
}

impl<'a> UndoSearch<'a> {
    /// Notes where history ends before the first write.
    pub(super) async fn begin(client: &'a Client, parsed: &'a Parsed) -> Self {
        let request = HistoryChanges {
            after: Some(Position::Point(Point::Age(0))),
            omits_values: true,
            limit: 1,
            ..HistoryChanges::default()
        };
        let page = ask(client.history_changes(&request, &http::query_options(parsed))).await;
        let after = page.and_then(accepted).map(|page| Position::Cursor(page.cursor));
        Self { client, parsed, unlocated: None, indexes: Vec::new(), after }
    }

    /// Notes a transaction that was applied. It is looked up at once, since the agent may be gone later.
    pub(super) async fn note_transaction(&mut self, first: KvCas) {
        self.unlocated = Some(first);
        self.locate().await;
    }

    async fn locate(&mut self) {
        if let (Ok(after), Some(write)) = (&self.after, &self.unlocated) {
            let found = self.index_of(write, *after).await.and_then(|index| {
                index.with_context(|| {
                    format!("history has no record of {:?}; it may be excluded", write.key)
                })
            });
            self.indexes.extend(found.as_ref().ok());
            self.after = found.map(|index| Position::Point(Point::Index(index)));
        }
        self.unlocated = None;
    }

    /// Returns the index of a write, which the response to a deletion lacks. If it was applied, its condition has made it
    /// the key's next change.
    async fn index_of(&self, write: &KvCas, after: Position) -> Result<Option<u64>> {
        let name = Some(write.key.as_str().into());
        let request = HistoryChanges {
            filter: ChangeFilter { kinds: vec![Kind::Kv], name, ..ChangeFilter::default() },
            after: Some(after),
            ..HistoryChanges::default()
        };
        let options = http::query_options(self.parsed);
        let page = accepted(ask(self.client.history_changes(&request, &options)).await?)?;
        let next = page.changes.iter().find(|it| it.index > write.index);
        let value = write.value.as_ref().map(|it| base64_simd::STANDARD.encode_to_string(it));
        let has_value = |change: &&Change| {
            change.after.as_ref().map(|it| it["Value"].as_str().unwrap_or_default())
                == value.as_deref()
        };
        Ok(next.filter(has_value).map(|it| it.index))
    }

    /// Returns the command for those of the planned changes that were written. `last_sent` is the last transaction.
    pub(super) async fn finish(mut self, last_sent: &[KvCas], count: Count) -> Undo {
        // A signal may have cancelled the last attempt.
        self.locate().await;
        let (mut written, mut warnings) = (count.done, Vec::new());
        if let (Ok(after), 1..) = (&self.after, count.unknown) {
            if let Ok(Some(index)) = self.index_of(&last_sent[0], *after).await {
                self.indexes.push(index);
                written += count.unknown;
            } else {
                warnings.push(format!(
                    "the undo leaves the {} changes that got no answer, if they are written",
                    count.unknown
                ));
            }
        }
        let without_command = |reason: &anyhow::Error| Undo {
            command: None,
            warning: Some(format!("no command undoes this sync: {reason:#}")),
        };
        match (&self.after, self.indexes.len()) {
            (Err(reason), 0) if written > 0 => return without_command(reason),
            (_, 0) => return Undo::default(),
            (Err(reason), found) => warnings
                .push(format!("the undo covers only the first {found} transactions: {reason:#}")),
            (Ok(_), _) => {}
        }
        match self.dry_run().await {
            Ok(Ok(keys)) if keys == written as u64 => {}
            Ok(Ok(keys)) => warnings.push(format!(
                "the undo would change {keys} keys, and the sync has changed {written}; try it with -dry-run"
            )),
            Ok(Err(Refusal::Changed(..))) => warnings.push(
                "others have changed some of the keys since; the undo names them and stops, or leaves them with -skip-changed".into(),
            ),
            Ok(Err(refusal)) => return without_command(&explained(&refusal)),
            Err(error) => warnings.push(format!("a dry run of the undo has failed: {error:#}")),
        }
        let indexes = Vec::from_iter(self.indexes.iter().map(u64::to_string)).join(" ");
        let command = format!("consul history undo {}{indexes}", connection_flags(self.parsed));
        Undo {
            command: Some(command),
            warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
        }
    }

    /// Returns the number of keys that the undo would change.
    async fn dry_run(&self) -> Result<Outcome<u64>> {
        let (options, mut keys) = (http::write_options(self.parsed), 0);
        for index in &self.indexes {
            let request =
                UndoRequest { dry_run: true, ..UndoRequest::new(UndoScope::Record(*index)) };
            match ask(self.client.history_undo(&request, &options)).await? {
                Ok(undone) => keys += undone.created + undone.changed + undone.deleted,
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        Ok(Ok(keys))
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
    Vec::from_iter(given.map(|(name, value)| format!("-{name}={} ", wire::shell::quote(value))))
        .concat()
}
