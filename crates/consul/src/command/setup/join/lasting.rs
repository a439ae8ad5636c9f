//! Sets a machine up with a lasting token: it writes the agent's files, and leaves all else to the service.
//!
//! No server and no store has to answer here. The agent waits for them, and says why.
//! So a store that fails its test is only a warning: the bucket or the machine's role may be made at the same time.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use authority::join_token::{Invitation, Lasting};
use backup::location::parse_store;
use config::Settings;
use model::trust::JoinRole;
use platform::file::{Existing, rename};
use server_backup::StoreUse;
use snapshots::seal::Identities;
use wire::secrets::shown_path;
use wire::shell::quote;
use wording::labeled;

use super::choice::{self, AgentFlags, KEY_FILE, Request, ServerFlags, TOKEN_FILE};
use crate::command::setup::changes::Changes;
use crate::command::setup::machine::{Machine, write_error};
use crate::command::setup::role::Role;
use crate::command::setup::service::{self, QueuedStart};
use crate::command::setup::stores::{self, BackupFlags};
use crate::command::setup::{handover, readiness, texts};
use crate::console::Console;
use crate::flags::Parsed;
use crate::outcome::Failure;
use crate::startup::step::Step;

/// A copy of a secret in the configuration directory.
struct SecretCopy {
    path: PathBuf,
    text: String,
    /// Whether a file with another text gets a numbered name. A former key may be the only one that opens older backups.
    keeps_former: bool,
}

pub(super) fn join(
    parsed: &Parsed,
    machine: &Machine,
    token: &Invitation,
    has_joined: bool,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let AgentFlags { zone, wait } = AgentFlags::read(parsed);
    let limit = wait.to_std().ok_or_else(|| Failure::usage("-wait must not be negative"))?;
    let request = Request {
        is_server: token.role != JoinRole::Client,
        founds: token.lasting.as_ref().is_some_and(|lasting| lasting.founding.is_some()),
        server: ServerFlags::read(parsed),
        stores: BackupFlags::read(parsed).stores()?,
        zone,
    };
    let role = choose_role(machine, &request, has_joined, console)?;
    let settings = machine.settings(&role)?;
    warn_of_dropped_recovery(&machine.earlier, &settings, console);
    let mut copies = Vec::from_iter(copy_of_token(machine, token, &settings)?);
    if let Some(file) = &request.server.identity {
        // A cluster that has run may have other keys by now, and its status checks this one.
        let mut recipients = &[][..];
        if let Some(Lasting { founding: Some(founding), .. }) = &token.lasting
            && !has_joined
            && may_found(token)?
            && settings.backup.recipients.is_empty()
        {
            recipients = &founding.recipients;
        }
        copies.extend(copy_of_key(machine, file, recipients, console)?);
    }

    let named = request.stores.unwrap_or_default();
    let is_founding = !has_joined && may_found(token)?;
    if !has_joined {
        machine.check(&role, console)?;
    }
    if is_founding {
        stores::check_places(machine, &named)?;
    }
    let has_stores = role.is_server && !settings.backup.stores.is_empty();
    if machine.is_dry_run {
        if has_stores && let Some(why) = test_stores(machine, &role, StoreUse::Read) {
            let problem = unusable_store(machine, &why);
            // A member runs without its stores.
            if !has_joined {
                return Err(labeled!("{problem}").into());
            }
            console.eprintln(format_args!("Warning: {problem}"));
        }
        machine.show(&role, console);
        return Ok(());
    }
    // Later, a missing directory is a lost mount, and an empty one in its place would hide that.
    if is_founding {
        stores::create(machine, &named, changes, console)?;
    }
    stores::warn_of_missing(&settings.backup.stores, console);
    machine.hand_over(&machine.data_dir, changes)?;
    let is_changed = write_files(machine, &role, &copies, changes, console)?;
    warn_of_unused_key(machine, &settings, console);

    if machine.has_service {
        service::queue_start(machine, changes)?;
    }
    // The service has been started, so a store that is silent doesn't delay it.
    if has_stores && let Some(why) = test_stores(machine, &role, StoreUse::Join) {
        console.eprintln(format_args!("Warning: {}", unusable_store(machine, &why)));
    } else if has_stores
        && settings.recovery.is_some()
        && let Some(why) = test_stores(machine, &role, StoreUse::Claim)
    {
        console.eprintln(format_args!(
            "Warning: a recovery without a person would fail: {why}\nTo turn it off, repeat this command without -recover-after and -identity"
        ));
    }
    if machine.has_service {
        wait_for_cluster(&settings, limit, console)?;
    } else if !machine.is_running() {
        machine.print_command_line(console);
    } else if is_changed {
        console.println("Restart the agent, so that it reads these files.");
    }
    Ok(warn_of_unnamed_stores(machine, &settings, console)?)
}

fn choose_role(
    machine: &Machine,
    request: &Request,
    has_joined: bool,
    console: &Console<'_>,
) -> Result<Role> {
    // Every user can read the file, so it must not get a URL with a secret.
    let variable = |name: &str| machine.variables.get(name).or(console.env.get(name)).cloned();
    for store in request.stores.iter().flatten() {
        parse_store(store, &variable).map_err(|error| labeled!("-backup: {error}"))?;
    }
    let earlier = &machine.earlier;
    let earlier_stores = earlier.unattended.clone().unwrap_or_default().stores;
    let chosen = choice::choose(request, &machine.config_dir, &machine.others, &earlier_stores)?;
    let mut role = Role { unattended: Some(chosen), ..machine.role(request.is_server) };
    // Another command may have set the member up, and it still needs what that has written.
    if has_joined {
        role.keep_names(earlier);
        role.addresses.clone_from(&earlier.addresses);
        role.stores.clone_from(&earlier.stores);
    }
    Ok(role)
}

/// Tests the stores as the service would use them, and returns why that has failed.
fn test_stores(machine: &Machine, role: &Role, wanted: StoreUse) -> Option<String> {
    match machine.agent(role, Step::Check(wanted), &[]).failure() {
        Ok(failure) => failure,
        Err(error) => Some(format!("the test has not run: {error:#}")),
    }
}

fn unusable_store(machine: &Machine, why: &str) -> String {
    format!(
        "the service can't use a store: {why}\n{}. It reads that file only at its start. A new server waits until it can read its stores",
        machine.about_stores()
    )
}

/// Returns whether the token may found a cluster now.
fn may_found(token: &Invitation) -> Result<bool> {
    let now_ms = u64::try_from(jiff::Timestamp::now().as_millisecond())?;
    let Some(lasting) = &token.lasting else { return Ok(false) };
    Ok(lasting.founding.is_some() && now_ms < lasting.founds_until_ms)
}

/// Returns the copy that the agent needs: none if another file names this token.
fn copy_of_token(
    machine: &Machine,
    token: &Invitation,
    settings: &Settings,
) -> Result<Option<SecretCopy>> {
    let Some(other) = machine.others.with_join_token() else {
        let (path, text) = (machine.config_dir.join(TOKEN_FILE), token.encode() + "\n");
        return Ok(Some(SecretCopy { path, text, keeps_former: false }));
    };
    ensure!(
        texts::configured_token(settings)?.as_ref() == Some(token),
        labeled!(
            "{} names another join token; put this one in its place, or remove that setting",
            other.display()
        )
    );
    Ok(None)
}

/// Like [`copy_of_token`], for the `file` of `-identity`. It warns unless that has the key of one of the `recipients`, if any.
fn copy_of_key(
    machine: &Machine,
    file: &str,
    recipients: &[String],
    console: &mut Console<'_>,
) -> Result<Option<SecretCopy>> {
    let (keys, text) = texts::read_keys(file, console)?;
    let is_known = keys.recipients().iter().any(|key| recipients.contains(&key.to_string()));
    if !is_known && !recipients.is_empty() {
        console.eprintln(
            "Warning: -identity is not the key that was made with this token. Unless the cluster has changed its key, it can't recover",
        );
    }
    let Some((other, named)) = machine.others.get("recovery.identity_file") else {
        let path = machine.config_dir.join(KEY_FILE);
        return Ok(Some(SecretCopy { path, text, keeps_former: true }));
    };
    let named = Path::new(named.as_str().unwrap_or_default());
    let configured = Identities::from_file(named)
        .map_err(|error| labeled!("identity file {}: {error}", shown_path(named)))?
        .recipients();
    ensure!(
        keys.recipients().iter().all(|recipient| configured.contains(recipient)),
        labeled!(
            "{} names another recovery key than -identity; remove one of them",
            other.display()
        )
    );
    Ok(None)
}

/// Writes the files that differ, and returns whether any does. `setup.hcl` comes last, since it names the others.
fn write_files(
    machine: &Machine,
    role: &Role,
    copies: &[SecretCopy],
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<bool> {
    let outdated = Vec::from_iter(copies.iter().filter(|copy| !copy.is_in_place(machine)));
    if outdated.is_empty() && machine.has_file(role) {
        return Ok(false);
    }
    machine.create_config_dir()?;
    if machine.has_service {
        service::plan_restart(machine)?;
    }
    for copy in outdated {
        copy.write(machine, console).map_err(|error| write_error(&copy.path, &error))?;
        changes.add(&copy.path);
        console.println(format_args!("Wrote {}", copy.path.display()));
    }
    machine.write_file(role, changes, console).map(|()| true)
}

impl SecretCopy {
    fn has_text(&self) -> bool {
        fs::read(&self.path).is_ok_and(|found| found == self.text.as_bytes())
    }

    /// Returns whether the file has the text, and only the service's user can read it.
    fn is_in_place(&self, machine: &Machine) -> bool {
        let Ok(file) = fs::metadata(&self.path) else { return false };
        let has_owner = machine.ids().is_none_or(|(user, _)| file.uid() == user);
        has_owner && file.mode() & 0o077 == 0 && self.has_text()
    }

    fn write(&self, machine: &Machine, console: &mut Console<'_>) -> std::io::Result<()> {
        let scratch = handover::write_private(&machine.config_dir, &self.text, machine.ids())?;
        if self.keeps_former && !self.has_text() {
            handover::keep_numbered(&self.path, console)?;
        }
        rename(&scratch, &self.path, Existing::Replace)
    }
}

/// Names what the recovery loses because this run lacks a flag of an earlier one. That is also how it is turned off.
fn warn_of_dropped_recovery(earlier: &Role, settings: &Settings, console: &mut Console<'_>) {
    let Some(earlier) = &earlier.unattended else { return };
    let Some(recovery) = &settings.recovery else {
        if earlier.recover_after.is_some() {
            console.eprintln(
                "Warning: without -recover-after, this server no longer recovers a lost cluster by itself",
            );
        }
        return;
    };
    if earlier.identity_file.is_some() && recovery.identity_file.is_none() {
        console.eprintln(
            "Warning: without -identity, this server no longer has the key to recover from an encrypted backup",
        );
    }
}

/// Names a copy of a key that the settings no longer use. It isn't removed, since it may be the last one.
fn warn_of_unused_key(machine: &Machine, settings: &Settings, console: &mut Console<'_>) {
    let copy = machine.config_dir.join(KEY_FILE);
    let used = settings.recovery.as_ref().and_then(|recovery| recovery.identity_file.as_ref());
    if used != Some(&copy) && copy.exists() {
        console.eprintln(format_args!(
            "Warning: the server no longer uses {}; remove it if you have that key elsewhere",
            copy.display()
        ));
    }
}

fn wait_for_cluster(settings: &Settings, limit: Duration, console: &mut Console<'_>) -> Result<()> {
    if limit.is_zero() {
        console.println("The service finds its cluster by itself. See 'consul status'.");
        return Ok(());
    }
    let address = readiness::http_address(settings).context(
        "The service is started, but has no plain HTTP to say whether the cluster serves; add -wait=0",
    )?;
    let mut start = QueuedStart::follow()?;
    let mut show = |reason: &str| console.eprintln(format_args!("Waiting: {reason}"));
    readiness::wait_for_cluster(&address, limit, &mut || start.is_done(), &mut show)?;
    console.println(format_args!("{} is ready.", settings.node.name));
    Ok(())
}

/// Names the directories of the cluster's backup that this server's files don't allow, which it knows only as a member.
fn warn_of_unnamed_stores(
    machine: &Machine,
    settings: &Settings,
    console: &mut Console<'_>,
) -> Result<()> {
    let member = machine.identity()?.and_then(|identity| identity.membership);
    let Some(member) = member.filter(|member| member.is_server) else { return Ok(()) };
    let used = server_backup::cluster_stores(settings, &member.cluster)?;
    let allowed = [&settings.backup.stores[..], &settings.backup.allowed[..]].concat();
    for store in stores::directories(&used) {
        if !allowed.iter().any(|place| store.starts_with(place)) {
            console.eprintln(format_args!(
                "Warning: this server could not take over the backup; repeat this command with -backup={}",
                quote(&store.to_string_lossy())
            ));
        }
    }
    Ok(())
}
