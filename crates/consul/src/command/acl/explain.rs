//! `consul acl why` and `who-can`. They evaluate rules here, so they need no secret of the tokens in question.

mod action;
mod sources;

use acl::{Action, Defaults, Verdict};
use anyhow::{Context as _, Result, ensure};
use client::{AclKind, AclObject, QueryOptions};
use model::{ANONYMOUS, ANONYMOUS_ACCESSOR, Access, Resource, Text, Uuid};
use serde::{Serialize, Serializer};
use serde_json::Value;

use self::sources::{Collector, has_legacy_rules, text};
use super::lookup::{Lookup, id_of};
use crate::flags::Parsed;
use crate::keys;
use crate::output::table::Table;
use crate::output::{to_json, wants_json};

/// The verdict for one token.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Explanation {
    #[serde(rename = "AccessorID")]
    accessor: String,
    description: String,
    #[serde(flatten, serialize_with = "as_in_the_api")]
    verdict: Verdict,
}

fn as_in_the_api<S: Serializer>(verdict: &Verdict, serializer: S) -> Result<S::Ok, S::Error> {
    api::verdict_body(verdict).serialize(serializer)
}

impl Explanation {
    fn new(token: &Value, verdict: Verdict) -> Self {
        let field = |name: &str| text(&token[name]).to_owned();
        Self { accessor: field("AccessorID"), description: field("Description"), verdict }
    }
}

/// Returns the output of `acl why`.
pub(super) async fn why(lookup: &Lookup<'_>, parsed: &Parsed) -> Result<String> {
    let action = action(lookup, parsed).await?;
    let token = Value::from(lookup.selected(AclKind::Token, parsed).await?);
    let Scope { datacenter, is_acl_datacenter, defaults } = scope(lookup).await?;
    let mut rules = Collector::new(lookup, &action, &datacenter).collect(&token).await?;
    // Other datacenters pass the read of a token that they lack on to the ACL datacenter.
    if token["Local"] == true && !is_acl_datacenter && !has_local_token(lookup, &token).await? {
        rules.rejection = Some("the token is local to another datacenter".to_owned());
    }
    let verdict = Verdict::new(&action, rules, defaults);
    if wants_json(parsed)? {
        return Ok(to_json(&Explanation::new(&token, verdict)));
    }
    let word = if verdict.allowed { "Allowed" } else { "Denied" };
    let mut lines =
        vec![format!("{word}: {action} in {datacenter}"), format!("Reason: {}", verdict.reason)];
    for (label, rules) in [
        ("Would deny if enforced", &verdict.would_deny),
        ("Overridden", &verdict.overridden),
        ("Only in other datacenters", &verdict.other_datacenters),
        ("Remove first, since deny wins", &verdict.conflicts),
    ] {
        lines.extend(rules.iter().map(|rule| format!("{label}: {rule}")));
    }
    if let Some(policy) = verdict.proposed_policy {
        lines.push("To allow it, link a policy with these rules:".to_owned());
        lines.extend(policy.lines().map(|line| format!("  {line}")));
    }
    Ok(Vec::from_iter(lines.iter().map(|line| telemetry::escape::field(line))).join("\n"))
}

/// Returns the output of `acl who-can`. It fails if a token can't be evaluated, since a short list would mislead an audit.
pub(super) async fn who_can(lookup: &Lookup<'_>, parsed: &Parsed) -> Result<String> {
    let action = action(lookup, parsed).await?;
    let mut tokens = lookup.client.acl_list(AclKind::Token, &lookup.options).await?.value;
    let Scope { datacenter, is_acl_datacenter, defaults } = scope(lookup).await?;
    let is_local = |token: &AclObject| token.get("Local") == Some(&Value::Bool(true));
    if !is_acl_datacenter && tokens.iter().any(is_local) && !has_replica(lookup).await? {
        tokens.retain(|token| !is_local(token));
    }
    let mut collector = Collector::new(lookup, &action, &datacenter);
    let mut allowed = Vec::new();
    for token in tokens.into_iter().map(Value::from) {
        ensure!(
            !has_legacy_rules(&token) || text(&token["AccessorID"]).parse() != Ok(Uuid::nil()),
            "reading the legacy token {} needs acl = \"write\", because its secret is no UUID",
            token["Description"]
        );
        let verdict = Verdict::new(&action, collector.collect(&token).await?, defaults);
        if verdict.allowed {
            allowed.push(Explanation::new(&token, verdict));
        }
    }
    if wants_json(parsed)? {
        return Ok(to_json(&allowed));
    }
    let mut table = Table::new(["AccessorID", "Description", "Reason"]);
    for it in &allowed {
        let denials =
            it.verdict.would_deny.iter().map(|rule| format!("; would deny if enforced: {rule}"));
        let reason = it.verdict.reason.clone() + &denials.collect::<Vec<_>>().concat();
        table.row([&it.accessor, &it.description, &reason]);
    }
    Ok(table.to_string())
}

/// Returns whether these arguments name an action.
pub(super) fn is_action(arguments: &[String]) -> bool {
    action::parse(arguments).is_ok()
}

/// Parses the arguments. The name of a key means what it means to `consul kv`.
async fn action(lookup: &Lookup<'_>, parsed: &Parsed) -> Result<Action> {
    let mut action = action::parse(&parsed.arguments)?;
    if action.resource == Resource::Key {
        let typed = action.name.to_string();
        let is_prefix = action.rule().is_prefix;
        let stored = keys::stored_name(lookup.client, &typed, is_prefix, &lookup.options).await;
        // The caller need not be able to read keys.
        action.name = stored.unwrap_or(keys::strip_slash(&typed)).into();
    }
    Ok(action)
}

/// Returns whether a datacenter other than the ACL datacenter has its own list of tokens.
async fn has_replica(lookup: &Lookup<'_>) -> Result<bool> {
    let status = lookup.client.acl_replication(&lookup.options.datacenter).await;
    Ok(status.context("reading the status of ACL replication")?.replicated_index > 0)
}

async fn has_local_token(lookup: &Lookup<'_>, token: &Value) -> Result<bool> {
    if !has_replica(lookup).await? {
        return Ok(false);
    }
    let listed = lookup.client.acl_list(AclKind::Token, &lookup.options).await?.value;
    Ok(listed.iter().any(|it| id_of(AclKind::Token, it) == token["AccessorID"]))
}

/// The datacenter in question, and the settings that decide there.
struct Scope {
    datacenter: String,
    is_acl_datacenter: bool,
    defaults: Defaults,
}

async fn scope(lookup: &Lookup<'_>) -> Result<Scope> {
    let body = lookup.client.document("/v1/agent/self", &[]).await;
    let own: Value = serde_json::from_slice(&body.context("reading the agent's ACL settings")?)?;
    let config = &own["Config"];
    let here = text(&config["Datacenter"]);
    let allows = if config["Server"] == true && config["ACLDatacenter"] == here {
        config["ACLDefaultPolicy"] == "allow"
    } else {
        let unknown = "this agent can't tell the default policy; set -http-addr to a server of the ACL datacenter";
        allows_by_default(lookup, here).await?.context(unknown)?
    };
    let access = if allows { Access::Write } else { Access::Deny };
    let named = Some(lookup.options.datacenter.as_str()).filter(|name| !name.is_empty());
    let datacenter = named.unwrap_or(here);
    Ok(Scope {
        datacenter: datacenter.to_owned(),
        // A client agent need not name the ACL datacenter.
        is_acl_datacenter: ["", datacenter].contains(&text(&config["ACLDatacenter"])),
        defaults: Defaults { access, version_8: config["ACLEnforceVersion8"] == true },
    })
}

/// Asks about an action for which the anonymous token has no rule, if there is one.
///
/// Only the default policy of the ACL datacenter's servers counts; other agents may be configured with another.
async fn allows_by_default(lookup: &Lookup<'_>, here: &str) -> Result<Option<bool>> {
    for resource in [Resource::Keyring, Resource::Event, Resource::Operator, Resource::Key] {
        let action =
            Action { resource, access: Access::Write, name: Text::default(), is_prefix: false };
        let mut collector = Collector::new(lookup, &action, here);
        let anonymous = collector.read(AclKind::Token, &ANONYMOUS_ACCESSOR.to_string()).await?;
        if collector.collect(&anonymous).await?.matching.is_empty() {
            let options = QueryOptions { token: ANONYMOUS.to_owned(), ..QueryOptions::default() };
            return Ok(Some(
                lookup.client.acl_allows(resource, "", action.access, &options).await?,
            ));
        }
    }
    Ok(None)
}
