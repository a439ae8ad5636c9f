//! `consul snapshot build`: writes the state at a point of a continuous backup as an ordinary snapshot.

use anyhow::{Context as _, Result, bail};
use backup::Location;
use backup::rebuild::Wish;
use serde_json::json;
use snapshots::Release;
use snapshots::seal::Recipient;

use super::download::read_chunks;
use super::encryption::{ENCRYPT_TO, Origin, given_recipients};
use super::{Summary, describe_with_file, save, summarize};
use crate::backups::access::Access;
use crate::backups::storage::{FILES, STORAGE_FLAGS, has_storage_settings};
use crate::backups::{convert, point, source};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::FORMAT;

flags! {
    /// Flags of `snapshot build`.
    struct BuildFlags {
        /// Name of the cluster's datacenter, which a file for another release contains; with -for.
        datacenter: String as "name" = "dc1",
    }
}

pub(crate) const BUILD: Syntax = Syntax {
    name: "snapshot build",
    arguments: &[Argument::name("[STORE]"), Argument::name("FILE")],
    summary: "Build a snapshot for any point of a continuous backup",
    about: describe_with_file!(
        "Load the newest snapshot of a store that is not after the point -at, apply the changes up to the point, and write \
         the result as an ordinary snapshot. No agent is needed. If anything up to the point is missing or damaged, the \
         error names the gap and the nearest restorable points. An existing file is replaced only after the new snapshot \
         is complete and on disk.\n\n\
         STORE is as for 'consul snapshot list'. With the snapshot agent's configuration files or storage flags, it may \
         be omitted."
    ),
    example: "consul snapshot build -at=4710 s3://backups/consul-snapshot before.snap\n\
              consul snapshot build -at=10m -identity=key.txt -encrypt-to=age1… /var/backups/consul before.snap.age\n\
              consul snapshot build -at=latest -for=current -datacenter=dc1 /var/backups/consul back.snap",
    flags: &[
        point::AT,
        point::TIMELINE,
        source::IDENTITY,
        ENCRYPT_TO,
        convert::FOR,
        BuildFlags::TABLE,
        FILES,
        STORAGE_FLAGS,
        FORMAT,
    ],
};

pub(crate) fn build(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let request = BuildRequest::read(parsed, console).map_err(Failure::usage_error)?;
    let summary = request.run(console)?;
    summarize(parsed, console, request.output == Location::Standard, summary);
    Ok(OK)
}

/// The parsed command line.
struct BuildRequest<'a> {
    store: Option<&'a str>,
    wish: Wish,
    access: Access,
    output: Location,
    recipients: Option<Vec<Recipient>>,
    release: Option<Release>,
    /// The datacenter of a converted snapshot.
    datacenter: String,
}

impl<'a> BuildRequest<'a> {
    fn read(parsed: &'a Parsed, console: &Console<'_>) -> Result<Self> {
        let (store, file) = match &parsed.arguments[..] {
            [store, file] => (Some(store.as_str()), file),
            [file] if has_storage_settings(parsed) => (None, file),
            _ => bail!("Two arguments are required: STORE and FILE"),
        };
        Ok(Self {
            store,
            wish: point::wish(parsed)?
                .context("Missing -at: specify an index, a time, an age or latest")?,
            access: Access::read(parsed),
            output: source::location(file, console)?,
            recipients: given_recipients(parsed)?,
            release: convert::release(parsed)?,
            datacenter: BuildFlags::read(parsed).datacenter,
        })
    }

    fn run(&self, console: &mut Console<'_>) -> Result<Summary> {
        let built = point::build(self.store, &self.wish, &self.access, console)?;
        let mut lines = vec![format!("Built {}", point::describe(&built))];
        let mut snapshot = point::to_file(|file| built.write(file))?;
        let mut json = json!({"Timeline": built.timeline.to_string(), "Index": built.point.index, "File": self.output.to_string(), "Losses": []});
        drop(built);
        if let Some(release) = self.release {
            let datacenter = &self.datacenter;
            let (converted, losses) = migration::convert::snapshot(snapshot, release, datacenter)?;
            snapshot = converted;
            lines.push(format!("Converted it as a snapshot of datacenter {datacenter}"));
            json["Losses"] = json!(losses);
            lines.extend(losses);
        }
        if let Location::File(path) = &self.output
            && path.is_file()
        {
            lines.push(format!("Replaced {}", path.display()));
        }
        http::block_on(save::store(
            read_chunks(snapshot),
            self.recipients.clone(),
            Origin::Backup(self.store, &self.access.storage),
            &self.output,
            console,
        ))?;
        Ok((lines.join("\n"), json))
    }
}
