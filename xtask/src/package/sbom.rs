//! The software bill of materials (SBOM): the crates that are linked into the program, for vulnerability scanners.
//!
//! The format is CycloneDX 1.6 (`schema/bom-1.6.schema.json` of CycloneDX/specification). A crate is identified by its
//! package URL (`types/cargo-definition.json` of package-url/purl-spec).

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::{Contents, NAME, licenses, write};

/// Writes the bill of materials of one platform's program into `folder`.
pub(super) fn write_into(contents: &Contents, folder: &Path) -> Result<()> {
    let crates = licenses::linked_crates(contents.target)?;
    let components: Vec<Value> = crates.iter().map(component).collect();
    let document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "component": {
                "type": "application",
                "name": NAME,
                "version": contents.version,
                "licenses": [{"expression": env!("CARGO_PKG_LICENSE")}],
            },
        },
        "components": components,
    });
    let file = format!("{}.cdx.json", contents.platform_name());
    write(&folder.join(file), format!("{document:#}\n"))
}

/// Converts a package of `cargo metadata`.
fn component(package: &Value) -> Value {
    let [name, version, license] =
        ["name", "version", "license"].map(|key| package[key].as_str().unwrap_or_default());
    // Older crates write a slash for SPDX's `OR`.
    let alternatives: Vec<&str> = license.split('/').map(str::trim).collect();
    json!({
        "type": "library",
        "name": name,
        "version": version,
        "purl": format!("pkg:cargo/{name}@{}", version.replace('+', "%2B")),
        "licenses": [{"expression": alternatives.join(" OR ")}],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_gets_a_package_url_and_an_spdx_expression() {
        for (version, license, purl, expression) in [
            ("1.2.3", "MIT AND ISC", "pkg:cargo/zip@1.2.3", "MIT AND ISC"),
            ("1.2.3+c.4", "MIT/ISC", "pkg:cargo/zip@1.2.3%2Bc.4", "MIT OR ISC"),
            ("1.2.3", "MIT / ISC", "pkg:cargo/zip@1.2.3", "MIT OR ISC"),
        ] {
            let found = component(&json!({"name": "zip", "version": version, "license": license}));
            assert_eq!(found["purl"], purl);
            assert_eq!(found["licenses"], json!([{"expression": expression}]));
        }
    }
}
