//! Parses the rules of a policy, in which names are exact unless the kind ends in `_prefix`.

use gocompat::go_quoted;
use model::{Access, Resource, Rule, Text};
use wire::hcl::{self, Item, Malformed, Value};

/// Keywords of Consul Enterprise. They may restrict a token, so a policy with one can't be used.
const ENTERPRISE: [&str; 3] = ["namespace", "partition", "sentinel"];

/// The rules of a policy.
#[derive(Debug, Default)]
pub struct Parsed {
    /// The rules, in the order of the text.
    pub rules: Vec<Rule>,
    /// Describes the first unknown keyword. New policies must have none, but those of a snapshot may.
    pub unknown: Option<Malformed>,
}

/// Parses rules in HCL or JSON. The error has the line and column.
pub fn parse(text: &[u8]) -> Result<Parsed, Malformed> {
    let mut parser = Parser { text, parsed: Parsed::default() };
    for item in hcl::read(text)? {
        parser.item(&item)?;
    }
    Ok(parser.parsed)
}

struct Parser<'a> {
    text: &'a [u8],
    parsed: Parsed,
}

fn keyword(item: &Item) -> String {
    String::from_utf8_lossy(item.names.first().map_or(&[], |name| name)).to_ascii_lowercase()
}

impl Parser<'_> {
    fn item(&mut self, item: &Item) -> Result<(), Malformed> {
        let keyword = keyword(item);
        let stem = keyword.strip_suffix("_prefix");
        let resource = Resource::parse(stem.unwrap_or(&keyword));
        let Some(resource) = resource.filter(|it| it.is_named() || stem.is_none()) else {
            return self.unknown(item);
        };
        let rule = Rule::prefix(resource, "", Access::Deny);
        if resource.is_named() {
            let rule = Rule { is_prefix: stem.is_some(), ..rule };
            return self.block(&rule, item, &item.names[1..], &item.value);
        }
        let access = self.access(item, false)?;
        self.parsed.rules.extend(access.map(|access| Rule { access, ..rule }));
        Ok(())
    }

    /// Parses `key "a" { … }`, `key { "a" { … } }`, and lists of these. `kind` lacks name and access.
    fn block(
        &mut self,
        kind: &Rule,
        item: &Item,
        labels: &[Vec<u8>],
        value: &Value,
    ) -> Result<(), Malformed> {
        match (labels, value) {
            ([], Value::Null) => Ok(()),
            ([name], Value::List(_) | Value::Object(_)) => {
                let rule = Rule { name: Text::from(&name[..]), ..kind.clone() };
                let mut accesses = Vec::new();
                self.bodies(&rule, item, value, &mut accesses)?;
                let rules = accesses.into_iter().map(|access| Rule { access, ..rule.clone() });
                self.parsed.rules.extend(rules);
                Ok(())
            }
            (_, Value::List(values)) => {
                values.iter().try_for_each(|value| self.block(kind, item, labels, value))
            }
            ([], Value::Object(items)) => {
                items.iter().try_for_each(|item| self.block(kind, item, &item.names, &item.value))
            }
            _ => Err(self.shape_error(kind, item)),
        }
    }

    fn shape_error(&self, kind: &Rule, item: &Item) -> Malformed {
        let kind = kind.resource.as_str();
        self.error(item, format!("write {kind} \"NAME\" {{ policy = \"...\" }}"))
    }

    /// Collects each access that is given for one name once, so that a long name isn't multiplied.
    fn bodies(
        &mut self,
        rule: &Rule,
        item: &Item,
        value: &Value,
        accesses: &mut Vec<Access>,
    ) -> Result<(), Malformed> {
        let fields = match value {
            Value::Object(fields) => fields,
            Value::List(values) => {
                return values
                    .iter()
                    .try_for_each(|value| self.bodies(rule, item, value, accesses));
            }
            Value::Literal(_) | Value::Bare(_) | Value::Null => {
                return Err(self.shape_error(rule, item));
            }
        };
        let mut has_policy = false;
        for field in fields {
            match keyword(field).as_str() {
                "policy" => {
                    let access = self.access(field, rule.resource == Resource::Key)?;
                    has_policy |= access.is_some();
                    accesses.extend(access.filter(|access| !accesses.contains(access)));
                }
                // There are no intentions to protect.
                "intentions" if rule.resource == Resource::Service => {
                    self.access(field, false)?;
                }
                _ => self.unknown(field)?,
            }
        }
        if !has_policy {
            return Err(self.error(item, format!("the rule for {:?} has no policy", rule.name)));
        }
        Ok(())
    }

    /// Parses the value of an attribute; `None` if it is empty.
    fn access(&self, item: &Item, allows_list: bool) -> Result<Option<Access>, Malformed> {
        let word = match &item.value {
            Value::Null => return Ok(None),
            Value::Literal(word) if item.names.len() == 1 => word,
            _ => return Err(self.error(item, format!("{} must be a string", keyword(item)))),
        };
        let access = Access::parse(&word.to_ascii_lowercase());
        match access.filter(|access| allows_list || *access != Access::List) {
            None if !word.is_empty() => {
                let (word, list) = (go_quoted(word), if allows_list { ", list" } else { "" });
                Err(self
                    .error(item, format!("invalid policy {word}; use deny, read{list} or write")))
            }
            access => Ok(access),
        }
    }

    fn unknown(&mut self, item: &Item) -> Result<(), Malformed> {
        let keyword = keyword(item);
        if ENTERPRISE.iter().any(|name| keyword.starts_with(name)) {
            return Err(self.error(item, format!("{keyword:?} needs Consul Enterprise")));
        }
        if self.parsed.unknown.is_none() {
            self.parsed.unknown = Some(self.error(item, format!("unknown keyword {keyword:?}")));
        }
        Ok(())
    }

    fn error(&self, item: &Item, what: String) -> Malformed {
        hcl::malformed(self.text, item.offset, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_notations_give_the_same_rules() {
        let expected = [
            Rule::prefix(Resource::Key, "a", Access::List),
            Rule::exact(Resource::Service, "sentinel", Access::Deny),
            Rule::prefix(Resource::Acl, "", Access::Read),
        ];
        for text in [
            r#"key_prefix "a" { policy = "list" } service "sentinel" { policy = "deny" } acl = "read""#,
            r#"KEY_PREFIX { "a" { Policy = "LIST" } } mesh = ""
               service "sentinel" { policy = "deny" intentions = "write" } acl = "read""#,
            r#"{"key_prefix": {"a": {"policy": "list"}}, "node": null,
                "service": [{"sentinel": [{"policy": "deny"}]}], "acl": "read"}"#,
        ] {
            let parsed = parse(text.as_bytes()).unwrap();
            assert_eq!((&parsed.rules[..], parsed.unknown), (&expected[..], None), "{text}");
        }
    }

    /// Servers of 0.7.0 read the same stored text, and a policy that fails to parse would lock its tokens out.
    #[test]
    fn stored_rules_with_carriage_returns_keep_their_meaning() {
        let deny = r#"key "a" { policy = "deny" }"#;
        let write = r#"key "b" { policy = "write" }"#;
        for text in [
            format!("\r{deny}\r"),
            format!("# c\r# d\n{deny}"),
            format!("# some\rmore words\n{deny}"),
            format!("{deny}\r# c\r{write}\r"),
        ] {
            let rules = parse(text.as_bytes()).unwrap().rules;
            assert_eq!(rules, [Rule::exact(Resource::Key, "a", Access::Deny)], "{text:?}");
            let legacy = crate::legacy::read(text.as_bytes()).unwrap();
            assert_eq!(legacy, [(Resource::Key, "a".into(), Access::Deny)], "{text:?}");
        }
    }

    #[test]
    fn a_name_with_many_bodies_is_kept_once() {
        let bodies = r#"{"policy": "read"}, {"policy": "deny"},"#.repeat(100);
        let text = format!(r#"{{"key": {{"a": [{bodies}]}}}}"#);
        let expected = [Access::Read, Access::Deny].map(|it| Rule::exact(Resource::Key, "a", it));
        assert_eq!(parse(text.as_bytes()).unwrap().rules, expected);
        let legacy = crate::legacy::read(text.as_bytes()).unwrap();
        assert_eq!(legacy, [(Resource::Key, "a".into(), Access::Deny)]);
    }

    #[test]
    fn nothing_is_ignored_silently() {
        for (text, is_fatal, expected) in [
            (r#"node "a" { policy = "list" }"#, true, "At 1:12: invalid policy \"list\""),
            (r#"key "a" { polcy = "deny" }"#, true, "has no policy"),
            (r#"key { policy = "deny" }"#, true, "write key \"NAME\""),
            (r#"key "a" "b" { policy = "deny" }"#, true, "write key \"NAME\""),
            (r#"acl "" { policy = "deny" }"#, true, "acl must be a string"),
            (r#"namespace_prefix "" { acl = "deny" }"#, true, "Enterprise"),
            (r#"key "a" { policy = "write" sentinel { code = "" } }"#, true, "Enterprise"),
            (r#"acl_prefix = "deny""#, false, "unknown keyword \"acl_prefix\""),
            ("\u{feff}acl = \"read\"\nacls = \"read\"", false, "At 2:1: unknown keyword"),
            (r#"keys "a" { policy = "deny" }"#, false, "unknown keyword \"keys\""),
        ] {
            let parsed = parse(text.as_bytes());
            assert_eq!(parsed.is_err(), is_fatal, "{text}");
            let message = parsed.map_or_else(Some, |parsed| parsed.unknown).unwrap().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
