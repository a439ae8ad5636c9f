//! `consul snapshot restore`: restores the state of a cluster, or a part of it.

mod consent;
mod dry_run;
mod lost_tokens;
mod prefixes;
mod single_keys;

use std::io::{self, Read, Write as _};
use std::thread;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::{Bytes, BytesMut};
use client::{Client, RestoreOptions, RestoreReport, Skipped, WriteOptions};
use gocompat::reason;
use model::{PartError, PartParams, RestorePart};
use serde_json::json;
use snapshots::TokenRule;
use snapshots::seal::Identities;
use tokio::sync::{mpsc, oneshot};
use wording::{labeled, printable};

use self::consent::{Consent, ConsentFlags};
use super::describe_with_file;
use crate::backups::access::Access;
use crate::backups::connection::{self, Target};
use crate::backups::source::{self, SnapshotCopy, Source};
use crate::backups::stores::{Found, Wanted};
use crate::backups::{point, storage};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::history::restores;
use crate::outcome::{Failure, OK, Status, hints};
use crate::output::progress::ProgressMeter;
use crate::{http, output};

flags! {
    /// Flags that select a part of the snapshot.
    struct PartFlags {
        /// Restore only these parts: a comma-separated list of catalog, sessions, acl, kv and queries. The catalog contains
        /// nodes, services, checks and coordinates.
        only: Option<String> as "parts",
        /// Restore all parts except these.
        skip: Option<String> as "parts",
        /// Restore only keys with this prefix. Without -only and -skip, nothing else is restored.
        kv_prefix: Vec<String> as "prefix",
        /// Replace the prefix given by -kv-prefix with this one in the restored keys. Existing keys with the old prefix are left
        /// unchanged. In both flags, / then stands for the top of the tree.
        into_prefix: Option<String> as "prefix",
        /// Add and overwrite entries, but delete none. By default, entries that aren't in the restored part of the snapshot are
        /// deleted.
        merge: bool,
    }

    /// Flags that select single objects.
    struct ObjectFlags {
        /// Restore exactly this key, and nothing else. If it is locked, it keeps its holder.
        kv_key: Vec<String> as "key",
        /// Restore exactly the token with this accessor, even if it was deleted, without its policies and roles.
        acl_token: Vec<String> as "accessor",
    }
}

/// The parsed command line.
struct RestoreRequest<'a> {
    wanted: Wanted<'a>,
    /// `None` restores everything.
    part: Option<RestorePart>,
    objects: Option<Objects>,
    consent: Consent,
    no_undo: bool,
    access: Access,
    target: Target,
}

impl<'a> RestoreRequest<'a> {
    fn read(parsed: &'a Parsed) -> Result<Self> {
        let wanted = Wanted::parse(parsed)?;
        let consent = ConsentFlags::read(parsed);
        let objects = Objects::read(parsed, &consent)?;
        let part = match &objects {
            Some(objects) => Some(objects.part()?),
            None => part(parsed)?,
        };
        let names_tokens = objects.as_ref().is_some_and(|it| !it.tokens.is_empty());
        Ok(Self {
            wanted,
            part,
            objects,
            consent: Consent::new(&consent, names_tokens)?,
            no_undo: RestoreFlags::read(parsed).no_undo,
            access: Access::read(parsed),
            target: Target::read(parsed),
        })
    }

    /// Finds or builds the snapshot, and reduces it to the selected objects.
    fn find(&self, is_full_restore: bool, console: &mut Console<'_>) -> Result<Found> {
        let found = self.wanted.find(is_full_restore, &self.access, console)?;
        let Some(objects) = &self.objects else { return Ok(found) };
        let (point, identities) = (found.point(), self.access.identities.load(console)?);
        let Source { reader, .. } = Source::of(found, identities.as_ref(), console)?;
        let mut selected = Vec::new();
        snapshots::select(reader, &objects.keys, &objects.accessors, &mut selected)
            .map_err(|why| labeled!("{why}; nothing was changed"))?;
        let file =
            point::to_file(|mut file| file.write_all(&selected).and_then(|()| file.flush()))?;
        Ok(Found::Built(file, point))
    }

    /// Describes what was restored: a snapshot, or this point of a continuous backup.
    fn summary(&self, point: Option<&str>) -> String {
        let Some(part) = &self.part else {
            return format!("Restored {}", point.unwrap_or("snapshot"));
        };
        let names = match &self.objects {
            Some(objects) => objects.names(),
            None => part.sections().iter().map(ToString::to_string).collect(),
        };
        format!("Restored {} of {}", names.join(", "), point.unwrap_or("the snapshot"))
    }
}

/// Parses the flags of a partial restore; `None` without any.
fn part(parsed: &Parsed) -> Result<Option<RestorePart>> {
    if !parsed.has_any(PartFlags::TABLE) {
        return Ok(None);
    }
    let flags = PartFlags::read(parsed);
    // Without -into-prefix, `-kv-prefix="$APP/"` must not come to mean all keys.
    let is_move = flags.into_prefix.is_some();
    let read = |it| if is_move && it == "/" { &[][..] } else { String::as_bytes(it) };
    let prefixes: Vec<&[u8]> = flags.kv_prefix.iter().map(read).collect();
    let params = PartParams {
        only: flags.only.as_deref().map(str::as_bytes),
        skip: flags.skip.as_deref().map(str::as_bytes),
        kv_prefixes: &prefixes,
        into_prefix: flags.into_prefix.as_ref().map(read),
        mode: flags.merge.then_some(b"merge"),
    };
    RestorePart::parse(params).map(Some).map_err(|error| match error {
        PartError::NotSpecified => {
            anyhow!("No part selected: specify -only, -skip or -kv-prefix")
        }
        PartError::OnlyAndSkip => anyhow!("-only and -skip can't be combined"),
        PartError::PrefixWithoutKeys => {
            anyhow!("-kv-prefix requires the part kv, which is not selected")
        }
        PartError::IntoWithoutPrefix => anyhow!("-into-prefix requires exactly one -kv-prefix"),
        PartError::EmptyIntoPrefix => {
            anyhow!("-into-prefix=/ would delete all other keys: add -merge")
        }
        other => labeled!("{other}"),
    })
}

/// The objects of `-kv-key` and `-acl-token`.
struct Objects {
    keys: Vec<String>,
    /// The accessors as they were typed.
    tokens: Vec<String>,
    accessors: Vec<model::Uuid>,
}

impl Objects {
    /// Parses the flags; `None` without any.
    fn read(parsed: &Parsed, consent: &ConsentFlags) -> Result<Option<Self>> {
        if !parsed.has_any(ObjectFlags::TABLE) {
            return Ok(None);
        }
        ensure!(
            !parsed.has_any(PartFlags::TABLE) && !consent.keep_deleted_tokens,
            "-kv-key and -acl-token exclude the other flags that select a part"
        );
        let ObjectFlags { kv_key: keys, acl_token: tokens } = ObjectFlags::read(parsed);
        // The error omits the value, which may be a secret.
        let accessors =
            tokens.iter().map(|it| it.parse().ok()).collect::<Option<Vec<model::Uuid>>>();
        let accessors = accessors.context("-acl-token takes the accessor of a token")?;
        Ok(Some(Self { keys, tokens, accessors }))
    }

    /// Returns the part that merges a snapshot which has only these objects.
    fn part(&self) -> Result<RestorePart> {
        let only =
            [(!self.keys.is_empty()).then_some("kv"), (!self.tokens.is_empty()).then_some("acl")];
        let only = Vec::from_iter(only.into_iter().flatten()).join(",");
        Ok(RestorePart::parse(PartParams {
            only: Some(only.as_bytes()),
            skip: None,
            kv_prefixes: &[],
            into_prefix: None,
            mode: Some(&b"merge"[..]),
        })?)
    }

    /// Returns the keys, if there is no token, each has a plain path in a URL, and none may list a semaphore's holders.
    fn only_keys(&self) -> Option<&[String]> {
        let is_plain = |key: &String| {
            !key.starts_with(['/', '.']) && !key.contains("//") && !key.ends_with("/.lock")
        };
        (self.tokens.is_empty() && self.keys.iter().all(is_plain)).then_some(&self.keys[..])
    }

    fn names(&self) -> Vec<String> {
        let keys = self.keys.iter().map(|it| format!("key {it:?}"));
        keys.chain(self.tokens.iter().map(|it| format!("token {it}"))).collect()
    }
}

flags! {
    /// Flags of `snapshot restore`.
    struct RestoreFlags {
        /// Don't keep the replaced state, so that the restore needs less room, and can't be undone.
        no_undo: bool,
    }
}

pub(crate) const RESTORE: Syntax = Syntax {
    name: "snapshot restore",
    arguments: &[Argument::word("FILE | STORE latest | STORE NAME | -at=POINT [STORE]")],
    summary: "Restore the state of a cluster from a snapshot",
    about: describe_with_file!(
        "Replace the state of the cluster with that of a snapshot: catalog, keys, sessions, ACL tokens and prepared \
         queries. Living sessions stay, with the keys that they hold. \
         The snapshot is verified before anything changes. The servers keep the replaced state, and the \
         command prints the 'consul history undo' that brings it back. A cluster with data refuses a snapshot that is \
         redacted, or from another cluster or datacenter. Tokens that it has deleted stay deleted. On a terminal, the \
         command asks about both. After the loss of all servers of a cluster with join tokens, use \
         'consul setup restore' instead.\n\nWith -only, -skip or -kv-prefix, restore only a \
         part of the snapshot, in one atomic change. Restored sessions need their nodes. \
         HashiCorp's servers reject partial restores.\n\n\
         In place of FILE, name a store as for 'consul snapshot list', followed by the name of a snapshot, or by \
         latest, which includes the changes after the last one. \
         With the snapshot agent's configuration files or storage flags, the store may be omitted.\n\n\
         With -at, restore the state at that point of the store's continuous backup, as 'consul snapshot build' makes it. \
         A full restore then raises the cluster's index at least a million above the highest in the store."
    ),
    example: "consul snapshot restore backup.snap\n\
              consul snapshot restore /var/backups/consul latest\n\
              consul snapshot restore -at=2027-01-12T09:14:00Z -kv-prefix=app/ s3://backups/consul-snapshot\n\
              consul snapshot restore -dry-run backup.snap\n\
              consul snapshot restore -at=1h -kv-key=app/db/pool /var/backups/consul\n\
              consul snapshot restore -only=kv,queries backup.snap\n\
              consul snapshot restore -kv-prefix=app/ -into-prefix=app-restored/ backup.snap\n\
              consul snapshot restore -identity=key.txt s3://backups/dc1.snap.age",
    flags: &[
        dry_run::DryRunFlags::TABLE,
        point::AT,
        point::TIMELINE,
        PartFlags::TABLE,
        ObjectFlags::TABLE,
        ConsentFlags::TABLE,
        RestoreFlags::TABLE,
        source::IDENTITY,
        output::FORMAT,
        http::AGENT,
        http::DATACENTER,
        storage::FILES,
        storage::STORAGE_FLAGS,
    ],
};

pub(crate) fn restore(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let request = RestoreRequest::read(parsed).map_err(Failure::usage_error)?;
    let dry_run::DryRunFlags { dry_run, names } = dry_run::DryRunFlags::read(parsed);
    if dry_run {
        return dry_run::dry_run(&request, names, output::wants_json(parsed)?, console);
    }
    let identities = request.access.identities.load(console)?;
    let found = request.find(request.part.is_none(), console)?;
    let done = request.summary(found.point().as_deref());
    let parts = request
        .part
        .as_ref()
        .map(|part| Vec::from_iter(part.sections().iter().map(|it| it.name())));
    let mut json = json!({"Parts": parts, "Point": found.point()});
    let (client, datacenter) = request.target.connect(&request.access.storage, console)?;
    let restored = deliver(&request, (found, identities.as_ref()), (&client, &datacenter), console);
    connection::disconnect(&client, console);
    let restored = restored?;
    if request.objects.is_some() && restored.ended_keys > 0 {
        restores::report(&restored, &datacenter, console);
        return Err(Failure::new(
            "Error! Not all of the named keys were restored. Without its holder, such a key would never end. \
             To read it, restore its folder with -kv-prefix and -into-prefix",
        ));
    }
    let RestoreReport { skipped, warnings, .. } = &restored;
    restores::add_to_json(&restored, &mut json);
    json["Skipped"] =
        skipped.iter().map(|it| json!({"Type": it.r#type, "Count": it.count})).collect();
    json["Warnings"] = json!(warnings);
    output::report(parsed, console, done, &json);
    for Skipped { r#type, count } in skipped {
        output::say(
            parsed,
            console,
            format_args!("Skipped {count} records of type {type}", type = r#type),
        );
    }
    for warning in warnings {
        console.eprintln(format_args!("Warning: {}", printable(warning)));
    }
    restores::report(&restored, &datacenter, console);
    Ok(OK)
}

/// Sends the snapshot. A terminal first gets the questions that the servers' review raises.
fn deliver(
    request: &RestoreRequest<'_>,
    (found, identities): (Found, Option<&Identities>),
    (client, datacenter): (&Client, &str),
    console: &mut Console<'_>,
) -> Result<RestoreReport> {
    let rule = request.consent.token_rule;
    let mut options = RestoreOptions {
        write: WriteOptions { datacenter: datacenter.to_owned(), ..WriteOptions::default() },
        part: request.part.clone(),
        no_undo: request.no_undo,
        foreign: request.consent.takes_foreign,
        revive_deleted_tokens: rule == TokenRule::Revive,
    };
    let keeps = rule == TokenRule::OmitAll;
    let is_decided = options.foreign && rule != TokenRule::KeepDeleted;
    let asks = !is_decided && consent::can_ask(&request.access.identities, console);
    let targets = request.part.as_ref().map(prefixes::without_slash).unwrap_or_default();
    if !asks && targets.is_empty() {
        let progress = ProgressMeter::new("Sending", None, console);
        let Source { reader, size } = Source::of(found, identities, console)?;
        progress.set_total(size);
        return restore_from(reader, client, &options, keeps, progress);
    }
    let copy = match found {
        Found::Stored(location) => SnapshotCopy::fetch(&location, identities, console)?,
        Found::Built(file, _) => SnapshotCopy::from_file(file),
    };
    let open =
        || copy.open(identities).map_err(|why| anyhow!("Error reading snapshot file: {why}"));
    if !targets.is_empty() {
        prefixes::refuse_neighbours(targets, open()?, client, datacenter)?;
    }
    // Without a review there is no consent, and the restore itself reports what is wrong.
    if asks
        && let Ok(review) =
            review(open()?, client, &options, ProgressMeter::new("Checking", None, console))
    {
        consent::ask(&review, rule, &mut options, console)?;
    }
    restore_from(open()?, client, &options, keeps, ProgressMeter::new("Sending", None, console))
}

/// Streams a snapshot to the servers for their review.
fn review(
    source: impl Read + Send,
    client: &Client,
    options: &RestoreOptions,
    progress: ProgressMeter,
) -> Result<client::RestoreReview> {
    let (sender, mut receiver) = mpsc::channel(4);
    let body = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    thread::scope(|scope| {
        let progress = &progress;
        scope.spawn(move || send(source, &sender, progress));
        http::block_on(async { Ok(client.snapshot_review(body, options).await?) })
    })
}

/// Streams a snapshot to the agent while reading it.
fn restore_from(
    source: impl Read + Send,
    client: &Client,
    options: &RestoreOptions,
    keeps_deleted_tokens: bool,
    progress: ProgressMeter,
) -> Result<RestoreReport> {
    // A few chunks keep the connection busy; reading pauses when the channel is full.
    let (sender, receiver) = mpsc::channel(4);
    let body = futures::stream::unfold(receiver, async |mut receiver| {
        receiver.recv().await.map(|piece| (piece, receiver))
    });
    let request = async {
        let restored = match keeps_deleted_tokens {
            true => client.snapshot_restore_keeping_deleted_tokens(body, options).await,
            false => client.snapshot_restore_with_report(body, options).await,
        };
        match restored {
            Err(client::Error::Unexpected { code: 404, .. }) if keeps_deleted_tokens => {
                Err(anyhow!(
                    "Error restoring snapshot: HashiCorp's agents lack -keep-deleted-tokens; nothing was changed"
                ))
            }
            Err(client::Error::Unexpected { code: 409, body }) => {
                Err(anyhow!("Error restoring snapshot: {}", hints::refusal(&body)))
            }
            restored => restored.context("Error restoring snapshot"),
        }
    };
    let (end_reading, reading_ended) = oneshot::channel();
    // Reading may block, and the reader of an object has a runtime of its own, so it needs a thread.
    let (read, restored) = thread::scope(|scope| {
        let progress = &progress;
        let reading = scope.spawn(move || {
            let read = send(source, &sender, progress);
            progress.wait("Restoring on the servers");
            let _ = end_reading.send(sender);
            read
        });
        let restored = http::block_on(async {
            tokio::select! {
                biased;
                restored = request => restored,
                stopped = late_signal(reading_ended) => stopped,
            }
        });
        let read = reading.join();
        let read = read.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (read, restored)
    });
    match (read, restored) {
        // The read error is the cause; the server only sees a truncated request.
        (Err(error), Err(_)) => Err(anyhow!("Error reading snapshot file: {}", reason(&error))),
        (_, restored) => restored,
    }
}

/// Fails at a signal that comes after the source was read to its end, since the servers then go on without this command.
///
/// An earlier signal ends the process as usual, even if reading blocks. The servers reject the truncated snapshot.
async fn late_signal(
    reading_ended: oneshot::Receiver<mpsc::Sender<io::Result<Bytes>>>,
) -> Result<RestoreReport> {
    let sender = reading_ended.await;
    let waiting = async {
        // This ends the request's body, which thus can't be complete before signals are caught.
        drop(sender);
        std::future::pending().await
    };
    http::interruptible(waiting).await.map_err(|stopped| {
        anyhow!(
            "{stopped}: the servers may have the whole snapshot already, and then they still restore it. \
             Wait a moment before you check the data."
        )
    })
}

fn send(
    mut source: impl Read,
    sender: &mpsc::Sender<io::Result<Bytes>>,
    progress: &ProgressMeter,
) -> io::Result<()> {
    const PIECE_SIZE: usize = 64 << 10;
    let mut piece = BytesMut::zeroed(PIECE_SIZE);
    loop {
        match source.read(&mut piece) {
            Ok(0) => return Ok(()),
            Ok(read) => {
                progress.advance(read);
                let filled = std::mem::replace(&mut piece, BytesMut::zeroed(PIECE_SIZE));
                // The channel is closed when the request has failed; its result has the reason.
                if (sender.blocking_send(Ok(filled.freeze().split_to(read)))).is_err() {
                    return Ok(());
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                // Abort the request, so that the server doesn't take it for complete.
                let broken = io::Error::new(error.kind(), error.to_string());
                let _ = sender.blocking_send(Err(broken));
                return Err(error);
            }
        }
    }
}
