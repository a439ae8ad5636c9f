//! Decides an action as the servers do, and finds the rules that are responsible.

use std::fmt;

use anyhow::{Context as _, Result, bail, ensure};
use model::{Access, AclAction, DryRun, Resource, Rule, Text, go_quoted};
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
    #[serde(skip)]
    pub(super) is_enforced: bool,
}

impl fmt::Display for SourcedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.rule, self.source)
    }
}

fn serialize_rule<S: Serializer>(rule: &Rule, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(rule)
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
    /// The rules of unenforced policies that would deny an allowed action.
    pub(super) would_deny: Vec<SourcedRule>,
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
        let (granted, would_deny) = evaluate(action, &matching, defaults.access);
        let is_exempt = action.resource.requires_version_8() && !defaults.version_8;
        let allowed = is_exempt || granted >= action.access;
        // An unenforced rule decides nothing where it would take access away.
        matching.retain(|it| it.is_enforced || it.rule.access >= granted.max(Access::Read));
        let mut verdict = Self { allowed, other_datacenters: elsewhere, ..Self::default() };
        if !allowed {
            verdict.propose(&action.rule(), &matching, &legacy);
        } else if !is_exempt {
            verdict.would_deny = would_deny;
        }
        matching
            .sort_by_key(|it| (!it.rule.is_prefix, it.rule.name.len(), it.rule.access == granted));
        verdict.reason = if is_exempt {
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
        let mut lines = vec![missing.to_string()];
        if legacy.is_empty() {
            self.conflicts = matching.iter().filter(|it| it.rule == denial).cloned().collect();
        } else {
            lines.push("# The token's legacy rules, which end when it gets a policy:".to_owned());
            lines.extend(legacy.iter().filter(|rule| **rule != denial).map(Rule::to_string));
        }
        self.proposed_policy = Some(lines.join("\n") + "\n");
    }
}

/// Returns the access that the rules grant, and the unenforced rules that would deny the action if that suffices.
fn evaluate(action: &Action, rules: &[SourcedRule], default: Access) -> (Access, Vec<SourcedRule>) {
    let enforced =
        Vec::from_iter(rules.iter().filter(|it| it.is_enforced).map(|it| it.rule.clone()));
    let unenforced = (rules.iter().filter(|it| !it.is_enforced))
        .map(|it| (it.rule.clone(), Text::from(it.source.as_str())));
    let dry_run = DryRun::new(&enforced, &Vec::from_iter(unenforced), default);
    let (resource, name, access) = (action.resource, action.name.as_bytes(), action.access);
    let found = dry_run.would_deny(AclAction { resource, name, is_prefix: false, access });
    let found = found.into_iter().map(|it| SourcedRule {
        rule: it.rule.clone(),
        source: it.policy.to_string(),
        is_enforced: false,
    });
    (dry_run.policy().access(resource, name), found.collect())
}
