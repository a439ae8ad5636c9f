//! The action that is asked about, and the rules that concern it.

use std::fmt;

use anyhow::{Context as _, Result, bail, ensure};
use model::{Access, Resource, Rule, Text, go_quoted};

/// An access to one resource, or to a tree of keys.
pub(super) struct Action {
    pub(super) resource: Resource,
    pub(super) access: Access,
    pub(super) name: Text,
    /// Whether it needs the access to all names that start with `name`, as the deletion of a tree does.
    pub(super) is_prefix: bool,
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
        let (access, is_prefix) = match (access.as_str(), resource) {
            ("read", _) => (Access::Read, false),
            ("write", _) => (Access::Write, false),
            ("list", Resource::Key) => (Access::List, false),
            ("write-prefix", Resource::Key) => (Access::Write, true),
            _ => bail!("ACCESS must be read or write, or list or write-prefix for kv"),
        };
        let expected = if resource.is_named() { "needs a" } else { "takes no" };
        ensure!(name.len() == usize::from(resource.is_named()), "{kind} {expected} NAME");
        Ok(Self { resource, access, name: name.concat().into(), is_prefix })
    }

    /// Returns whether the rule applies to the action or to a part of it.
    pub(super) fn matches(&self, rule: &Rule) -> bool {
        rule.resource == self.resource
            && (self.is_covered_by(rule) || (self.is_prefix && rule.name.starts_with(&self.name)))
    }

    /// Returns whether a rule for this kind of resource applies to all names of the action.
    pub(super) fn is_covered_by(&self, rule: &Rule) -> bool {
        if rule.is_prefix {
            self.name.starts_with(&rule.name)
        } else {
            !self.is_prefix && self.name == rule.name
        }
    }

    /// Returns the narrowest rule that allows it.
    ///
    /// With a rule for the exact name, a list would be permitted but show none of the keys below.
    pub(super) fn rule(&self) -> Rule {
        let is_prefix = self.is_prefix || self.access == Access::List || !self.resource.is_named();
        Rule { is_prefix, ..Rule::exact(self.resource, self.name.clone(), self.access) }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.access.as_str(), self.resource.as_str())?;
        if self.is_prefix {
            f.write_str(" prefix")?;
        }
        if self.resource.is_named() {
            write!(f, " {}", go_quoted(&self.name))?;
        }
        Ok(())
    }
}
