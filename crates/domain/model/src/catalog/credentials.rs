//! The credentials of checks, which only those see who may write the check.

use std::sync::{Arc, OnceLock};

use crate::{Access, Check, DefinitionValue, Instance, Permissions, Resource, Text};

/// What is shown in place of a credential.
const HIDDEN: &str = "xxxxx";

/// Returns a URL without its query, its fragment and its password. A user without a password is a key, and is hidden too.
///
/// With `is_valid` false, the start of the host is unknown, so everything before the last `@` is hidden.
pub fn url_without_credentials(url: &str, is_valid: bool) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let end = rest.find(['/', '?', '#']).filter(|_| is_valid).unwrap_or(rest.len());
    let (user, rest) = match rest[..end].rfind('@') {
        None => (String::new(), rest),
        Some(at) => match rest[..at].split_once(':').filter(|_| is_valid) {
            Some((name, password)) if !password.is_empty() => {
                (format!("{name}:{HIDDEN}"), &rest[at..])
            }
            Some(_) | None => (HIDDEN.to_owned(), &rest[at..]),
        },
    };
    match rest.find(['?', '#']) {
        Some(at) => format!("{scheme}{user}{}{HIDDEN}", &rest[..=at]),
        None => format!("{scheme}{user}{rest}"),
    }
}

impl Check {
    /// Hides the credentials in the URL, the headers and the body of its definition, unless `permissions` may write it.
    pub fn redact(check: &mut Arc<Self>, permissions: &Permissions) {
        if !check.has_credentials_hidden_from(permissions) {
            return;
        }
        let mut definition = check.definition().clone();
        for (name, value) in &mut definition {
            match value {
                DefinitionValue::Text(url) if *name == "HTTP" => {
                    *url = url_without_credentials(&url.to_str_lossy(), false).into();
                }
                DefinitionValue::Text(body) if *name == "Body" => *body = HIDDEN.into(),
                DefinitionValue::Header(header) => {
                    header.values_mut().flatten().for_each(|it| *it = Text::from(HIDDEN))
                }
                _ => {}
            }
        }
        Arc::make_mut(check).set_definition(definition);
    }

    /// Returns whether its definition may have something that [`Self::redact`] hides.
    pub fn has_credentials(&self) -> bool {
        self.definition().iter().any(|(name, value)| match value {
            DefinitionValue::Text(url) if *name == "HTTP" => {
                url.iter().any(|it| b"@?#".contains(it))
            }
            _ => *name == "Header" || *name == "Body",
        })
    }

    fn has_credentials_hidden_from(&self, permissions: &Permissions) -> bool {
        let writes =
            |resource, name| permissions.unobserved().allows(resource, name, Access::Write);
        self.has_credentials()
            && !(writes(Resource::Node, &self.node)
                && (self.service_id.is_empty() || writes(Resource::Service, &self.service_name)))
    }
}

impl Instance {
    /// Applies [`Check::redact`] to its checks. An instance that needs no change keeps its cached JSON.
    pub(crate) fn redact(instance: &mut Arc<Self>, permissions: &Permissions) {
        if instance.checks.iter().any(|check| check.has_credentials_hidden_from(permissions)) {
            let mut checks = instance.checks.clone();
            checks.iter_mut().for_each(|check| Check::redact(check, permissions));
            let (node, service) = (Arc::clone(&instance.node), Arc::clone(&instance.service));
            *instance = Arc::new(Self { node, service, checks, rendered: OnceLock::new() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Filter as _, Policy, TxnRow};

    #[test]
    fn only_writers_see_the_credentials_of_a_definition() {
        let (node, service_id, service_name) = ("n".into(), "db".into(), "db".into());
        let mut check = Check { node, service_id, service_name, ..Check::default() };
        let header = [("Authorization".into(), vec!["s3cret".into()])].into();
        check.set_definition(
            [
                ("HTTP".into(), DefinitionValue::Text("http://u:s3cret@h/p?key=s3cret".into())),
                ("Header".into(), DefinitionValue::Header(header)),
                ("Body".into(), DefinitionValue::Text("s3cret".into())),
            ]
            .into(),
        );
        let (read, write) = (Access::Read, Access::Write);
        for (on_node, on_service, shown) in
            [(read, read, 0), (read, write, 0), (write, read, 0), (write, write, 4)]
        {
            let rules = [
                (Resource::Node, Text::default(), on_node),
                (Resource::Service, Text::default(), on_service),
            ];
            let permissions = Permissions::limited(Policy::new(rules, Access::Deny), true);
            let mut checks = vec![Arc::new(check.clone())];
            let mut rows = vec![TxnRow::Check(Arc::clone(&checks[0]))];
            let (node, service, rendered) = Default::default();
            let mut instances =
                vec![Arc::new(Instance { node, service, checks: checks.clone(), rendered })];
            checks.filter(&permissions);
            rows.filter(&permissions);
            instances.filter(&permissions);
            for text in [format!("{checks:?}"), format!("{rows:?}"), format!("{instances:?}")] {
                assert_eq!(text.matches("s3cret").count(), shown, "{text}");
                assert!(text.contains("@h/p?") && text.contains("Authorization"), "{text}");
            }
        }
    }
}
