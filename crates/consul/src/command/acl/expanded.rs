//! `consul acl token read -expanded`: a token with the rules of its policies, roles and identities.

use std::fmt::Write as _;

use acl::RuleSources;
use client::AclObject;
use model::{NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text};
use serde_json::Value;

use super::print::{self, plain, privilege};

/// Describes what an expanded token grants, in the layout of a current Consul.
pub(super) fn describe(token: &AclObject) -> String {
    let token = Value::from(token.clone());
    let mut text = String::new();
    write_grants(&mut text, "", &token, &token);
    write_list(&mut text, "", "Roles", &token, |text, indent, link| {
        let role = find(&token["ExpandedRoles"], link);
        write_head(text, indent, "Role", role);
        write_grants(text, &format!("{indent}\t"), role, &token);
    });
    let [agent, default, down] = ["ResolvedByAgent", "AgentACLDefaultPolicy", "AgentACLDownPolicy"]
        .map(|field| plain(&token[field]));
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
        let policy = find(&token["ExpandedPolicies"], link);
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
            name: print::template_variable(identity).into(),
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
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn shows_the_rules_behind_roles_and_identities() {
        let token = r#"{"AccessorID":"t","Roles":[{"ID":"r"}],"NodeIdentities":[{"NodeName":"n","Datacenter":"dc2"}],
            "ExpandedRoles":[{"ID":"r","Name":"ops","Policies":[{"ID":"p"}]}],
            "ExpandedPolicies":[{"ID":"p","Name":"all","Rules":"acl = \"read\""}],
            "ResolvedByAgent":"a","AgentACLDefaultPolicy":"deny"}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(token));
        let (status, output) = mock.run("acl token read", "-self -expanded");
        assert_eq!(
            mock.request_lines(),
            ["GET /v1/acl/token/self", "GET /v1/acl/token/t?expanded=true"]
        );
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
