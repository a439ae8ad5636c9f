//! The templates of policies.

use std::fmt::Write as _;

use model::Access::{Read, Write};
use model::Resource::{Acl, Agent, Key, Node, Query, Service, Session};
use model::{Access, Resource, Rule, Text};

/// Stands for the variable `Name` in the names of rules.
const VARIABLE: &str = "{{.Name}}";

/// A rule whose name may contain [`VARIABLE`]: resource, name, whether that is a prefix, and access.
type Pattern = (Resource, &'static str, bool, Access);

const fn all(resource: Resource, access: Access) -> Pattern {
    (resource, "", true, access)
}

/// A template of a policy.
#[derive(Debug)]
pub struct Template {
    /// Its name, such as `builtin/service`.
    pub name: &'static str,
    /// Its id, which is that of a current Consul if that has the template.
    pub id: &'static str,
    /// What it is for.
    pub description: &'static str,
    patterns: &'static [Pattern],
}

impl Template {
    /// The rules of a service identity.
    pub const SERVICE: Self = Self {
        name: "builtin/service",
        id: "00000000-0000-0000-0000-000000000003",
        description: "Register one service, and discover all others",
        patterns: &[
            (Service, VARIABLE, false, Write),
            (Service, "{{.Name}}-sidecar-proxy", false, Write),
            all(Service, Read),
            all(Node, Read),
        ],
    };

    /// The rules of a node identity.
    pub const NODE: Self = Self {
        name: "builtin/node",
        id: "00000000-0000-0000-0000-000000000004",
        description: "Register one node, as its agent does",
        patterns: &[(Node, VARIABLE, false, Write), all(Service, Read)],
    };

    /// The rules for DNS.
    pub const DNS: Self = Self {
        name: "builtin/dns",
        id: "00000000-0000-0000-0000-000000000005",
        description: "Answer DNS queries for all nodes, services and prepared queries",
        patterns: &[all(Node, Read), all(Service, Read), all(Query, Read)],
    };

    /// All templates, sorted by name.
    pub const ALL: &[Self] = &[
        Self::DNS,
        Self::NODE,
        Self {
            name: "builtin/nomad-client",
            id: "00000000-0000-0000-0000-000000000009",
            description: "Run a client of Nomad",
            patterns: &[all(Agent, Read), all(Node, Read), all(Service, Write), all(Key, Read)],
        },
        Self {
            name: "builtin/nomad-server",
            id: "00000000-0000-0000-0000-000000000006",
            description: "Run a server of Nomad",
            patterns: &[all(Acl, Write), all(Agent, Read), all(Node, Read), all(Service, Write)],
        },
        Self::SERVICE,
        Self {
            name: "builtin/snapshot-agent",
            id: "00000000-0000-0000-0000-000000000064",
            description: "Run the snapshot agent with its default lock and service",
            patterns: &[
                all(Acl, Write),
                all(Agent, Read),
                all(Session, Write),
                (Key, "consul-snapshot/", true, Write),
                (Service, "consul-snapshot", false, Write),
            ],
        },
    ];

    /// Returns the template with this name.
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        Self::ALL.iter().find(|template| template.name.as_bytes() == name)
    }

    /// Returns the template with this name, if the value of the variable suits it.
    ///
    /// # Errors
    /// What is wrong with the name or the value.
    pub fn check(name: &Text, value: &Text) -> Result<&'static Self, String> {
        let known = || Vec::from_iter(Self::ALL.iter().map(|it| it.name)).join(", ");
        let template = Self::find(name)
            .ok_or_else(|| format!("no such templated policy {name:?}; there are {}", known()))?;
        let is_service_byte =
            |it: &u8| it.is_ascii_lowercase() || it.is_ascii_digit() || b"-_".contains(it);
        let problem = match (template.takes_name(), value.len()) {
            (false, 0) => return Ok(template),
            (false, _) => "takes no variables",
            (true, 0 | 257..) => "needs the variable name, of 1 to 256 bytes",
            _ if template.name != Self::SERVICE.name || value.iter().all(is_service_byte) => {
                return Ok(template);
            }
            _ => "needs a name of lowercase alphanumeric characters, '-' and '_'",
        };
        Err(format!("templated policy {name:?} {problem}"))
    }

    /// Returns whether it needs the variable `Name`.
    pub fn takes_name(&self) -> bool {
        self.patterns.iter().any(|(_, name, ..)| name.starts_with(VARIABLE))
    }

    /// Returns its rules for this value of the variable.
    pub fn rules<'a>(&'a self, value: &'a [u8]) -> impl Iterator<Item = Rule> + 'a {
        self.patterns.iter().map(move |&(resource, name, is_prefix, access)| {
            let name = match name.strip_prefix(VARIABLE) {
                Some(rest) => Text::from([value, rest.as_bytes()].concat()),
                None => Text::from(name),
            };
            if is_prefix {
                Rule::prefix(resource, name, access)
            } else {
                Rule::exact(resource, name, access)
            }
        })
    }

    /// Returns its rules in HCL, with a placeholder for the variable.
    pub fn text(&self) -> String {
        to_hcl(self.rules(VARIABLE.as_bytes()))
    }
}

/// Writes rules as the text of a policy.
pub fn to_hcl(rules: impl IntoIterator<Item = Rule>) -> String {
    let mut text = String::new();
    for rule in rules {
        let (kind, access) = (rule.resource.as_str(), rule.access.as_str());
        let (suffix, name) =
            (if rule.is_prefix { "_prefix" } else { "" }, gocompat::go_quoted(&rule.name));
        let _ = if rule.resource.is_named() {
            writeln!(text, "{kind}{suffix} {name} {{\n\tpolicy = \"{access}\"\n}}")
        } else {
            writeln!(text, "{kind} = \"{access}\"")
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_each_template_has_its_rules() {
        for template in Template::ALL {
            let text = template.text().replace(VARIABLE, "web");
            let mut parsed = crate::policy::parse(text.as_bytes()).unwrap().rules;
            let mut rules: Vec<_> = template.rules(b"web").collect();
            parsed.sort();
            rules.sort();
            assert_eq!(parsed, rules, "{}", template.name);
        }
    }
}
