//! Binding rules: selects those that match an identity, and collects what they grant.

use std::fmt::Display;

use acl::templates::Template;
use filter::values::{list_map, text, text_map};
use filter::{Budget, Compiled, Condition, fields};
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
    #[error("{0} has upper-case letters")]
    UpperCase(String),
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

    fn matches(&self, selector: &[u8]) -> Result<bool, filter::Error> {
        if selector.is_empty() {
            return Ok(true);
        }
        let schema = if self.account.is_empty() { jwt_selectors } else { account_selectors };
        Budget::background().evaluate(&filter::compile(selector, schema, b"")?, self)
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
            // Lowering the case would give "Web" the rights of "web".
            if value.is_some_and(|it| it.to_lowercase() != *it) {
                return Err(PatternError::UpperCase(variable.to_owned()));
            }
            out.extend([before.as_bytes(), value.map_or(&[], Text::as_bytes)].concat());
            if out.len() > NAME_MAX {
                return Err(PatternError::TooLong);
            }
            rest = after;
        }
        Ok([&out, rest.as_bytes()].concat().into())
    }
}

/// Returns what the matching rules grant. Links name their policies and roles, which may not exist.
///
/// # Errors
/// If a rule yields an invalid name.
pub fn bind<'a>(
    rules: impl Iterator<Item = &'a BindingRule>,
    identity: &Identity,
    datacenter: &Text,
) -> Result<Privileges, Error> {
    let mut privileges = Privileges::default();
    for rule in rules.filter(|rule| identity.matches(&rule.selector) == Ok(true)) {
        add(&mut privileges, rule, |it| identity.interpolate(it, false), datacenter).map_err(
            |cause| {
                Error::Invalid(format!("binding rule {} fails for this login: {cause}", rule.id))
            },
        )?;
    }
    privileges.merge_identities(false);
    Ok(privileges)
}

/// Checks a rule that is about to be written.
///
/// # Errors
/// [`Error::Invalid`] with the cause.
pub fn validate_rule(rule: &BindingRule, method: &AuthMethod) -> Result<(), Error> {
    let invalid = |cause: &dyn Display| Error::Invalid(format!("Invalid Binding Rule: {cause}"));
    let mut sample = Identity::default();
    match Config::parse(method).map_err(|it| invalid(&it))? {
        Config::Jwt(config) => {
            sample.values.extend(config.values.into_values().map(|name| (name, "a".into())))
        }
        Config::Kubernetes(_) => sample
            .account
            .extend(["namespace", "name", "uid"].map(|name| (name.into(), "a".into()))),
    }
    sample
        .matches(&rule.selector)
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
