//! Decides an action as the servers do, and finds the rules that are responsible.

use std::fmt;

use anyhow::{Context as _, Result, bail, ensure};
use model::{Access, Permissions, Policy, Resource, Rule, Text, go_quoted};
use serde::{Serialize, Serializer};

/// An access to one resource.
pub(super) struct Action {
    pub(super) resource: Resource,
    pub(super) access: Access,
    pub(super) name: Text,
}

impl Action {
    /// Parses `RESOURCE ACCESS [NAME]`.
    pub(super) fn parse(arguments: &[String]) -> Result<Self> {
        let [kind, access, name @ ..] = arguments else {
            bail!("expected RESOURCE ACCESS [NAME], such as: kv write app/x");
        };
        let resource = Resource::parse(if kind == "kv" { "key" } else { kind })
            .filter(|it| !matches!(it, Resource::Mesh | Resource::Peering))
            .context("RESOURCE must be kv, service, node, session, agent, event, query, keyring, operator or acl")?;
        let access = match access.as_str() {
            "read" => Access::Read,
            "write" => Access::Write,
            "list" if resource == Resource::Key => Access::List,
            _ => bail!("ACCESS must be read or write, or list for kv"),
        };
        let expected = if resource.is_named() { "needs a" } else { "takes no" };
        ensure!(name.len() == usize::from(resource.is_named()), "{kind} {expected} NAME");
        Ok(Self { resource, access, name: name.concat().into() })
    }

    pub(super) fn matches(&self, rule: &Rule) -> bool {
        rule.resource == self.resource
            && if rule.is_prefix {
                self.name.starts_with(&rule.name)
            } else {
                self.name == rule.name
            }
    }

    /// Returns the narrowest rule that allows it.
    fn rule(&self) -> Rule {
        let exact = Rule::exact(self.resource, self.name.clone(), self.access);
        Rule { is_prefix: !self.resource.is_named(), ..exact }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.access.as_str(), self.resource.as_str())?;
        if self.resource.is_named() {
            write!(f, " {}", go_quoted(&self.name))?;
        }
        Ok(())
    }
}

/// A rule, and the policy or identity that has it.
#[derive(Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SourcedRule {
    #[serde(serialize_with = "serialize_rule")]
    pub(super) rule: Rule,
    pub(super) source: String,
}

impl fmt::Display for SourcedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", to_hcl(&self.rule), self.source)
    }
}

fn serialize_rule<S: Serializer>(rule: &Rule, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&to_hcl(rule))
}

fn to_hcl(rule: &Rule) -> String {
    let (kind, access) = (rule.resource.as_str(), rule.access.as_str());
    if !rule.resource.is_named() {
        return format!("{kind} = \"{access}\"");
    }
    let suffix = if rule.is_prefix { "_prefix" } else { "" };
    // In HCL, `${` suspends quotes and escapes.
    let name = go_quoted(&rule.name).replace("${", "\\u0024{");
    format!("{kind}{suffix} {name} {{ policy = \"{access}\" }}")
}

/// The rules of a token.
#[derive(Default)]
pub(super) struct TokenRules {
    /// The rules that match the action.
    pub(super) matching: Vec<SourcedRule>,
    /// The rules that would match in another datacenter.
    pub(super) elsewhere: Vec<SourcedRule>,
    /// All rules of a legacy token, which it loses when it gets a policy.
    pub(super) legacy: Vec<Rule>,
    /// Why the servers reject the token.
    pub(super) rejection: Option<String>,
}

/// The settings of the cluster that decide besides the rules.
#[derive(Clone, Copy)]
pub(super) struct Defaults {
    pub(super) access: Access,
    pub(super) version_8: bool,
}

/// Whether an action is allowed, and why.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) reason: String,
    /// Matching rules that lose against the deciding one.
    pub(super) overridden: Vec<SourcedRule>,
    pub(super) other_datacenters: Vec<SourcedRule>,
    /// The `deny` rules that would win against the proposed policy.
    pub(super) conflicts: Vec<SourcedRule>,
    pub(super) proposed_policy: Option<String>,
}

impl Verdict {
    pub(super) fn new(action: &Action, token: TokenRules, defaults: Defaults) -> Self {
        let TokenRules { mut matching, elsewhere, legacy, rejection } = token;
        if let Some(reason) = rejection {
            return Self { reason, ..Self::default() };
        }
        let policy = Policy::merge(matching.iter().map(|it| it.rule.clone()), defaults.access);
        let granted = policy.access(action.resource, &action.name);
        let permissions = Permissions::limited(policy, defaults.version_8);
        let allowed = permissions.allows(action.resource, &action.name, action.access);
        let mut verdict = Self { allowed, other_datacenters: elsewhere, ..Self::default() };
        if !allowed {
            verdict.propose(&action.rule(), &matching, &legacy);
        }
        matching
            .sort_by_key(|it| (!it.rule.is_prefix, it.rule.name.len(), it.rule.access == granted));
        verdict.reason = if action.resource.requires_version_8() && !defaults.version_8 {
            format!(
                "{} rules are not enforced without acl_enforce_version_8",
                action.resource.as_str()
            )
        } else if let Some(deciding) = matching.pop() {
            deciding.to_string()
        } else if action.resource == Resource::Acl {
            "no rule matches, and the default policy never grants acl".to_owned()
        } else {
            format!(
                "no rule matches, and the default policy is {}",
                if allowed { "allow" } else { "deny" }
            )
        };
        Self {
            overridden: matching.into_iter().filter(|it| it.rule.access != granted).collect(),
            ..verdict
        }
    }

    fn propose(&mut self, missing: &Rule, matching: &[SourcedRule], legacy: &[Rule]) {
        let denial = Rule { access: Access::Deny, ..missing.clone() };
        let mut lines = vec![to_hcl(missing)];
        if legacy.is_empty() {
            self.conflicts = matching.iter().filter(|it| it.rule == denial).cloned().collect();
        } else {
            lines.push("# The token's legacy rules, which end when it gets a policy:".to_owned());
            lines.extend(legacy.iter().filter(|rule| **rule != denial).map(to_hcl));
        }
        self.proposed_policy = Some(lines.join("\n") + "\n");
    }
}
