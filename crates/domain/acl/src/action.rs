//! The action that is asked about, and the rules that concern it.

use std::fmt;

use gocompat::go_quoted;
use model::{Access, Permissions, Resource, Rule, Text};

/// An access to one resource, or to a tree of keys.
#[derive(Debug)]
pub struct Action {
    /// The kind of resource.
    pub resource: Resource,
    /// The access that it needs.
    pub access: Access,
    /// The name or prefix; empty for a resource without names.
    pub name: Text,
    /// Whether it needs the access to all names that start with `name`, as the deletion of a tree does.
    pub is_prefix: bool,
}

impl Action {
    /// Parses the access: `read` or `write`, or for keys also `list` or `write-prefix`.
    pub fn new(resource: Resource, access: &str, name: Text) -> Option<Self> {
        let (access, is_prefix) = match (access, resource) {
            ("read", _) => (Access::Read, false),
            ("write", _) => (Access::Write, false),
            ("list", Resource::Key) => (Access::List, false),
            ("write-prefix", Resource::Key) => (Access::Write, true),
            _ => return None,
        };
        Some(Self { resource, access, name, is_prefix })
    }

    /// Returns whether the rule applies to the action or to a part of it.
    pub fn matches(&self, rule: &Rule) -> bool {
        rule.resource == self.resource
            && (self.is_covered_by(rule) || (self.is_prefix && rule.name.starts_with(&self.name)))
    }

    /// Returns whether a rule for this kind of resource applies to all names of the action.
    pub(crate) fn is_covered_by(&self, rule: &Rule) -> bool {
        if rule.is_prefix {
            self.name.starts_with(&rule.name)
        } else {
            !self.is_prefix && self.name == rule.name
        }
    }

    /// Returns the narrowest rule that allows it.
    ///
    /// With a rule for the exact name, a list would be permitted but show none of the keys below.
    pub fn rule(&self) -> Rule {
        let is_prefix = self.is_prefix || self.access == Access::List || !self.resource.is_named();
        Rule { is_prefix, ..Rule::exact(self.resource, self.name.clone(), self.access) }
    }
}

/// The most actions that one request may ask about, as in Consul.
const QUESTIONS_MAX: usize = 64;

/// Refuses a request that asks about too many actions.
///
/// # Errors
/// The text for the caller.
pub fn check_question_count(count: usize) -> Result<(), String> {
    if count > QUESTIONS_MAX {
        return Err(format!(
            "Refusing to process more than {QUESTIONS_MAX} authorizations at once"
        ));
    }
    Ok(())
}

/// Returns whether permissions allow an action, in the words of `/v1/internal/acl/authorize`.
///
/// # Errors
/// The text for the caller, if the resource or the access is unknown.
pub fn is_allowed(
    permissions: &Permissions,
    resource: &Text,
    segment: &Text,
    access: &Text,
) -> Result<bool, String> {
    let name = resource.to_str_lossy();
    // Consul's web interface asks for it. Without a service mesh there are no intentions.
    if name == "intention" {
        return Ok(false);
    }
    let resource = Resource::parse(&name)
        .ok_or_else(|| format!("Invalid ACL resource requested: {name:?}"))?;
    let segment = if resource.is_named() { segment.as_bytes() } else { b"" };
    let action = Action::new(resource, &access.to_str_lossy().to_lowercase(), segment.into())
        .ok_or_else(|| format!("Invalid access level for {name} resource: {access}"))?;
    Ok(if action.is_prefix {
        permissions.allows_prefix(resource, segment, action.access)
    } else {
        permissions.allows(resource, segment, action.access)
    })
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.access.as_str(), self.resource.as_str())?;
        if self.resource.is_named() {
            let suffix = if self.is_prefix { " prefix" } else { "" };
            write!(f, "{suffix} {}", go_quoted(&self.name))?;
        }
        Ok(())
    }
}
