//! Applies the flags of `create` and `update` to a token, policy or role.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use client::{AclKind, AclObject};
use serde_json::{Value, json};

use super::lookup::Lookup;
use super::syntax::{
    Append, ChangeTemplates, Description, Grants, Name, NewToken, NoMerge, Roles, Rules, Templates,
    Variables,
};
use super::template_file;
use crate::console::Console;
use crate::flags::{Ordered, Parsed};
use crate::input::read_argument;

/// The largest file that is read. Servers have a lower limit.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The fields that list privileges.
const LISTS: [&str; 4] = ["Policies", "Roles", "ServiceIdentities", "NodeIdentities"];

/// The field that lists templated policies.
const TEMPLATES: &str = "TemplatedPolicies";

/// What the value of a flag names.
#[derive(Clone, Copy)]
enum Privilege {
    Name,
    Id(AclKind),
    Service,
    Node,
}

/// Returns the object with the changes of the flags.
pub(super) async fn apply(
    kind: AclKind,
    mut object: AclObject,
    parsed: &Parsed,
    lookup: &Lookup<'_>,
    console: &mut Console<'_>,
) -> Result<AclObject> {
    if NoMerge::read(parsed).no_merge {
        object.retain(|field, _| field == "Name");
    }
    let (token, policy) = (NewToken::read(parsed), Rules::read(parsed));
    let rules = policy.rules.map(|rules| read_rules(&rules, console)).transpose()?;
    let given = [
        ("Name", Name::read(parsed).name.map(Value::from)),
        ("Description", Description::read(parsed).description.map(Value::from)),
        ("AccessorID", token.accessor.map(Value::from)),
        ("SecretID", token.secret.map(Value::from)),
        ("ExpirationTTL", token.expires_ttl.map(|ttl| ttl.0.into())),
        ("Rules", rules.map(Value::from)),
        ("Datacenters", policy.valid_datacenter.map(Value::from)),
        ("Enforce", policy.enforce.map(Value::from)),
        ("Local", token.local.then_some(true.into())),
    ];
    object.extend(given.into_iter().filter_map(|(field, value)| Some((field.into(), value?))));
    apply_privileges(kind, &mut object, parsed, lookup).await?;
    apply_templates(&mut object, parsed)?;
    Ok(object)
}

fn apply_templates(object: &mut AclObject, parsed: &Parsed) -> Result<()> {
    let (new, change) = (Templates::read(parsed), ChangeTemplates::read(parsed));
    if !change.replace_templated_policy.is_empty()
        || !change.replace_templated_policy_file.is_empty()
    {
        object.remove(TEMPLATES);
    }
    let names =
        [new.templated_policy, change.append_templated_policy, change.replace_templated_policy]
            .concat();
    let given = Variables::read(parsed).var;
    ensure!(
        given.is_empty() || names.len() == 1,
        "-var needs exactly one templated policy; put several into a file"
    );
    for name in names {
        let mut policy = json!({"TemplateName": name});
        if !given.is_empty() {
            policy["TemplateVariables"] = variables(&given, ':')?;
        }
        append(object, TEMPLATES, policy);
    }
    for path in [
        new.templated_policy_file,
        change.append_templated_policy_file,
        change.replace_templated_policy_file,
    ]
    .concat()
    {
        for policy in
            template_file::read(Path::new(&path)).with_context(|| format!("reading {path}"))?
        {
            append(object, TEMPLATES, policy);
        }
    }
    Ok(())
}

/// Parses the variables of a template, each a name and a value around `separator`.
pub(super) fn variables(pairs: &[String], separator: char) -> Result<Value> {
    let parse = |pair: &String| {
        let (name, value) = pair
            .split_once(separator)
            .with_context(|| format!("invalid variable {pair:?}: expected name{separator}VALUE"))?;
        Ok((name.to_lowercase(), value.to_owned()))
    };
    pairs.iter().map(parse).collect()
}

/// Adds the policies, roles and identities of the flags. Those of a token replace their kind, unless they are appended.
async fn apply_privileges(
    kind: AclKind,
    object: &mut AclObject,
    parsed: &Parsed,
    lookup: &Lookup<'_>,
) -> Result<()> {
    let (grants, roles, more) = (Grants::read(parsed), Roles::read(parsed), Append::read(parsed));
    let policies = [
        (Privilege::Name, &grants.policy_name, &more.append_policy_name),
        (Privilege::Id(AclKind::Policy), &grants.policy_id, &more.append_policy_id),
    ];
    let roles = [
        (Privilege::Name, &roles.role_name, &more.append_role_name),
        (Privilege::Id(AclKind::Role), &roles.role_id, &more.append_role_id),
    ];
    let services = [(Privilege::Service, &grants.service_identity, &more.append_service_identity)];
    let nodes = [(Privilege::Node, &grants.node_identity, &more.append_node_identity)];
    let lists = [
        (&policies[..], more.merge_policies),
        (&roles[..], more.merge_roles),
        (&services[..], more.merge_service_identities),
        (&nodes[..], more.merge_node_identities),
    ];
    for (field, (flags, merges)) in LISTS.into_iter().zip(lists) {
        let replaces = kind == AclKind::Token && !merges;
        if replaces && let Some((_, set, _)) = flags.iter().find(|(_, set, _)| !set.is_empty()) {
            let (flag, appends) = (set.name, flags.iter().any(|(.., added)| !added.is_empty()));
            ensure!(!appends, "-{flag} replaces {field}, so it can't be combined with appending");
            object.remove(field);
        }
        let flags = flags.iter().flat_map(|&(named, set, added)| [(named, set), (named, added)]);
        for (named, value) in Ordered::merge(flags) {
            append(object, field, privilege(named, value, lookup).await?);
        }
    }
    Ok(())
}

/// Rejects a new object that lacks a required flag.
pub(super) fn check_new(kind: AclKind, object: &AclObject) -> Result<()> {
    if kind == AclKind::Token {
        let has_privileges =
            LISTS.iter().chain([&TEMPLATES]).any(|field| object.contains_key(*field));
        ensure!(has_privileges, "at least one policy, role or identity is required");
    } else {
        ensure!(object.contains_key("Name"), "-name is required");
    }
    Ok(())
}

/// Reads the value of `-rules`: the rules, `@FILE` or `-`.
fn read_rules(value: &str, console: &mut Console<'_>) -> Result<String> {
    let is_bare_path = value != "-" && !value.starts_with('@') && Path::new(value).is_file();
    ensure!(
        !is_bare_path,
        "{value} is a file; write -rules=@{} to read it",
        wire::shell::quote(value)
    );
    read_text(value, console)
}

/// Reads the value of a flag: a text, `@FILE` or `-`. An empty file is an error, since a failed template leaves one.
pub(super) fn read_text(value: &str, console: &mut Console<'_>) -> Result<String> {
    let bytes = read_argument(value, FILE_BYTES_MAX, console)?;
    let text = wire::text::decode(&bytes).with_context(|| format!("reading {value}"))?;
    let source = if value == "-" { Some("standard input") } else { value.strip_prefix('@') };
    if let Some(source) = source.filter(|_| text.trim().is_empty()) {
        bail!("{source} is empty, so nothing was changed");
    }
    Ok(text.into_owned())
}

async fn privilege(named: Privilege, value: &str, lookup: &Lookup<'_>) -> Result<Value> {
    Ok(match (named, value.split_once(':')) {
        (Privilege::Id(kind), _) => json!({"ID": lookup.complete_id(kind, value).await?}),
        (Privilege::Service, None) => json!({"ServiceName": value}),
        (Privilege::Service, Some((name, datacenters))) => {
            json!({"ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>()})
        }
        (Privilege::Node, Some((name, datacenter))) => {
            json!({"NodeName": name, "Datacenter": datacenter})
        }
        (Privilege::Node, None) => bail!("invalid node identity {value:?}: expected NAME:DC"),
        (Privilege::Name, _) => json!({"Name": value}),
    })
}

/// Adds an element to a list, in place of one for the same policy, role, service or node.
fn append(object: &mut AclObject, field: &str, new: Value) {
    let mut list = object.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
    let key = ["ID", "Name", "ServiceName"].into_iter().find(|key| !new[key].is_null());
    list.retain(|old| key.map_or(*old != new, |key| old[key] != new[key]));
    list.push(new);
    object.insert(field.into(), list.into());
}
