//! Fetches the roles and policies of tokens, and compiles them with the servers' parsers.

use std::collections::BTreeMap;

use acl::{Action, RuleSources, SourcedRule, TokenRules, legacy, policy};
use anyhow::{Context as _, Result};
use client::AclKind;
use jiff::Timestamp;
use model::{NodeIdentity, Privileges, Rule, ServiceIdentity, TemplatedPolicy, Text, TokenKind};
use serde_json::Value;

use crate::command::acl::lookup::Lookup;

/// Collects the rules for one action. Each role and policy is fetched once.
pub(super) struct Collector<'a> {
    lookup: &'a Lookup<'a>,
    action: &'a Action,
    datacenter: &'a str,
    roles: BTreeMap<String, Value>,
    policies: BTreeMap<String, Source>,
}

/// A policy or identity.
#[derive(Clone)]
struct Source {
    name: String,
    /// The rules that match the action, or the syntax error.
    rules: Result<Vec<Rule>, String>,
    applies_here: bool,
    is_enforced: bool,
}

impl<'a> Collector<'a> {
    pub(super) fn new(lookup: &'a Lookup<'a>, action: &'a Action, datacenter: &'a str) -> Self {
        Self { lookup, action, datacenter, roles: BTreeMap::new(), policies: BTreeMap::new() }
    }

    pub(super) async fn collect(&mut self, token: &Value) -> Result<TokenRules> {
        let mut rules = TokenRules::default();
        let expiry = text(&token["ExpirationTime"]).parse::<Timestamp>().ok();
        if let Some(time) = expiry.filter(|time| *time <= Timestamp::now()) {
            rules.rejection = Some(format!("the token expired at {time}"));
        }
        if has_legacy_rules(token) {
            self.add_legacy(token, &mut rules).await?;
        }
        self.add_grants(token, "", &mut rules).await?;
        for link in list(&token["Roles"]) {
            let id = text(&link["ID"]);
            if !self.roles.contains_key(id) {
                let role = self.read(AclKind::Role, id).await?;
                self.roles.insert(id.to_owned(), role);
            }
            let role = self.roles[id].clone();
            self.add_grants(&role, &format!(" of role {}", role["Name"]), &mut rules).await?;
        }
        Ok(rules)
    }

    pub(super) async fn read(&self, kind: AclKind, id: &str) -> Result<Value> {
        let answer = self.lookup.client.acl_read(kind, id, &self.lookup.options).await;
        Ok(answer.with_context(|| format!("reading {} {id}", kind.as_str()))?.value.into())
    }

    async fn add_legacy(&self, token: &Value, to: &mut TokenRules) -> Result<()> {
        // The list of tokens has no rules.
        let written = match token.get("Rules") {
            Some(rules) => rules.clone(),
            None => self.read(AclKind::Token, text(&token["AccessorID"])).await?["Rules"].take(),
        };
        let rules = legacy::read_effective(text(&written).as_bytes()).map(|rules| {
            to.legacy =
                rules.into_iter().map(|((kind, name), it)| Rule::prefix(kind, name, it)).collect();
            self.matching(to.legacy.clone())
        });
        let rules = rules.map_err(|error| error.to_string());
        Source {
            name: "the token's legacy rules".to_owned(),
            rules,
            applies_here: true,
            is_enforced: true,
        }
        .add("", to);
        Ok(())
    }

    /// Adds the policies and identities of a token or role. `suffix` names the role.
    async fn add_grants(
        &mut self,
        holder: &Value,
        suffix: &str,
        to: &mut TokenRules,
    ) -> Result<()> {
        for link in list(&holder["Policies"]) {
            self.policy(text(&link["ID"])).await?.add(suffix, to);
        }
        let here = Text::from(self.datacenter);
        for (name, identity, privileges) in identities(holder, &here) {
            let rules = RuleSources::identities_of(&privileges, &here);
            let applies_here = self.applies_here(identity);
            Source { name, rules: Ok(self.matching(rules)), applies_here, is_enforced: true }
                .add(suffix, to);
        }
        Ok(())
    }

    async fn policy(&mut self, id: &str) -> Result<Source> {
        if let Some(source) = self.policies.get(id) {
            return Ok(source.clone());
        }
        let object = self.read(AclKind::Policy, id).await?;
        let source = Source {
            name: format!("policy {}", object["Name"]),
            rules: policy::parse(text(&object["Rules"]).as_bytes())
                .map(|it| self.matching(it.rules))
                .map_err(|error| error.to_string()),
            applies_here: self.applies_here(&object),
            is_enforced: object["Enforce"] != false,
        };
        self.policies.insert(id.to_owned(), source.clone());
        Ok(source)
    }

    fn matching(&self, rules: impl IntoIterator<Item = Rule>) -> Vec<Rule> {
        rules.into_iter().filter(|rule| self.action.matches(rule)).collect()
    }

    fn applies_here(&self, object: &Value) -> bool {
        let scope =
            object.get("Datacenter").map_or(list(&object["Datacenters"]), std::slice::from_ref);
        scope.is_empty() || scope.iter().any(|name| text(name) == self.datacenter)
    }
}

impl Source {
    fn add(self, suffix: &str, to: &mut TokenRules) {
        let source = self.name + suffix;
        match self.rules {
            Ok(rules) => {
                let target = if self.applies_here { &mut to.matching } else { &mut to.elsewhere };
                target.extend(rules.into_iter().map(|rule| SourcedRule {
                    rule,
                    source: source.clone(),
                    is_enforced: self.is_enforced,
                }));
            }
            Err(cause) if self.applies_here => {
                to.rejection = Some(format!("{source} can't be compiled: {cause}"));
            }
            Err(_) => {}
        }
    }
}

/// Returns each identity's name and JSON, and its privileges as if it applied `here`.
fn identities<'a>(holder: &'a Value, here: &Text) -> Vec<(String, &'a Value, Privileges)> {
    let services = list(&holder["ServiceIdentities"]).iter().map(|it| {
        let service =
            ServiceIdentity { name: text(&it["ServiceName"]).into(), datacenters: Vec::new() };
        let privileges = Privileges { service_identities: vec![service], ..Privileges::default() };
        (format!("service identity {}", it["ServiceName"]), it, privileges)
    });
    let nodes = list(&holder["NodeIdentities"]).iter().map(|it| {
        let node = NodeIdentity { name: text(&it["NodeName"]).into(), datacenter: here.clone() };
        let privileges = Privileges { node_identities: vec![node], ..Privileges::default() };
        (format!("node identity {}", it["NodeName"]), it, privileges)
    });
    let templates = list(&holder["TemplatedPolicies"]).iter().map(|it| {
        let template = TemplatedPolicy {
            template: text(&it["TemplateName"]).into(),
            name: text(&it["TemplateVariables"]["Name"]).into(),
            ..TemplatedPolicy::default()
        };
        let privileges = Privileges { templates: vec![template], ..Privileges::default() };
        (format!("templated policy {}", it["TemplateName"]), it, privileges)
    });
    services.chain(nodes).chain(templates).collect()
}

/// Legacy management tokens have none; the API shows them with `global-management`.
pub(super) fn has_legacy_rules(token: &Value) -> bool {
    token["Legacy"] == true
        && token["Type"].as_str().map(TokenKind::from) != Some(TokenKind::Management)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
