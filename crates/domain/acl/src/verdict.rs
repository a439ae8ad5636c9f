//! Decides an action as the servers do, and finds the rules that are responsible.

use std::collections::BTreeSet;
use std::fmt;

use model::{Access, AclAction, PartlyEnforced, Resource, Rule, Text};

use crate::Action;

/// A rule, and the policy or identity that has it.
#[derive(Debug, Clone)]
pub struct SourcedRule {
    /// The rule.
    pub rule: Rule,
    /// Describes its policy or identity.
    pub source: String,
    /// Whether its policy is enforced.
    pub is_enforced: bool,
}

impl fmt::Display for SourcedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.rule, self.source)
    }
}

/// The rules of a token.
#[derive(Debug, Default)]
pub struct TokenRules {
    /// The rules that match the action.
    pub matching: Vec<SourcedRule>,
    /// The rules that would match in another datacenter.
    pub elsewhere: Vec<SourcedRule>,
    /// All rules of a legacy token, which it loses when it gets a policy.
    pub legacy: Vec<Rule>,
    /// Why the servers reject the token.
    pub rejection: Option<String>,
}

/// The settings of the cluster that decide besides the rules.
#[derive(Debug, Clone, Copy)]
pub struct Defaults {
    /// The access that the default policy grants.
    pub access: Access,
    /// The value of `acl_enforce_version_8`.
    pub version_8: bool,
}

/// Whether an action is allowed, and why.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Whether the servers allow the action.
    pub allowed: bool,
    /// Describes the deciding rule or setting.
    pub reason: String,
    /// Matching rules that lose against the deciding one.
    pub overridden: Vec<SourcedRule>,
    /// The rules of unenforced policies that would deny an allowed action.
    pub would_deny: Vec<SourcedRule>,
    /// The rules that would match in another datacenter.
    pub other_datacenters: Vec<SourcedRule>,
    /// The `deny` rules that would win against the proposed policy.
    pub conflicts: Vec<SourcedRule>,
    /// The text of a policy that would allow a denied action.
    pub proposed_policy: Option<String>,
}

impl Verdict {
    /// Decides an action for a token with these rules.
    pub fn new(action: &Action, token: TokenRules, defaults: Defaults) -> Self {
        let TokenRules { matching, elsewhere, legacy, rejection } = token;
        if let Some(reason) = rejection {
            return Self { reason, ..Self::default() };
        }
        let would_deny = would_deny(action, &matching, defaults.access);
        let (mut covering, below): (Vec<_>, Vec<_>) =
            matching.into_iter().partition(|it| action.is_covered_by(&it.rule));
        let granted =
            merge(&covering, defaults.access).policy().access(action.resource, &action.name);
        let is_exempt = action.resource.requires_version_8() && !defaults.version_8;
        let is_granted = granted >= action.access;
        let limits = if is_granted {
            limits(below, &covering, defaults.access, action.access)
        } else {
            limits(below, &[], action.access, action.access)
        };
        let allowed = is_exempt || (is_granted && limits.is_empty());
        covering = Vec::from_iter(
            covering.iter().filter(|rule| counts(rule, &covering, granted, action.access)).cloned(),
        );
        let mut verdict = Self { allowed, other_datacenters: elsewhere, ..Self::default() };
        if !allowed {
            let missing = missing_rules(action, &covering, &limits, defaults.access);
            verdict.propose(&missing, covering.iter().chain(&limits), &legacy);
        } else if !is_exempt {
            verdict.would_deny = would_deny;
        }
        covering
            .sort_by_key(|it| (!it.rule.is_prefix, it.rule.name.len(), it.rule.access == granted));
        verdict.reason = if is_exempt {
            let resource = action.resource.as_str();
            format!("{resource} rules are not enforced without acl_enforce_version_8")
        } else if let Some(limit) = limits.first().filter(|_| is_granted) {
            limit.to_string()
        } else {
            covering.pop().map_or_else(|| default_reason(action, is_granted), |it| it.to_string())
        };
        covering.retain(|it| it.rule.access != granted);
        Self { overridden: covering, ..verdict }
    }

    fn propose<'a>(
        &mut self,
        missing: &BTreeSet<Rule>,
        present: impl Iterator<Item = &'a SourcedRule>,
        legacy: &[Rule],
    ) {
        let denials = BTreeSet::from_iter(missing.iter().map(|it| with_access(it, Access::Deny)));
        let mut lines = Vec::from_iter(missing.iter().map(Rule::to_string));
        if legacy.is_empty() {
            let conflicts =
                present.filter(|found| found.is_enforced && denials.contains(&found.rule));
            self.conflicts = conflicts.cloned().collect();
        } else {
            lines.push("# The token's legacy rules, which end when it gets a policy:".to_owned());
            lines.extend(legacy.iter().filter(|it| !denials.contains(it)).map(Rule::to_string));
        }
        self.proposed_policy = Some(lines.join("\n") + "\n");
    }
}

/// Returns the rules that would allow a denied action. None of them takes access away.
fn missing_rules(
    action: &Action,
    covering: &[SourcedRule],
    limits: &[SourcedRule],
    default: Access,
) -> BTreeSet<Rule> {
    let (prefixes, exact): (Vec<_>, Vec<_>) =
        covering.iter().cloned().partition(|it| it.rule.is_prefix);
    let inherited = merge(&prefixes, default).policy().access(action.resource, &action.name);
    let broadest = (inherited < action.access).then(|| action.rule());
    let narrower = exact.iter().chain(limits).map(|it| with_access(&it.rule, action.access));
    broadest.into_iter().chain(narrower).collect()
}

fn default_reason(action: &Action, is_granted: bool) -> String {
    let default = match action.resource {
        Resource::Acl => "never grants acl",
        _ if is_granted => "is allow",
        _ => "is deny",
    };
    format!("no rule matches, and the default policy {default}")
}

fn with_access(rule: &Rule, access: Access) -> Rule {
    Rule { access, ..rule.clone() }
}

/// Returns whether a rule takes part in a decision. An unenforced one takes no access away but what its own policy grants.
fn counts(rule: &SourcedRule, covering: &[SourcedRule], granted: Access, wanted: Access) -> bool {
    if rule.is_enforced {
        return true;
    }
    let mut own = covering.iter().filter(|other| other.source == rule.source);
    if granted < wanted {
        return rule.rule.access >= granted.max(Access::Read)
            || own.any(|other| other.rule.access >= wanted);
    }
    let specificity = |rule: &Rule| (!rule.is_prefix, rule.name.len());
    let is_limited = own.any(|other| {
        other.rule.access < granted && specificity(&other.rule) > specificity(&rule.rule)
    });
    rule.rule.access >= granted && !is_limited
}

/// Returns the rules that keep the names below a prefix from the `wanted` access.
fn limits(
    mut below: Vec<SourcedRule>,
    covering: &[SourcedRule],
    default: Access,
    wanted: Access,
) -> Vec<SourcedRule> {
    below.sort_by(|a, b| a.rule.cmp(&b.rule));
    let mut all = [covering, &below].concat();
    let for_names = merge(&all, default);
    all.retain(|sourced| sourced.rule.is_prefix);
    let for_prefixes = merge(&all, default);
    let by_name =
        below.chunk_by(|a, b| (&a.rule.name, a.rule.is_prefix) == (&b.rule.name, b.rule.is_prefix));
    let mut limits = Vec::new();
    for rules in by_name {
        let Rule { resource, name, is_prefix, .. } = &rules[0].rule;
        let merged = if *is_prefix { &for_prefixes } else { &for_names };
        if merged.policy().access(*resource, name) >= wanted {
            continue;
        }
        let is_enforced = rules.iter().any(|sourced| sourced.is_enforced);
        let deciding = rules.iter().filter(|sourced| sourced.is_enforced == is_enforced);
        limits.extend(deciding.filter(|sourced| sourced.rule.access < wanted).cloned());
    }
    limits
}

/// Returns the unenforced rules that would deny the action if the others allow it.
fn would_deny(action: &Action, rules: &[SourcedRule], default: Access) -> Vec<SourcedRule> {
    let Action { resource, access, is_prefix, ref name } = *action;
    let merged = merge(rules, default);
    let found = merged.would_deny(AclAction { resource, name, is_prefix, access });
    let found = found.into_iter().map(|it| SourcedRule {
        rule: it.rule.clone(),
        source: it.policy.to_string(),
        is_enforced: false,
    });
    found.collect()
}

/// Merges rules with the code of the servers.
fn merge(rules: &[SourcedRule], default: Access) -> PartlyEnforced {
    let enforced =
        Vec::from_iter(rules.iter().filter(|it| it.is_enforced).map(|it| it.rule.clone()));
    let unenforced = (rules.iter().filter(|it| !it.is_enforced))
        .map(|it| (it.rule.clone(), Text::from(it.source.as_str())));
    PartlyEnforced::new(&enforced, &Vec::from_iter(unenforced), default)
}
