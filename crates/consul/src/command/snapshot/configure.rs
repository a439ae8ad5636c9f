//! `consul snapshot configure`.

mod preview;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backup::location::{normalize_store, parse_store};
use client::{
    BackupChange, BackupRules, BackupSettings, BackupStatus, BackupTest, Client, QueryOptions,
};
use snapshots::seal::Recipient;
use wording::labeled;

use super::status;
use crate::console::Console;
use crate::flags::fields::GoTime;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `snapshot configure`.
    struct ConfigureFlags {
        /// Stop saving to this destination, or forget that of a snapshot agent: its id, name or store. Its files stay.
        remove: Vec<String> as "destination",
        /// Encrypt to this public key from 'consul keygen -snapshot'. The given keys replace the current ones.
        encrypt_to: Vec<String> as "recipient",
        /// Save without encryption.
        unencrypted: bool,
        /// Time between snapshots; at first 1h.
        interval: Option<GoTime> as "time",
        /// Number of newest snapshots to keep; at first 30. With 0 and no other rule, all are kept.
        retain: Option<u64> as "number",
        /// Number of hourly snapshots to keep as well.
        retain_hourly: Option<u64> as "number",
        /// Number of daily snapshots to keep as well.
        retain_daily: Option<u64> as "number",
        /// Number of weekly snapshots to keep as well.
        retain_weekly: Option<u64> as "number",
        /// Number of monthly snapshots to keep as well.
        retain_monthly: Option<u64> as "number",
        /// Time for which every point can be restored, such as 14d; at first 7d.
        continuous_retain: Option<GoTime> as "time",
        /// Change nothing, and list what the rules would remove. This machine must be able to list the stores.
        dry_run: bool,
    }
}

pub(crate) const CONFIGURE: Syntax = Syntax {
    name: "snapshot configure",
    arguments: &[Argument::name("[STORE...]")],
    summary: "Have the servers back themselves up",
    about: "Add stores to which the leader saves snapshots and every change, or change the rules of that backup. What the \
            command doesn't name stays as it is. It enables history, and needs a management token.\n\n\
            A STORE is s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or a directory that all servers \
            share. Each server takes the credentials from its own environment, and uses a directory only if its -backup \
            or backup.allow names it. Each running server tests a new store first, and nothing changes if one can't use it.\n\n\
            A URL can end with ?name=value&name=value. S3 has region, endpoint, profile, path_style, sse and kms_key; \
            Google has endpoint, credentials_file and kms_key; Azure has account, endpoint, client_id and \
            encryption_scope. One that chooses a host or credentials needs backup.allow too.",
    example: "consul snapshot configure -encrypt-to=age1... s3://bucket/prod\n\
              consul snapshot configure 's3://offsite/prod?region=eu-west-1'\n\
              consul snapshot configure -dry-run -retain=5 -retain-daily=30",
    flags: &[ConfigureFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

fn duration(flag: &str, time: Option<GoTime>) -> Result<Option<Duration>> {
    time.map(|it| it.to_std().with_context(|| format!("-{flag} must not be negative"))).transpose()
}

fn change(parsed: &Parsed) -> Result<BackupChange> {
    let flags = ConfigureFlags::read(parsed);
    ensure!(!flags.unencrypted || flags.encrypt_to.is_empty(), "-unencrypted excludes -encrypt-to");
    if let Some(word) = parsed.arguments.iter().find(|it| it.starts_with('-')) {
        anyhow::bail!("{word:?} is no store");
    }
    // A secret key that is given by mistake, or a secret in a URL, must not leave this machine.
    for recipient in &flags.encrypt_to {
        recipient.parse::<Recipient>().context("Invalid -encrypt-to")?;
    }
    for store in parsed.arguments.iter().filter(|it| it.contains("://")) {
        // The servers have their own account of Azure.
        parse_store(store, &|_| Some("any".to_owned())).context("Invalid STORE")?;
    }
    let has_recipients = flags.unencrypted || !flags.encrypt_to.is_empty();
    Ok(BackupChange {
        add: parsed.arguments.iter().map(|it| normalize_store(it)).collect(),
        remove: flags.remove,
        recipients: has_recipients.then_some(flags.encrypt_to),
        rules: BackupRules {
            interval: duration("interval", flags.interval)?,
            retain: flags.retain,
            retain_hourly: flags.retain_hourly,
            retain_daily: flags.retain_daily,
            retain_weekly: flags.retain_weekly,
            retain_monthly: flags.retain_monthly,
            continuous_retain: duration("continuous-retain", flags.continuous_retain)?,
        },
    })
}

/// How long the servers have for their tests. One that is down never answers.
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the servers' tests of the stores, once they are done.
async fn await_tests(
    client: &Client,
    mut tests: Vec<BackupTest>,
    options: &QueryOptions,
) -> Vec<BackupTest> {
    let poll = async {
        while tests.iter().any(|it| !it.done && !it.unknown) {
            tokio::time::sleep(Duration::from_millis(200)).await;
            if let Ok(BackupStatus { tests: Some(newer), .. }) = client.backup_status(options).await
            {
                tests = newer;
            }
        }
    };
    let _ = tokio::time::timeout(TEST_TIMEOUT, poll).await;
    tests
}

/// Returns whether a server that could read the backup before this change may lack the key for it afterwards.
fn outdates_keys(before: &BackupSettings, after: &BackupSettings) -> bool {
    if before.stores.is_empty() || after.recipients.is_empty() {
        return false;
    }
    let is_retired = |key: &String| !after.recipients.contains(key);
    before.recipients.is_empty() || before.recipients.iter().any(is_retired)
}

pub(crate) fn configure(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let mut change = change(parsed)?;
    if ConfigureFlags::read(parsed).dry_run {
        return preview::print(&change, parsed, console);
    }
    http::with_client(parsed, console, async |client, console| {
        let options = http::write_options(parsed);
        // An empty change needs the same token as the real one.
        let before = client.backup_configure(&BackupChange::default(), &options).await;
        let before = before.context("Error configuring the backup")?.settings;
        let is_first = before.stores.is_empty() && !change.add.is_empty();
        ensure!(
            !is_first || change.recipients.is_some() || !before.recipients.is_empty(),
            "A backup contains every secret of the cluster. Add -encrypt-to with a key from 'consul keygen -snapshot', or -unencrypted"
        );
        for wanted in &mut change.remove {
            let store = normalize_store(wanted);
            if before.stores.contains(&store) {
                *wanted = store;
            }
        }
        let after = client.backup_configure(&change, &options).await;
        let after = after.context("Error configuring the backup")?;
        let asks_again =
            QueryOptions { datacenter: options.datacenter.clone(), ..QueryOptions::default() };
        let tests = await_tests(client, after.tests.unwrap_or_default(), &asks_again).await;
        let mut json = serde_json::to_value(&after.settings)?;
        json["Tests"] = serde_json::to_value(&tests)?;
        output::print(parsed, console, &json, |console| {
            for wanted in &change.remove {
                console.println(format_args!("Removed {wanted}"));
            }
            status::print_settings(&after.settings, console);
            for test @ BackupTest { server, store, done, failure, .. } in &tests {
                console.println(match (done, failure) {
                    _ if test.unknown => status::unknown_test(test),
                    (true, None) => format!("{server} can write to {store}"),
                    (true, Some(why)) => format!("{server} CANNOT use {store}: {why}"),
                    (false, _) => format!(
                        "{server} has not finished its test of {store} within {TEST_TIMEOUT:?}; is it down?"
                    ),
                });
            }
            if !change.add.is_empty() {
                console.println("'consul snapshot status' shows when the first snapshot is saved.");
            }
        })?;
        if outdates_keys(&before, &after.settings) {
            console.eprintln(
                "Warning: the backup needs the new key from now on. On each server that has -recover-after, \
                 repeat 'consul setup join' with the new key in -identity",
            );
        }
        let failed = tests.iter().find(|it| it.failure.is_some() && change.add.contains(&it.store));
        failed.map_or(Ok(()), |BackupTest { server, store, .. }| {
            anyhow::bail!(labeled!("the settings have {store}, but {server} can't use it"))
        })
    })
}
