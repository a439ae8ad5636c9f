//! The file of `-templated-policy-file`, in HCL or JSON: `TemplatedPolicy "builtin/service" { Name = "web" }`.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use serde_json::json;
use wire::hcl::{self, Value};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the templated policies in a file, as the HTTP API has them.
pub(super) fn read(path: &Path) -> Result<Vec<serde_json::Value>> {
    parse(&wire::text::read(File::open(path)?.take(FILE_BYTES_MAX))?)
}

fn parse(text: &str) -> Result<Vec<serde_json::Value>> {
    let items = hcl::read(text.as_bytes()).map_err(|error| anyhow!("{error}"))?;
    let mut policies = Vec::new();
    collect(&[], &Value::Object(items), &mut policies)?;
    ensure!(!policies.is_empty(), "it has no block TemplatedPolicy");
    Ok(policies)
}

/// Adds the policies in a value below these names.
fn collect(names: &[Vec<u8>], value: &Value, to: &mut Vec<serde_json::Value>) -> Result<()> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match (names, value) {
        (_, Value::List(values)) => {
            values.iter().try_for_each(|value| collect(names, value, to))?
        }
        ([] | [_], Value::Object(items)) => {
            items
                .iter()
                .try_for_each(|item| collect(&[names, &item.names].concat(), &item.value, to))?;
        }
        ([block, template], Value::Object(items))
            if text(block).replace('_', "").eq_ignore_ascii_case("TemplatedPolicy") =>
        {
            let mut policy = json!({"TemplateName": text(template)});
            for item in items {
                let Value::Literal(value) = &item.value else {
                    bail!("a variable must be a string")
                };
                policy["TemplateVariables"][text(&item.names.concat()).to_lowercase()] =
                    text(value).into();
            }
            to.push(policy);
        }
        _ => bail!(
            "expected blocks such as TemplatedPolicy \"builtin/service\" {{ Name = \"web\" }}"
        ),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_give_the_same_policies() {
        let expected = json!([
            {"TemplateName": "builtin/service", "TemplateVariables": {"name": "web"}},
            {"TemplateName": "builtin/dns"},
        ]);
        for text in [
            "TemplatedPolicy \"builtin/service\" {\n Name = \"web\"\n}\ntemplated_policy \"builtin/dns\" {}",
            r#"{"TemplatedPolicy": {"builtin/service": [{"Name": "web"}], "builtin/dns": [{}]}}"#,
        ] {
            assert_eq!(json!(parse(text).unwrap()), expected, "{text}");
        }
        assert!(parse("policy \"a\" {}").is_err());
    }
}
