//! Gathers what the settings ask for and what the data directory holds. [`authority::start::decide`] chooses the way.

use std::path::Path;

use anyhow::Result;
use authority::directory::Identity;
use authority::join_token::Invitation;
use authority::start::{self, Asked, Found, Start};
use config::Settings;
use data_dir::{earlier, has_log};
use identity::{join_token, secured};
use telemetry::logging::print_notice;

use crate::staging;

/// Decides how an agent starts in `dir`. With `-restore`, `restore` says whether `-clone` is set too.
pub(crate) fn decide(
    settings: &Settings,
    dir: &Path,
    identity: Option<&Identity>,
    restore: Option<bool>,
) -> Result<Start> {
    let wanted = &settings.identity;
    let asked = Asked {
        is_server: settings.server.enabled,
        init: wanted.init,
        restore,
        // Every server has a lasting token, also the one that a person rebuilds the cluster on.
        has_join_token: wanted.has_join_token()
            && !(restore.is_some() && join_token::lasting(settings).is_some()),
        auto_encrypt: wanted.auto_encrypt,
    };
    let is_rebuilding = staging::is_begun(dir);
    let is_member = identity.is_some_and(|identity| identity.membership.is_some());
    // Reading a log takes time, so it is read only if it can change the decision.
    let is_log_decisive = !is_member && (wanted.enrolls() || is_rebuilding);
    let found = Found {
        identity,
        is_secured: secured::is_secured(dir) && !earlier::has_partial_log(dir),
        has_log: is_log_decisive && has_log(dir),
        is_rebuilding,
    };
    Ok(start::decide(dir, found, asked)?)
}

/// Says which settings have no effect, since the data directory has a cluster. Fails if they name another one.
pub(crate) fn warn_of_ignored(
    settings: &Settings,
    dir: &Path,
    identity: &Identity,
    restores: bool,
) -> Result<()> {
    if restores {
        print_notice(
            "==> WARNING: -restore is ignored, because the data directory was already restored",
        );
    }
    if let Ok(text) = join_token::read(settings)
        && let Ok(token) = text.parse::<Invitation>()
        && let Some(warning) = start::check_token(identity, dir, &token.root_hash)?
    {
        print_notice(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}
