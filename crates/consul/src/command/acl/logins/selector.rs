//! Keeps a binding rule from granting every login the same by mistake.
//!
//! An issuer such as a CI service signs tokens for all its customers, and an empty selector matches each of them.

use anyhow::{Result, ensure};
use serde_json::Value;

/// The fields that say what a rule grants.
const GRANT: [&str; 3] = ["BindType", "BindName", "BindVars"];

/// Fails if a change gives all logins something more without `-all`. `before` is null for a new rule.
pub(super) fn check(before: &Value, after: &Value, is_for_all: bool) -> Result<()> {
    if is_for_all {
        ensure!(!has_selector(after), "-all matches every login; omit it, or -selector");
        return Ok(());
    }
    let is_unchanged =
        !has_selector(before) && GRANT.iter().all(|field| before[field] == after[field]);
    ensure!(
        has_selector(after) || depends_on_login(after) || is_unchanged,
        "without a selector, every login of the auth method gets this {}, also those of the issuer's other customers; \
         add -selector, or -all if that is meant",
        after["BindType"].as_str().unwrap_or_default()
    );
    Ok(())
}

fn has_selector(rule: &Value) -> bool {
    rule["Selector"].as_str().is_some_and(|selector| !selector.trim().is_empty())
}

/// Returns whether a value of the login is inserted into the name of what a rule grants.
fn depends_on_login(rule: &Value) -> bool {
    let inserts = |name: &Value| name.as_str().is_some_and(|name| name.contains("${"));
    let mut variables = rule["BindVars"].as_object().into_iter().flat_map(serde_json::Map::values);
    inserts(&rule["BindName"]) || (rule["BindType"] == "templated-policy" && variables.any(inserts))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_fixed_grant_needs_a_selector_or_the_flag() {
        let rule = |selector: &str, kind: &str, name: &str| json!({"Selector": selector, "BindType": kind, "BindName": name});
        let template = |name: &str| json!({"BindType": "templated-policy", "BindName": "builtin/service", "BindVars": {"Name": name}});
        let new = Value::Null;
        let open = rule("", "role", "deploy");
        let narrow = rule("value.team == shop", "role", "deploy");
        let personal = rule("", "role", "${value.team}");
        for (before, after, is_for_all, is_accepted) in [
            (&new, &open, false, false),
            (&new, &open, true, true),
            (&new, &narrow, false, true),
            (&new, &narrow, true, false),
            (&new, &personal, false, true),
            (&new, &rule(" ", "policy", "deploy"), false, false),
            (&new, &rule("", "service", "web"), false, false),
            (&new, &template("web"), false, false),
            (&new, &template("${value.team}"), false, true),
            (&narrow, &open, false, false),
            (&narrow, &open, true, true),
            (&personal, &open, false, false),
            (&open, &open, false, true),
            (&open, &rule("", "role", "admin"), false, false),
        ] {
            let checked = check(before, after, is_for_all);
            assert_eq!(checked.is_ok(), is_accepted, "{before} to {after}: {checked:?}");
        }
    }
}
