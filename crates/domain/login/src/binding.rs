//! Binding rules: selects those that match an identity, and collects what they grant.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use acl::templates::Template;
use filter::values::{list_map, text, text_map};
use filter::{Budget, Compiled, Condition, Predicate, fields};
use locks::Mutex;
use model::{
    AclLink, AuthMethod, BindingRule, Error, NodeIdentity, Privileges, ServiceIdentity,
    TemplatedPolicy, Text,
};

use crate::Identity;
use crate::config::Config;

/// The most rules of an auth method. Each login evaluates all of them.
pub const RULES_MAX: usize = 1000;

/// The longest name that a rule binds, in bytes.
const NAME_MAX: usize = 256;

/// Why a rule grants nothing.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("invalid BindName: {0}")]
    BindName(PatternError),
    #[error("invalid BindName: {name:?} is no valid name of a {bind_type}")]
    InvalidName { name: Text, bind_type: Text },
    #[error("invalid BindVars: {0}")]
    BindVars(PatternError),
    #[error("BindVars need the BindType templated-policy")]
    UnusedBindVars,
    #[error("{0}")]
    Template(String),
    #[error("unknown BindType {0:?}")]
    UnknownType(Text),
}

/// Why the variables in a pattern can't be replaced.
#[derive(Debug, thiserror::Error)]
enum PatternError {
    #[error("${{ is not closed")]
    Unclosed,
    #[error("unknown variable {0:?}")]
    UnknownVariable(String),
    #[error("it is longer than {NAME_MAX} bytes")]
    TooLong,
}

fn jwt_selectors(condition: Condition<'_>) -> Compiled<Identity> {
    fields!(condition, |identity: &Identity| {
        "value" => field(text_map, &identity.values),
        "list" => field(list_map, &identity.lists),
    })
}

fn account_selectors(condition: Condition<'_>) -> Compiled<Identity> {
    fn account(condition: Condition<'_>) -> Compiled<Identity> {
        fields!(condition, |identity: &Identity| {
            "namespace" => field(text, identity.account("namespace")),
            "name" => field(text, identity.account("name")),
            "uid" => field(text, identity.account("uid")),
        })
    }
    fields!(condition, |identity: &Identity| {
        "serviceaccount" => field(account, identity),
    })
}

impl Identity {
    fn account(&self, field: &str) -> &[u8] {
        self.account.get(field.as_bytes()).map_or(&[], Text::as_bytes)
    }

    /// Compiles a selector for the identities of this one's auth method.
    fn compile(&self, selector: &[u8]) -> Compiled<Self> {
        let schema = if self.account.is_empty() { jwt_selectors } else { account_selectors };
        filter::compile(selector, schema, b"")
    }

    /// Replaces each `${…}`. An absent claim is empty, unless `is_strict`.
    fn interpolate(&self, pattern: &Text, is_strict: bool) -> Result<Text, PatternError> {
        let (pattern, mut out) = (pattern.to_str_lossy(), Vec::new());
        let mut rest = &*pattern;
        while let Some((before, after)) = rest.split_once("${") {
            let (variable, after) = after.split_once('}').ok_or(PatternError::Unclosed)?;
            let value = match variable.trim().split_once('.') {
                Some(("value", name)) => self.values.get(name.as_bytes()),
                Some(("serviceaccount", name)) => self.account.get(name.as_bytes()),
                _ => None,
            };
            if value.is_none() && is_strict {
                return Err(PatternError::UnknownVariable(variable.to_owned()));
            }
            // A current Consul inserts values in lower case (`computeBindName` in its `agent/consul/auth`).
            // Other letters stay, so that none of them turns into one of ASCII.
            let value = value.map_or(&[][..], Text::as_bytes);
            out.extend(before.bytes().chain(value.iter().map(u8::to_ascii_lowercase)));
            if out.len() > NAME_MAX {
                return Err(PatternError::TooLong);
            }
            rest = after;
        }
        Ok([&out, rest.as_bytes()].concat().into())
    }
}

/// The selectors of a method's rules, in their order. One that doesn't compile is `None`, and matches nothing.
type Selectors = Vec<(Text, Option<Arc<Predicate<Identity>>>)>;

/// Applies the rules of one auth method, and keeps their compiled selectors.
#[derive(Default)]
pub struct Binder(Mutex<Arc<Selectors>>);

impl std::fmt::Debug for Binder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Binder").finish_non_exhaustive()
    }
}

impl Binder {
    /// Returns what the matching rules grant. Links name their policies and roles, which may not exist.
    ///
    /// It belongs on a background thread, since it compiles the selectors that are new.
    ///
    /// # Errors
    /// If a rule yields an invalid name.
    pub fn bind(
        &self,
        rules: &[&BindingRule],
        identity: &Identity,
        datacenter: &Text,
    ) -> Result<Privileges, Error> {
        let mut privileges = Privileges::default();
        let selectors = self.selectors(rules, identity);
        for (rule, (_, selector)) in rules.iter().zip(selectors.iter()) {
            let Some(selector) = selector else { continue };
            if Budget::background().evaluate(selector.as_ref(), identity) == Ok(true) {
                let added =
                    add(&mut privileges, rule, |it| identity.interpolate(it, false), datacenter);
                added.map_err(|cause| {
                    Error::Invalid(format!(
                        "binding rule {} fails for this login: {cause}",
                        rule.id
                    ))
                })?;
            }
        }
        privileges.merge_identities(false);
        Ok(privileges)
    }

    /// Returns the selectors of these rules. Concurrent logins wait for the one that compiles them.
    fn selectors(&self, rules: &[&BindingRule], identity: &Identity) -> Arc<Selectors> {
        let mut kept = self.0.lock();
        if !kept.iter().map(|(text, _)| text).eq(rules.iter().map(|rule| &rule.selector)) {
            let mut known: BTreeMap<_, _> = kept.iter().cloned().collect();
            let compiled = rules.iter().map(|rule| {
                let compile = || identity.compile(&rule.selector).ok().map(Arc::new);
                let selector = known.entry(rule.selector.clone()).or_insert_with(compile);
                (rule.selector.clone(), selector.clone())
            });
            *kept = Arc::new(compiled.collect());
        }
        Arc::clone(&kept)
    }
}

/// Checks a rule that is about to be written.
///
/// # Errors
/// [`Error::Invalid`] with the cause.
pub fn validate_rule(rule: &BindingRule, method: &AuthMethod) -> Result<(), Error> {
    let invalid = |cause: &dyn Display| Error::Invalid(format!("Invalid Binding Rule: {cause}"));
    let mut sample = Identity::default();
    match Config::parse_stored(method).map_err(|it| invalid(&it))? {
        Config::Jwt(config) => {
            sample.values.extend(config.values.into_values().map(|name| (name, "a".into())))
        }
        Config::Kubernetes(_) => sample
            .account
            .extend(["namespace", "name", "uid"].map(|name| (name.into(), "a".into()))),
    }
    sample
        .compile(&rule.selector)
        .and_then(|selector| Budget::background().evaluate(&selector, &sample))
        .map_err(|it| Error::Invalid(format!("invalid Binding Rule: Selector is invalid: {it}")))?;
    add(&mut Privileges::default(), rule, |it| sample.interpolate(it, true), &Text::default())
        .map_err(|it| invalid(&it))
}

fn add(
    to: &mut Privileges,
    rule: &BindingRule,
    interpolate: impl Fn(&Text) -> Result<Text, PatternError>,
    datacenter: &Text,
) -> Result<(), RuleError> {
    let name = |is_allowed: fn(&u8) -> bool| {
        let name = interpolate(&rule.bind_name).map_err(RuleError::BindName)?;
        let is_valid = (1..=NAME_MAX).contains(&name.len())
            && name.iter().all(|it| b"-_".contains(it) || is_allowed(it));
        if is_valid {
            Ok(name)
        } else {
            Err(RuleError::InvalidName { name, bind_type: rule.bind_type.clone() })
        }
    };
    let is_template = rule.bind_type == "templated-policy";
    if !is_template && !rule.bind_variable.is_empty() {
        return Err(RuleError::UnusedBindVars);
    }
    match rule.bind_type.as_bytes() {
        b"service" => to.service_identities.push(ServiceIdentity {
            name: name(|it| it.is_ascii_lowercase() || it.is_ascii_digit())?,
            datacenters: Vec::new(),
        }),
        b"node" => to.node_identities.push(NodeIdentity {
            name: name(|it| it.is_ascii_alphanumeric() || *it == b'.')?,
            datacenter: datacenter.clone(),
        }),
        b"role" => to.roles.push(AclLink::by_name(name(u8::is_ascii_alphanumeric)?)),
        b"policy" => to
            .policies
            .push(AclLink::by_name(name(|it| it.is_ascii_alphanumeric() || *it == b'/')?)),
        _ if is_template => {
            let name = interpolate(&rule.bind_variable).map_err(RuleError::BindVars)?;
            let found = Template::check(&rule.bind_name, &name).map_err(RuleError::Template)?;
            let policy = TemplatedPolicy {
                id: found.id.into(),
                template: found.name.into(),
                name,
                datacenters: Vec::new(),
            };
            if !to.templates.contains(&policy) {
                to.templates.push(policy);
            }
        }
        _ => return Err(RuleError::UnknownType(rule.bind_type.clone())),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_selectors_are_compiled() {
        let rule = |selector: &str| BindingRule { selector: selector.into(), ..Default::default() };
        let (a, b, c) = (rule("value.a matches `^a`"), rule("value.a == b"), rule("value.a == c"));
        let (binder, identity) = (Binder::default(), Identity::default());
        let first = binder.selectors(&[&a, &b], &identity);
        assert!(Arc::ptr_eq(&first, &binder.selectors(&[&a, &b], &identity)));
        let second = binder.selectors(&[&c, &a], &identity);
        assert!(Arc::ptr_eq(first[0].1.as_ref().unwrap(), second[1].1.as_ref().unwrap()));
        assert_eq!(second[0].0, c.selector);
    }
}
