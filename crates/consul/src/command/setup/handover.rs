//! The files that `setup` leaves in the working directory, for the person who has run `sudo`.
//!
//! The data directory records that they are due, until they are written. So a later run brings back none that was moved away.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use authority::directory::{Directory, Identity};
use authority::join_token::{self, Invitation};
use backup::stores::as_owner;
use config::Settings;
use model::trust::{JoinRole, JoinToken, TrustRow};
use platform::file::{Existing, Readers, close, rename, replace, sync_directory};
use tempfile::{NamedTempFile, TempPath};
use wire::shell::literal;

use super::changes::Changes;
use super::machine::{Machine, write_error};
use super::readiness::http_address;
use crate::console::Console;

pub(super) const RECOVERY_KEY: &str = "recovery.key";
pub(super) const SERVER_TOKEN: &str = "server.token";
pub(super) const ADMIN_FILE: &str = "admin.env";

/// The empty file in the data directory which says that the files of its cluster are not written yet.
const DUE_FILE: &str = "setup-unfinished";

/// How long the token for the other servers lasts.
const TOKEN_TTL_MS: u64 = 3_600_000;

/// Makes the data directory, and records that the files of the cluster which it is about to get are due.
pub(super) fn begin(machine: &Machine, changes: &mut Changes) -> Result<()> {
    let (dir, record) = (&machine.data_dir, machine.data_dir.join(DUE_FILE));
    machine.hand_over(dir, changes)?;
    changes.add(dir);
    as_owner(dir, || replace(&record, b"", Readers::Owner))
        .map_err(|error| write_error(&record, &error))
}

pub(super) fn is_due(machine: &Machine) -> Result<bool> {
    let record = machine.data_dir.join(DUE_FILE);
    record.try_exists().with_context(|| format!("Error reading {}", record.display()))
}

/// Records that the files are written.
pub(super) fn end(machine: &Machine) -> Result<()> {
    let (dir, record) = (&machine.data_dir, machine.data_dir.join(DUE_FILE));
    as_owner(dir, || fs::remove_file(&record).and_then(|()| sync_directory(dir)))
        .with_context(|| format!("Error removing {}", record.display()))
}

/// Returns the user and the group of the person who has run `sudo`.
pub(super) fn caller(console: &Console<'_>) -> Option<(u32, u32)> {
    let id = |name| console.env_var(name)?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| rustix::process::geteuid().is_root())
}

/// Gives an existing file a name such as `admin.env.~1~`.
pub(super) fn keep_numbered(path: &Path, console: &mut Console<'_>) -> io::Result<()> {
    if path.symlink_metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound) {
        return Ok(());
    }
    let mut names = (1..u32::MAX).map(|number| path.with_added_extension(format!("~{number}~")));
    let free = names.find(|it| it.symlink_metadata().is_err()).ok_or(ErrorKind::AlreadyExists)?;
    fs::rename(path, &free)?;
    console.println(format_args!("Renamed the existing {} to {}", path.display(), free.display()));
    Ok(())
}

/// Writes and syncs a temporary file in `dir` that only its `owner` can read, or else this process's user.
pub(super) fn write_private(
    dir: &Path,
    text: &str,
    owner: Option<(u32, u32)>,
) -> io::Result<TempPath> {
    let mut file = NamedTempFile::new_in(dir)?;
    if let Some((user, group)) = owner {
        std::os::unix::fs::fchown(file.as_file(), Some(user), Some(group))?;
    }
    file.write_all(text.as_bytes())?;
    let (file, scratch) = file.into_parts();
    close(file).map(|()| scratch)
}

/// Writes a file that only the caller can read. It overwrites nothing.
pub(super) fn leave(
    name: &str,
    text: &str,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    if fs::read(name).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    let mut write = || {
        let scratch = write_private(Path::new("."), text, caller(console))?;
        keep_numbered(Path::new(name), console)?;
        rename(&scratch, Path::new(name), Existing::Keep)
    };
    write().map_err(|error: io::Error| {
        anyhow!("Error writing {name} into the working directory: {}", gocompat::reason(&error))
    })?;
    changes.add(Path::new(name));
    console.println(format_args!("Wrote {name}"));
    Ok(())
}

/// Returns the administrator's token, on the first server of the primary datacenter.
pub(super) fn admin_token(machine: &Machine, identity: &Identity) -> Option<String> {
    let cluster = &identity.membership.as_ref()?.cluster;
    if !identity.is_founder || cluster.datacenter != cluster.primary_datacenter {
        return None;
    }
    // A renewal takes it out of the identity. The agent keeps its own file current.
    let own = fs::read_to_string(machine.data_dir.join(ADMIN_FILE)).unwrap_or_default();
    let token = match token_in(&own) {
        Some(current) => current.to_owned(),
        None => cluster.management_token.0.to_string(),
    };
    (!token.is_empty()).then_some(token)
}

/// Returns the line of `admin.env` that has the token.
pub(super) fn token_line(token: &str) -> String {
    format!("export CONSUL_HTTP_TOKEN={}\n", literal(token))
}

/// Returns the token in the text of `admin.env`.
pub(super) fn token_in(text: &str) -> Option<&str> {
    let value = text.lines().find_map(|line| line.strip_prefix("export CONSUL_HTTP_TOKEN="))?;
    Some(value.trim_matches('\''))
}

/// Returns the text of `admin.env` for the agent of this machine.
pub(super) fn admin_text(token: &str, settings: &Settings) -> String {
    let mut text = token_line(token);
    if let Some(address) = http_address(settings)
        && address != "127.0.0.1:8500"
    {
        text += &format!("export CONSUL_HTTP_ADDR={}\n", literal(&address));
    }
    text
}

/// Writes a token for the other servers, and returns how many it admits.
///
/// It becomes part of the cluster's first entry, so it needs no running agent. Once the agent has run, none is made.
/// A token that is not due only replaces an expired one in the working directory.
pub(super) fn invite_servers(
    machine: &Machine,
    addresses: &[String],
    settings: &Settings,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<u32> {
    let (dir, uses) = (&machine.data_dir, u32::try_from(addresses.len().saturating_sub(1))?);
    let lock = File::open(dir)?;
    let is_running = matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock));
    let Some(mut identity) = machine.identity()?.filter(|_| uses > 0 && !is_running) else {
        return Ok(0);
    };
    let (Some(founding), Some(member)) = (&mut identity.founding, &identity.membership) else {
        return Ok(0);
    };
    let now_ms = u64::try_from(jiff::Timestamp::now().as_millisecond())?;
    let left = fs::read_to_string(SERVER_TOKEN).ok().and_then(|it| it.parse::<Invitation>().ok());
    let left_id = left.map(|token| join_token::id(&token.secret));
    let left_expires_ms = founding.rows.iter().find_map(|row| match row.after.as_deref() {
        Some(TrustRow::JoinToken(token)) if Some(token.id) == left_id => Some(token.expires_ms),
        _ => None,
    });
    match left_expires_ms {
        Some(expires_ms) if expires_ms > now_ms => return Ok(uses),
        None if !is_due(machine)? => return Ok(0),
        Some(_) | None => {}
    }
    let mut invitation = Invitation::new(
        &member.cluster,
        &identity.roots,
        JoinRole::Server,
        addresses,
        settings.network.ports.server,
    );
    invitation.servers.push(settings.network.rpc_advertise.to_string());
    let (id, expires_ms) = (join_token::id(&invitation.secret), now_ms + TOKEN_TTL_MS);
    // The token of an interrupted run may be anywhere.
    founding.rows.retain(|it| !matches!(it.after.as_deref(), Some(TrustRow::JoinToken(_))));
    let token = JoinToken {
        id,
        role: JoinRole::Server,
        node: String::new(),
        expires_ms,
        uses_left: Some(uses),
        ..JoinToken::default()
    };
    founding.put(None, TrustRow::JoinToken(token));
    as_owner(dir, || Directory::of(dir).save(&identity)).context("Error saving the join token")?;
    leave(SERVER_TOKEN, &(invitation.encode() + "\n"), changes, console).map(|()| uses)
}
