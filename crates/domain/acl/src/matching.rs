//! Finds the rules of a policy, an identity or a legacy token that concern an action.

use gocompat::go_quoted;
use model::{AclPolicy, Privileges, Rule, Text};

use crate::{Action, RuleSources, SourcedRule, TokenRules, legacy, policy};

/// An action, and the datacenter in which it is asked about.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    /// The action.
    pub action: &'a Action,
    /// The datacenter.
    pub datacenter: &'a Text,
}

/// What one policy or identity says about an action.
#[derive(Debug, Clone)]
pub struct MatchingRules {
    name: String,
    /// The rules, or the syntax error.
    rules: Result<Vec<Rule>, String>,
    applies_here: bool,
    is_enforced: bool,
}

impl Question<'_> {
    /// Parses a policy.
    pub fn policy(self, policy: &AclPolicy) -> MatchingRules {
        let rules = policy::parse(&policy.rules).map(|it| self.matching(it.rules));
        MatchingRules {
            name: format!("policy {}", go_quoted(&policy.name)),
            rules: rules.map_err(|error| error.to_string()),
            applies_here: self.is_within(&policy.datacenters),
            is_enforced: policy.is_enforced(),
        }
    }

    /// Adds the identities and templated policies of a token, or of its role with this name.
    pub fn add_identities(self, privileges: &Privileges, role: Option<&Text>, to: &mut TokenRules) {
        // Each is expanded in a datacenter of its own scope, to find what it would grant there.
        let mut add = |kind: &str, name: &Text, scope: &[Text], alone: Privileges| {
            let rules =
                RuleSources::identities_of(&alone, scope.first().unwrap_or(self.datacenter));
            let rules = MatchingRules {
                name: format!("{kind} {}", go_quoted(name)),
                rules: Ok(self.matching(rules)),
                applies_here: self.is_within(scope),
                is_enforced: true,
            };
            rules.add(role, to);
        };
        for it in &privileges.service_identities {
            let alone = Privileges { service_identities: vec![it.clone()], ..Default::default() };
            add("service identity", &it.name, &it.datacenters, alone);
        }
        for it in &privileges.node_identities {
            let alone = Privileges { node_identities: vec![it.clone()], ..Default::default() };
            add("node identity", &it.name, std::slice::from_ref(&it.datacenter), alone);
        }
        for it in &privileges.templates {
            let alone = Privileges { templates: vec![it.clone()], ..Default::default() };
            add("templated policy", &it.template, &it.datacenters, alone);
        }
    }

    /// Adds the rules of a legacy token.
    pub fn add_legacy(self, text: &[u8], to: &mut TokenRules) {
        let rules = legacy::read_effective(text).map(|rules| {
            to.legacy =
                rules.into_iter().map(|((kind, name), it)| Rule::prefix(kind, name, it)).collect();
            self.matching(to.legacy.clone())
        });
        let rules = MatchingRules {
            name: "the token's legacy rules".to_owned(),
            rules: rules.map_err(|error| error.to_string()),
            applies_here: true,
            is_enforced: true,
        };
        rules.add(None, to);
    }

    fn matching(self, rules: impl IntoIterator<Item = Rule>) -> Vec<Rule> {
        rules.into_iter().filter(|rule| self.action.matches(rule)).collect()
    }

    fn is_within(self, scope: &[Text]) -> bool {
        scope.is_empty() || scope.contains(self.datacenter)
    }
}

impl MatchingRules {
    /// Adds them to a token, which has them directly or through the role with this name.
    pub fn add(&self, role: Option<&Text>, to: &mut TokenRules) {
        let source = match role {
            Some(role) => format!("{} of role {}", self.name, go_quoted(role)),
            None => self.name.clone(),
        };
        match &self.rules {
            Ok(rules) => {
                let target = if self.applies_here { &mut to.matching } else { &mut to.elsewhere };
                target.extend(rules.iter().map(|rule| SourcedRule {
                    rule: rule.clone(),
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
