//! `consul snapshot sync`.

use anyhow::{Context as _, Result};
use client::Client;
use model::backup::Request;
use serde_json::json;

use crate::console::Console;
use crate::flags::fields::GoTime;
use crate::flags::{Parsed, Syntax, flags};
use crate::{http, output};

flags! {
    /// Flags of `snapshot sync`.
    struct SyncFlags {
        /// Time after which to fail; at most 10m.
        timeout: GoTime as "time" = "1m",
        /// Also save a snapshot now, and remove those that have expired.
        snapshot: bool,
    }
}

pub(crate) const SYNC: Syntax = Syntax {
    name: "snapshot sync",
    arguments: &[],
    summary: "Wait until all earlier writes are in the backup",
    about: "Have the changes uploaded now, and wait until every destination of a continuous backup has all writes that \
            were complete before. It fails if there is no such backup, and needs a management token.",
    example: "consul kv import @release.json && consul snapshot sync",
    flags: &[SyncFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(crate) async fn sync(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let timeout = SyncFlags::read(parsed).timeout.to_std();
    let timeout = timeout.filter(|it| !it.is_zero() && *it <= Request::SYNC_TIMEOUT_MAX);
    let timeout = timeout.context("-timeout must be more than 0, and at most 10m")?;
    let (saves, options) = (SyncFlags::read(parsed).snapshot, http::write_options(parsed));
    let synced = match saves {
        true => client.backup_sync_with_snapshot(timeout, &options).await,
        false => client.backup_sync(timeout, &options).await,
    };
    let synced = synced.context("Error waiting for the backup")?;
    for warning in &synced.warnings {
        let warning = console.escape(warning);
        console.eprintln(format_args!("Warning: {warning}"));
    }
    let further = if saves { ", and so is a new snapshot" } else { "" };
    let text = format!("All writes up to index {} are in the backup{further}", synced.index);
    output::report(parsed, console, text, &json!(synced));
    Ok(())
}
