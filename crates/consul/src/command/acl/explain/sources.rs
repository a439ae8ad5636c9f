//! Fetches the roles and policies of tokens, and compiles them with the servers' parsers.

use std::collections::BTreeMap;

use acl::{Action, MatchingRules, Question, TokenRules};
use anyhow::{Context as _, Result};
use client::AclKind;
use jiff::Timestamp;
use model::{
    AclPolicy, NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text, TokenKind,
};
use serde_json::Value;

use crate::command::acl::lookup::Lookup;

/// Collects the rules for one action. Each role and policy is fetched once.
pub(super) struct Collector<'a> {
    lookup: &'a Lookup<'a>,
    action: &'a Action,
    datacenter: Text,
    roles: BTreeMap<String, Value>,
    policies: BTreeMap<String, MatchingRules>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(lookup: &'a Lookup<'a>, action: &'a Action, datacenter: &str) -> Self {
        let datacenter = datacenter.into();
        Self { lookup, action, datacenter, roles: BTreeMap::new(), policies: BTreeMap::new() }
    }

    pub(super) async fn collect(&mut self, token: &Value) -> Result<TokenRules> {
        let mut rules = TokenRules::default();
        let expiry = text(&token["ExpirationTime"]).parse::<Timestamp>().ok();
        if let Some(time) = expiry.filter(|time| *time <= Timestamp::now()) {
            rules.rejection = Some(format!("the token expired at {time}"));
        }
        if has_legacy_rules(token) {
            // The list of tokens has no rules.
            let written = match token.get("Rules") {
                Some(rules) => rules.clone(),
                None => {
                    self.read(AclKind::Token, text(&token["AccessorID"])).await?["Rules"].take()
                }
            };
            self.question().add_legacy(text(&written).as_bytes(), &mut rules);
        }
        self.add_grants(token, None, &mut rules).await?;
        for link in list(&token["Roles"]) {
            let id = text(&link["ID"]);
            if !self.roles.contains_key(id) {
                let role = self.read(AclKind::Role, id).await?;
                self.roles.insert(id.to_owned(), role);
            }
            let role = self.roles[id].clone();
            self.add_grants(&role, Some(&text(&role["Name"]).into()), &mut rules).await?;
        }
        Ok(rules)
    }

    pub(super) async fn read(&self, kind: AclKind, id: &str) -> Result<Value> {
        let answer = self.lookup.client.acl_read(kind, id, &self.lookup.options).await;
        Ok(answer.with_context(|| format!("reading {} {id}", kind.as_str()))?.value.into())
    }

    fn question(&self) -> Question<'_> {
        Question { action: self.action, datacenter: &self.datacenter }
    }

    /// Adds the policies and identities of a token, or of its role with this name.
    async fn add_grants(
        &mut self,
        holder: &Value,
        role: Option<&Text>,
        to: &mut TokenRules,
    ) -> Result<()> {
        for id in list(&holder["Policies"]).iter().map(|link| text(&link["ID"])) {
            if !self.policies.contains_key(id) {
                let policy = policy(&self.read(AclKind::Policy, id).await?);
                self.policies.insert(id.to_owned(), self.question().policy(&policy));
            }
            self.policies[id].add(role, to);
        }
        self.question().add_identities(&identities(holder), role, to);
        Ok(())
    }
}

fn policy(object: &Value) -> AclPolicy {
    AclPolicy {
        name: text(&object["Name"]).into(),
        rules: text(&object["Rules"]).into(),
        datacenters: datacenters(object),
        enforce: object["Enforce"].as_bool(),
        ..AclPolicy::default()
    }
}

/// Returns the identities and templated policies of a token or role.
fn identities(holder: &Value) -> Privileges {
    let services = list(&holder["ServiceIdentities"]).iter().map(|it| ServiceIdentity {
        name: text(&it["ServiceName"]).into(),
        datacenters: datacenters(it),
    });
    let nodes = list(&holder["NodeIdentities"]).iter().map(|it| NodeIdentity {
        name: text(&it["NodeName"]).into(),
        datacenter: text(&it["Datacenter"]).into(),
    });
    let templates = list(&holder["TemplatedPolicies"]).iter().map(|it| TemplatedPolicy {
        template: text(&it["TemplateName"]).into(),
        name: crate::command::acl::print::template_variable(it).into(),
        datacenters: datacenters(it),
        ..TemplatedPolicy::default()
    });
    Privileges {
        service_identities: services.collect(),
        node_identities: nodes.collect(),
        templates: templates.collect(),
        ..Privileges::default()
    }
}

fn datacenters(object: &Value) -> Vec<Text> {
    list(&object["Datacenters"]).iter().map(|name| text(name).into()).collect()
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
