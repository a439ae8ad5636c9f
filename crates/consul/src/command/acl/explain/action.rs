//! Parses the action that is asked about.

use acl::Action;
use anyhow::{Context as _, Result, bail, ensure};
use model::Resource;

/// Parses `RESOURCE ACCESS [NAME]`.
pub(super) fn parse(arguments: &[String]) -> Result<Action> {
    let [kind, access, name @ ..] = arguments else {
        bail!("expected RESOURCE ACCESS [NAME], such as: kv write app/x");
    };
    let resource = Resource::parse(if kind == "kv" { "key" } else { kind })
            .filter(|it| !matches!(it, Resource::Mesh | Resource::Peering))
            .context("RESOURCE must be kv, service, node, session, agent, event, query, keyring, operator or acl")?;
    let action = Action::new(resource, access, name.concat().into())
        .context("ACCESS must be read or write, or list or write-prefix for kv")?;
    let expected = if resource.is_named() { "needs a" } else { "takes no" };
    ensure!(name.len() == usize::from(resource.is_named()), "{kind} {expected} NAME");
    Ok(action)
}
