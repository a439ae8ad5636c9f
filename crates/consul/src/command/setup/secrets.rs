//! The files that `setup` leaves in the working directory, for the person who has run `sudo`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use authority::directory::{Directory, Identity};
use authority::join_token::{self, Invitation};
use backup::stores::as_owner;
use config::{Listener, Settings};
use model::trust::{JoinRole, JoinToken, TrustRow};
use platform::file::{Existing, close, rename};
use wire::shell::literal;

use super::machine::Machine;
use crate::console::Console;

pub(super) const RECOVERY_KEY: &str = "recovery.key";
pub(super) const SERVER_TOKEN: &str = "server.token";
pub(super) const ADMIN_FILE: &str = "admin.env";

/// How long the token for the other servers lasts.
const TOKEN_TTL_MS: u64 = 3_600_000;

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

/// Writes a file that only the caller can read, and syncs it. It overwrites nothing.
pub(super) fn leave(name: &str, text: &str, console: &mut Console<'_>) -> Result<()> {
    if fs::read(name).is_ok_and(|it| it == text.as_bytes()) {
        return Ok(());
    }
    let mut write = || {
        let mut file = tempfile::NamedTempFile::new_in(".")?;
        if let Some((user, group)) = caller(console) {
            std::os::unix::fs::fchown(file.as_file(), Some(user), Some(group))?;
        }
        file.write_all(text.as_bytes())?;
        let (file, scratch) = file.into_parts();
        close(file)?;
        keep_numbered(Path::new(name), console)?;
        rename(&scratch, Path::new(name), Existing::Keep)
    };
    write().map_err(|error: io::Error| {
        anyhow!("Error writing {name} into the working directory: {}", gocompat::reason(&error))
    })?;
    console.println(format_args!("Wrote {name}"));
    Ok(())
}

/// Returns the address of an agent's plain HTTP.
pub(super) fn http_address(settings: &Settings) -> Option<String> {
    settings.network.http.first().map(|listener| match listener {
        Listener::Tcp(at) => at.to_string(),
        Listener::Unix(path) => format!("unix://{}", path.display()),
    })
}

/// Writes the administrator's token and returns it, on the first server of the primary datacenter.
pub(super) fn leave_admin_file(
    identity: &Identity,
    settings: &Settings,
    console: &mut Console<'_>,
) -> Result<Option<String>> {
    let cluster = identity
        .membership
        .as_ref()
        .map(|it| &it.cluster)
        .filter(|it| identity.is_founder && it.datacenter == it.primary_datacenter);
    let Some(cluster) = cluster else { return Ok(None) };
    // A renewal takes it out of the identity. The agent keeps its own file current.
    let own = settings
        .node
        .data_dir
        .iter()
        .flat_map(|dir| fs::read_to_string(dir.join(ADMIN_FILE)))
        .collect::<String>();
    let current = own.lines().find_map(|it| it.strip_prefix("export CONSUL_HTTP_TOKEN="));
    let token = current.map_or_else(
        || cluster.management_token.0.to_string(),
        |it| it.trim_matches('\'').to_owned(),
    );
    if token.is_empty() {
        return Ok(None);
    }
    let address = http_address(settings).filter(|it| it != "127.0.0.1:8500");
    let mut text = format!("export CONSUL_HTTP_TOKEN={}\n", literal(&token));
    text.extend(address.map(|it| format!("export CONSUL_HTTP_ADDR={}\n", literal(&it))));
    leave(ADMIN_FILE, &text, console).map(|()| Some(token))
}

/// Writes a token for the other servers, and returns how many it admits.
///
/// It becomes part of the cluster's first entry, so it needs no running agent. Once the agent has run, none is made.
pub(super) fn invite_servers(
    machine: &Machine,
    addresses: &[String],
    settings: &Settings,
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
    let is_left = |it: &JoinToken| {
        Some(it.id) == left.as_ref().map(|it| join_token::id(&it.secret)) && it.expires_ms > now_ms
    };
    if founding
        .rows
        .iter()
        .any(|it| matches!(it.after.as_deref(), Some(TrustRow::JoinToken(it)) if is_left(it)))
    {
        return Ok(uses);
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
    leave(SERVER_TOKEN, &(invitation.encode() + "\n"), console).map(|()| uses)
}
