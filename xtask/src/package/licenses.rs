//! `THIRD-PARTY-LICENSES`: the notices of all crates of `Cargo.lock` that are linked into the program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::read;
use super::target::{TARGETS, Target};
use crate::cargo::{cargo, output};

const FILE_PREFIXES: [&str; 6] =
    ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];

const INTRODUCTION: &str = "\
This program contains the Rust standard library (MIT OR Apache-2.0, by The Rust
Project Developers) and the crates below. Each link leads to the source code.
The license texts follow the list.

";

/// Fails unless the file can be made for every platform.
pub(crate) fn check() -> Result<()> {
    TARGETS.into_iter().try_for_each(|target| third_party(target).map(drop))
}

/// Returns the file's text. Fails if a crate has no license text, or no license that `deny.toml` allows.
pub(super) fn third_party(target: Target) -> Result<String> {
    let policy = read("deny.toml")?;
    let allowed = allowed_licenses(&policy);
    let mut document = INTRODUCTION.to_owned();
    let mut users = BTreeMap::<String, BTreeSet<String>>::new();
    for package in linked_crates(target)? {
        let [name, version, license, manifest] = ["name", "version", "license", "manifest_path"]
            .map(|key| package[key].as_str().unwrap_or_default());
        ensure!(
            is_allowed(license, &allowed),
            "deny.toml doesn't allow {license:?}, the license of {name}"
        );
        document.push_str(&format!(
            "{name} {version}: {license}\n  https://crates.io/crates/{name}/{version}\n"
        ));
        for author in package["authors"].as_array().into_iter().flatten().filter_map(Value::as_str)
        {
            document.push_str(&format!("  by {author}\n"));
        }
        let directory = Path::new(manifest).parent().context("a crate has no manifest path")?;
        for text in texts(directory, license).with_context(|| format!("the license of {name}"))? {
            users
                .entry(text.trim_end().to_owned())
                .or_default()
                .insert(format!("{name} {version}\n"));
        }
    }
    let rule = "=".repeat(80);
    for (text, crates) in users {
        document.push_str(&format!("\n{rule}\n{}{rule}\n\n{text}\n", String::from_iter(crates)));
    }
    Ok(document)
}

/// Returns the metadata of the third-party crates in the program.
pub(super) fn linked_crates(target: Target) -> Result<Vec<Value>> {
    // `cargo metadata` alone would include what only the features of tests need.
    let tree = output(cargo(&["tree", "--locked", "--package=consul", "--prefix=none"]).args([
        "--edges=normal,no-proc-macro",
        "--color=never",
        "--target",
        target.triple,
    ]))?;
    let linked: BTreeSet<&str> = tree.lines().collect();
    let metadata = output(
        cargo(&["metadata", "--locked", "--format-version=1"])
            .args(["--filter-platform", target.triple]),
    )?;
    let mut metadata: Value = serde_json::from_str(&metadata)?;
    let mut packages: Vec<Value> = serde_json::from_value(metadata["packages"].take())?;
    packages.retain(|package| {
        let [name, version] =
            ["name", "version"].map(|key| package[key].as_str().unwrap_or_default());
        // The lines of our own crates don't match, since they end in a path.
        linked.contains(format!("{name} v{version}").as_str())
    });
    ensure!(!packages.is_empty(), "cargo tree lists no dependency of consul");
    Ok(packages)
}

fn allowed_licenses(policy: &str) -> Vec<&str> {
    let list = policy.lines().skip_while(|line| *line != "allow = [");
    list.take_while(|line| *line != "]").filter_map(|line| line.split('"').nth(1)).collect()
}

/// Returns whether each operand of `AND` in an SPDX expression has an allowed alternative.
fn is_allowed(expression: &str, allowed: &[&str]) -> bool {
    expression.split(" AND ").all(|part| alternatives(part).any(|name| allowed.contains(&name)))
}

fn alternatives(expression: &str) -> impl Iterator<Item = &str> {
    let names = expression.split(" OR ").flat_map(|part| part.split('/'));
    names.map(|name| name.trim_matches([' ', '(', ')', '+']))
}

/// Returns a crate's license texts, including those of bundled code. A crate without its own gets the standard text.
fn texts(directory: &Path, license: &str) -> Result<Vec<String>> {
    let files = license_files(directory)?;
    let mut texts = Vec::new();
    if !files.iter().any(|file| file.parent() == Some(directory)) {
        let standard =
            alternatives(license).find_map(|name| read(&format!("packaging/licenses/{name}")).ok());
        texts.push(
            standard.with_context(|| format!("add the text of {license} to packaging/licenses"))?,
        );
    }
    for file in files {
        texts.push(String::from_utf8_lossy(&fs::read(file)?).into_owned());
    }
    Ok(texts)
}

fn license_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let is_named =
            FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS");
        if entry.file_type()?.is_dir() {
            files.extend(license_files(&entry.path())?);
        } else if is_named || directory.ends_with("LICENSES") {
            files.push(entry.path());
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::write;

    #[test]
    fn expressions_are_checked_against_the_policy() {
        let allowed =
            allowed_licenses("allow = [\n  \"MIT\",\n  \"ISC\", # ring\n]\nx = \"GPL-3.0\"");
        for (expression, expected) in [
            ("GPL-3.0 OR MIT", true),
            ("GPL-3.0 / MIT", true),
            ("(MIT OR GPL-3.0) AND ISC", true),
            ("MIT AND GPL-3.0", false),
            ("GPL-3.0", false),
            ("", false),
        ] {
            assert_eq!(is_allowed(expression, &allowed), expected, "{expression}");
        }
    }

    #[test]
    fn a_crate_needs_its_own_or_a_standard_text() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("vendor/COPYING"), "bundled").unwrap();
        assert!(texts(dir.path(), "Zlib").is_err());
        let standard = read("packaging/licenses/MIT").unwrap();
        assert_eq!(texts(dir.path(), "Zlib OR MIT").unwrap(), [standard.as_str(), "bundled"]);

        write(&dir.path().join("license.md"), "own").unwrap();
        let mut found = texts(dir.path(), "MIT").unwrap();
        found.sort();
        assert_eq!(found, ["bundled", "own"]);
    }
}
