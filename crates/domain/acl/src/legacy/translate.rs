//! Translates rules for a snapshot that another release is to restore.

use gocompat::go_quoted;
use model::{Access, Policy, Resource, Rule, Text};

use super::PrefixRules;

/// Returns prefix rules that never grant more. Unlike [`Policy::as_prefixes`], this holds for both default policies,
/// because a snapshot doesn't contain the default.
pub fn as_prefixes(rules: &[Rule]) -> PrefixRules {
    let merged = Policy::merge(rules.to_vec(), Access::Deny);
    let [least, most] = [Access::Deny, Access::Write]
        .map(|default| Policy::merge(rules.iter().filter(|it| it.is_prefix).cloned(), default));
    let converted = rules.iter().filter_map(|Rule { resource, name, is_prefix, .. }| {
        let is_later = matches!(resource, Resource::Acl | Resource::Mesh | Resource::Peering);
        let own = merged.access(*resource, name);
        let is_needed = *is_prefix || own < most.access(*resource, name);
        let access = own.min(least.access(*resource, name));
        let access = if access == Access::List { Access::Read } else { access };
        (is_needed && !is_later).then(|| ((*resource, name.clone()), access))
    });
    converted.collect()
}

/// Formats rules as HCL. `suffix` follows the keywords that take a name.
pub fn format_rules(rules: &PrefixRules, suffix: &str) -> Text {
    let lines = rules.iter().map(|((resource, name), access)| {
        let (keyword, access) = (resource.as_str(), access.as_str());
        if !resource.is_named() {
            return format!("{keyword} = \"{access}\"\n");
        }
        // HCL would take `${` for the start of an interpolation.
        let name = go_quoted(name).replace("${", "\\u0024{");
        format!("{keyword}{suffix} {name} {{ policy = \"{access}\" }}\n")
    });
    lines.collect::<String>().into()
}
