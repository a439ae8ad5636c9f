//! Writes the keys of an import in their order: each transaction is sent after the one before it is applied.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use client::{Client, KvPut, PutCondition, WriteOptions};

use crate::command::kv::batch::{self, Window, is_canonical};
use crate::command::kv::spool::{Entries, Entry};
use crate::console::Console;
use crate::flags::Parsed;
use crate::output::progress::ProgressMeter;
use crate::{http, output};

/// Under a small budget, one transaction is paid for over minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Writes all keys, up to the first that fails or up to a signal. Unless the result is JSON, it prints each once it is written.
pub(super) async fn write_all(
    entries: &Entries,
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let mut writer = Writer {
        client: client.clone().with_retry_timeout(RETRY_TIMEOUT),
        options: http::write_options(parsed),
        window: Window::default(),
        written: 0,
        unconfirmed: 0,
        total: entries.len(),
        prints_keys: !output::json_is_chosen(parsed),
        progress: ProgressMeter::of_keys("Importing", entries.len(), console),
    };
    let to_put = |Entry { key, value, flags, .. }: Entry| KvPut {
        key,
        value,
        flags,
        condition: PutCondition::Always,
    };
    let mut puts = entries.iter().map(|entry| entry.map(to_put)).peekable();
    let writing = Box::pin(async {
        while writer.written < writer.total {
            let count = writer.window.count();
            let next = batch::next(&mut puts, count, |put| put.key.len() + put.value.len())?;
            writer.write(&next, console).await?;
        }
        anyhow::Ok(())
    });
    let ended = http::interruptible(async { Ok(writing.await) }).await;
    ended.map_err(|signal| writer.interrupted(&signal))?
}

struct Writer {
    client: Client,
    options: WriteOptions,
    window: Window,
    /// The number of keys that the servers have confirmed.
    written: usize,
    /// While it waits for a response, the number of further keys that may be written.
    unconfirmed: usize,
    total: usize,
    prints_keys: bool,
    progress: ProgressMeter,
}

impl Writer {
    /// Writes keys in one transaction. If that fails, it tries smaller ones, and then single keys to find the one at fault.
    async fn write(&mut self, mut rest: &[KvPut], console: &mut Console<'_>) -> Result<()> {
        while rest.len() > 1 {
            let (puts, after) = rest.split_at(rest.len().min(self.window.count()));
            let started = Instant::now();
            self.unconfirmed = puts.len();
            let outcome = self.client.kv_put_all(puts, &self.options).await;
            match outcome {
                Ok(true) => {
                    self.window.note_success(started.elapsed());
                    self.note_written(puts, console);
                }
                Err(full) if full.is_full() => return Err(self.stopped(full.into(), &puts[0], 0)),
                failed => {
                    self.window.note_failure(puts.len());
                    let is_unknown = failed.is_err_and(|error| !error.is_refusal());
                    if !is_unknown && puts.len() > self.window.count() {
                        continue;
                    }
                    self.write_singly(puts, is_unknown, console).await?;
                }
            }
            rest = after;
        }
        self.write_singly(rest, false, console).await
    }

    /// Writes keys one by one. `may_be_written` says that a transaction with them has an unknown outcome.
    async fn write_singly(
        &mut self,
        puts: &[KvPut],
        may_be_written: bool,
        console: &mut Console<'_>,
    ) -> Result<()> {
        for (position, put) in puts.iter().enumerate() {
            let alone = std::slice::from_ref(put);
            let unknown = if may_be_written { puts.len() - position } else { 0 };
            self.unconfirmed = unknown.max(1);
            let outcome = if is_canonical(&put.key) {
                self.client.kv_put(put, &self.options).await
            } else {
                self.client.kv_put_all(alone, &self.options).await
            };
            match outcome {
                Ok(true) => self.note_written(alone, console),
                Ok(false) => {
                    return Err(self.stopped(anyhow!("rejected by the server"), put, unknown));
                }
                Err(reason) => return Err(self.stopped(reason.into(), put, unknown)),
            }
        }
        Ok(())
    }

    fn note_written(&mut self, puts: &[KvPut], console: &mut Console<'_>) {
        self.written += puts.len();
        if self.prints_keys {
            let mut lines = String::new();
            for put in puts {
                lines.push_str(if lines.is_empty() { "Imported: " } else { "\nImported: " });
                lines.push_str(&console.escape(&put.key));
            }
            self.progress.println(console, &lines);
        }
        self.progress.advance(puts.len());
    }

    /// Returns the error of an import that a signal has ended.
    fn interrupted(&self, signal: &anyhow::Error) -> anyhow::Error {
        anyhow!(
            "Error! The import has stopped: {signal:#}\n{} of {} keys were written{}",
            self.written,
            self.total,
            perhaps(self.unconfirmed)
        )
    }

    /// Returns the error of an import that ends at this key. From it on, `unknown` keys may have been written.
    fn stopped(&self, reason: anyhow::Error, put: &KvPut, unknown: usize) -> anyhow::Error {
        let perhaps = perhaps(unknown);
        let message = format!(
            "Error! Failed writing data for key {}: {reason}\n{} of {} keys were written before it{perhaps}",
            put.key, self.written, self.total
        );
        wording::cause::reword(message, reason)
    }
}

/// Returns the end of the sentence that counts the written keys.
fn perhaps(unknown: usize) -> String {
    match unknown {
        0 => String::new(),
        more => format!(", and perhaps the next {more} by a transaction whose outcome is unknown"),
    }
}
