//! `consul acl token read -expanded`: a token with the rules of its policies, roles and identities.
//!
//! The command reads the linked objects itself, so it works with agents of every release.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use acl::RuleSources;
use anyhow::{Context as _, Result};
use client::{AclKind, AclObject};
use model::{NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text};
use serde_json::Value;

use super::lookup::Lookup;
use super::print::{plain, privilege};

const POLICIES: &str = "ExpandedPolicies";
const ROLES: &str = "ExpandedRoles";

/// The fields that the agent's configuration adds, each with its name in `/v1/agent/self`.
const AGENT_FIELDS: [(&str, &str); 3] = [
    ("ResolvedByAgent", "NodeName"),
    ("AgentACLDefaultPolicy", "ACLDefaultPolicy"),
    ("AgentACLDownPolicy", "ACLDownPolicy"),
];

/// Adds the fields of an expanded token of a current Consul.
pub(super) async fn expand(lookup: &Lookup<'_>, mut token: AclObject) -> Result<AclObject> {
    let own = Value::from(token.clone());
    let roles = read_linked(lookup, AclKind::Role, list(&own["Roles"])).await?;
    let links = roles.iter().chain([&own]).flat_map(|holder| list(&holder["Policies"]));
    let policies = read_linked(lookup, AclKind::Policy, links).await?;
    token.extend([(POLICIES.to_owned(), policies.into()), (ROLES.to_owned(), roles.into())]);
    let agent: Value = match lookup.client.document("/v1/agent/self", &[]).await {
        Ok(body) => serde_json::from_slice(&body)?,
        // Reading tokens doesn't imply reading the agent.
        Err(client::Error::Unexpected { code: 403, .. }) => return Ok(token),
        Err(error) => return Err(error).context("reading the agent's ACL settings"),
    };
    token.extend(AGENT_FIELDS.map(|(field, name)| (field.into(), agent["Config"][name].clone())));
    Ok(token)
}

async fn read_linked<'a>(
    lookup: &Lookup<'_>,
    kind: AclKind,
    links: impl IntoIterator<Item = &'a Value>,
) -> Result<Vec<Value>> {
    let ids: BTreeSet<String> = links.into_iter().map(|link| plain(&link["ID"])).collect();
    let mut objects = Vec::new();
    for id in ids {
        let answer = lookup.client.acl_read(kind, &id, &lookup.options).await;
        objects
            .push(answer.with_context(|| format!("reading {} {id}", kind.as_str()))?.value.into());
    }
    Ok(objects)
}

/// Describes what an expanded token grants, in the layout of a current Consul.
pub(super) fn describe(token: &AclObject) -> String {
    let token = Value::from(token.clone());
    let mut text = String::new();
    write_grants(&mut text, "", &token, &token);
    write_list(&mut text, "", "Roles", &token, |text, indent, link| {
        let role = find(&token[ROLES], link);
        write_head(text, indent, "Role", role);
        write_grants(text, &format!("{indent}\t"), role, &token);
    });
    let [agent, default, down] = AGENT_FIELDS.map(|(field, _)| {
        token[field].as_str().unwrap_or("(unknown without permission to read the agent)")
    });
    let _ = write!(
        text,
        "=== End of Authorizer Layer 0: Token ===\n\
         === Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===\n\
         Resolved By Agent: {agent:?}\n\n\
         Default Policy: {default}\n\tDescription: Decides where no rule matches\n\n\
         Down Policy: {down}\n\tDescription: Applies while the token can't be resolved\n"
    );
    text
}

/// Writes the policies and identities of a token or role.
fn write_grants(text: &mut String, indent: &str, holder: &Value, token: &Value) {
    write_list(text, indent, "Policies", holder, |text, indent, link| {
        let policy = find(&token[POLICIES], link);
        write_head(text, indent, "Policy", policy);
        write_rules(text, indent, &plain(&policy["Rules"]));
    });
    for label in ["Service Identities", "Node Identities", "Templated Policies"] {
        write_list(text, indent, label, holder, |text, indent, identity| {
            let _ = writeln!(text, "{indent}Name: {}", privilege(identity));
            write_rules(text, indent, &identity_rules(identity));
        });
    }
}

/// Writes the heading and the items of a list that isn't empty. Without its blanks, `label` is the name of its field.
fn write_list(
    text: &mut String,
    indent: &str,
    label: &str,
    holder: &Value,
    write_item: impl Fn(&mut String, &str, &Value),
) {
    let items = list(&holder[label.replace(' ', "")]);
    if !items.is_empty() {
        let _ = writeln!(text, "{indent}{label}:");
    }
    for item in items {
        write_item(text, &format!("{indent}\t"), item);
    }
}

fn write_head(text: &mut String, indent: &str, kind: &str, object: &Value) {
    let [name, id, description] = ["Name", "ID", "Description"]
        .map(|field| telemetry::escape::field(&plain(&object[field])).into_owned());
    let _ = writeln!(
        text,
        "{indent}{kind} Name: {name}\n{indent}\tID: {id}\n{indent}\tDescription: {description}"
    );
}

fn write_rules(text: &mut String, indent: &str, rules: &str) {
    let _ = writeln!(text, "{indent}\tRules:");
    for line in rules.trim().lines() {
        let _ = writeln!(text, "{indent}\t\t{line}");
    }
    text.push('\n');
}

/// Returns the rules that an identity or templated policy grants in the datacenters where it applies.
fn identity_rules(identity: &Value) -> String {
    let field = |value: &Value| Text::from(plain(value));
    let mut privileges = Privileges::default();
    if let Some(name) = identity.get("ServiceName") {
        let service = ServiceIdentity { name: field(name), datacenters: Vec::new() };
        privileges.service_identities.push(service);
    } else if let Some(name) = identity.get("NodeName") {
        let node = NodeIdentity { name: field(name), datacenter: Text::default() };
        privileges.node_identities.push(node);
    } else {
        privileges.templates.push(TemplatedPolicy {
            template: field(&identity["TemplateName"]),
            name: field(&identity["TemplateVariables"]["Name"]),
            ..TemplatedPolicy::default()
        });
    }
    let rules = RuleSources::identities_of(&privileges, &Text::default());
    rules.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn find<'a>(objects: &'a Value, link: &'a Value) -> &'a Value {
    list(objects).iter().find(|object| object["ID"] == link["ID"]).unwrap_or(link)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn shows_the_rules_behind_roles_and_identities() {
        let mock = MockAgent::tcp(|request| {
            MockResponse::ok(match request.line.as_str() {
                "GET /v1/acl/token/self" => {
                    r#"{"AccessorID":"t","Roles":[{"ID":"r"}],"NodeIdentities":[{"NodeName":"n","Datacenter":"dc2"}]}"#
                }
                "GET /v1/acl/role/r" => r#"{"ID":"r","Name":"ops","Policies":[{"ID":"p"}]}"#,
                "GET /v1/acl/policy/p" => r#"{"ID":"p","Name":"all","Rules":"acl = \"read\""}"#,
                _ => r#"{"Config":{"NodeName":"a","ACLDefaultPolicy":"deny"}}"#,
            })
        });
        let (status, output) = mock.run("acl token read", "-self -expanded");
        assert_eq!(status, 0, "{output}");
        for part in [
            "AccessorID:       t\nNode Identities:\n\tName: n (Datacenter: dc2)\n\t\tRules:\n",
            "\t\t\tnode \"n\" { policy = \"write\" }\n",
            "Roles:\n\tRole Name: ops\n\t\tID: r\n",
            "\t\tPolicies:\n\t\t\tPolicy Name: all\n",
            "\t\t\t\t\tacl = \"read\"\n",
            "Resolved By Agent: \"a\"\n\nDefault Policy: deny\n",
        ] {
            assert!(output.contains(part), "{part} in\n{output}");
        }
        let (_, json) = mock.run("acl token read", "-self -expanded -format=json");
        let token: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(token["ExpandedPolicies"][0]["Name"], "all");
    }
}
