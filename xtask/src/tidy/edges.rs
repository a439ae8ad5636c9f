//! Compares the dependencies between crates with the order of the layers, and with the allowed edges in `xtask/edges.txt`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Finding, Tree};

const MAP: &str = "xtask/edges.txt";

/// The folders in `crates`, the lowest first. A crate imports only from its own and lower ones.
pub(super) const LAYERS: [&str; 9] =
    ["base", "domain", "formats", "cluster", "node", "client", "ops", "process", "consul"];

/// A crate of the workspace and its dependencies on other members.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// The path of its manifest, relative to the root.
    pub(crate) manifest: String,
    pub(crate) imports: BTreeSet<String>,
    pub(crate) imports_in_tests: BTreeSet<String>,
}

impl Member {
    /// Returns the position of its folder in [`LAYERS`]. Tests and tools are above all of them.
    fn layer(&self) -> Option<usize> {
        match self.manifest.strip_prefix("crates/").and_then(|it| it.split_once('/')) {
            Some((folder, _)) => LAYERS.iter().position(|layer| *layer == folder),
            None => Some(LAYERS.len()),
        }
    }
}

/// Parses the members from the output of `cargo metadata --no-deps`.
pub(crate) fn members(metadata: &str) -> Result<Vec<Member>> {
    let metadata: Value = serde_json::from_str(metadata).context("reading cargo metadata")?;
    let root = metadata["workspace_root"].as_str().context("cargo metadata without a root")?;
    let packages = metadata["packages"].as_array().context("cargo metadata without packages")?;
    let name_of = |value: &Value| value["name"].as_str().unwrap_or_default().to_owned();
    let names: BTreeSet<String> = packages.iter().map(name_of).collect();
    let mut members = Vec::new();
    for package in packages {
        let manifest = package["manifest_path"].as_str().unwrap_or_default();
        let manifest = manifest.strip_prefix(root).unwrap_or(manifest).trim_start_matches('/');
        let mut member =
            Member { name: name_of(package), manifest: manifest.to_owned(), ..Member::default() };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let name = name_of(dependency);
            // A crate of the registry may have the name of a member, but only members have a path.
            // A crate may depend on itself in tests to enable a feature; that is no edge.
            if !names.contains(&name) || dependency["path"].is_null() || name == member.name {
                continue;
            }
            if dependency["kind"] == "dev" {
                member.imports_in_tests.insert(name);
            } else {
                member.imports.insert(name);
            }
        }
        members.push(member);
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(members)
}

pub(super) fn check(tree: &Tree, members: &[Member]) -> Vec<Finding> {
    let Some(map) = tree.text(MAP) else {
        return vec![Finding::new(MAP, 0, "missing")];
    };
    let (allowed, mut findings) = table(map);
    for member in members {
        findings.extend(upward_imports(member, members));
        let Some(row) = allowed.get(&member.name) else {
            findings.push(Finding::new(
                MAP,
                0,
                format!("crate {} is not in the table of allowed edges", member.name),
            ));
            continue;
        };
        let manifest = &member.manifest;
        for name in member.imports.difference(&row.imports) {
            findings.push(Finding::new(
                manifest,
                0,
                format!("{} may not import {name}", member.name),
            ));
        }
        for name in &member.imports_in_tests {
            if !row.imports.contains(name) && !row.imports_in_tests.contains(name) {
                findings.push(Finding::new(
                    manifest,
                    0,
                    format!("the tests of {} may not import {name}", member.name),
                ));
            }
        }
        if tree.text(manifest).is_some_and(|text| !text.contains("[lints]\nworkspace = true")) {
            findings.push(Finding::new(manifest, 0, "`[lints] workspace = true` is missing"));
        }
    }
    for (name, row) in &allowed {
        if !members.iter().any(|member| member.name == *name) {
            findings.push(Finding::new(
                MAP,
                row.line,
                format!("{name} is not a crate of the workspace"),
            ));
        }
    }
    findings
}

#[derive(Debug, Default)]
struct Row {
    line: usize,
    imports: BTreeSet<String>,
    imports_in_tests: BTreeSet<String>,
}

fn upward_imports(member: &Member, members: &[Member]) -> Vec<Finding> {
    let finding = |what| Finding::new(&member.manifest, 0, what);
    let Some(own) = member.layer() else {
        return vec![finding(format!("{} is in no folder of a layer", member.name))];
    };
    let imported = members.iter().filter(|other| member.imports.contains(&other.name));
    let higher = imported.filter(|other| other.layer() > Some(own));
    higher
        .map(|it| finding(format!("{} is in a lower layer than {}", member.name, it.name)))
        .collect()
}

/// Parses lines of the form `crate: may import | and in tests`.
fn table(map: &str) -> (BTreeMap<String, Row>, Vec<Finding>) {
    let (mut rows, mut findings) = (BTreeMap::new(), Vec::new());
    let names = |text: &str| text.split_whitespace().map(String::from).collect();
    for (text, line) in
        map.lines().zip(1..).filter(|(it, _)| !it.is_empty() && !it.starts_with('#'))
    {
        let Some((name, edges)) = text.split_once(':') else {
            findings.push(Finding::new(MAP, line, "expected a crate and a colon"));
            continue;
        };
        let (imports, in_tests) = edges.split_once('|').unwrap_or((edges, ""));
        let row = Row { line, imports: names(imports), imports_in_tests: names(in_tests) };
        if rows.insert(name.to_owned(), row).is_some() {
            findings.push(Finding::new(MAP, line, format!("{name} is listed twice")));
        }
    }
    (rows, findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "# Edges.\n\nmodel:\nstore: model wire | testkit\n";

    fn member(name: &str, imports: &[&str], imports_in_tests: &[&str]) -> Member {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Member {
            name: name.to_owned(),
            manifest: format!("crates/domain/{name}/Cargo.toml"),
            imports: set(imports),
            imports_in_tests: set(imports_in_tests),
        }
    }

    fn findings(members: &[Member]) -> Vec<String> {
        check(&Tree::of(&[(MAP, TABLE)]), members).into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn allowed_imports_pass() {
        let members =
            [member("model", &[], &[]), member("store", &["model"], &["testkit", "wire"])];
        assert_eq!(findings(&members), Vec::<String>::new());
    }

    #[test]
    fn forbidden_imports_are_reported() {
        let members = [member("model", &["wire"], &["store"]), member("store", &["testkit"], &[])];
        assert_eq!(
            findings(&members),
            [
                "model may not import wire",
                "the tests of model may not import store",
                "store may not import testkit"
            ],
        );
    }

    #[test]
    fn a_crate_imports_nothing_from_a_higher_layer() {
        let store = member("store", &["model"], &[]);
        for (folder, expected) in [
            ("crates/base", None),
            ("crates/node", Some("store is in a lower layer than model")),
            ("tests", Some("store is in a lower layer than model")),
            ("crates", Some("model is in no folder of a layer")),
        ] {
            let manifest = format!("{folder}/model/Cargo.toml");
            let model = Member { manifest, ..member("model", &[], &[]) };
            assert_eq!(findings(&[model, store.clone()]), Vec::from_iter(expected));
        }
    }

    #[test]
    fn table_and_workspace_must_have_the_same_crates() {
        let members = [member("model", &[], &[]), member("extra", &[], &[])];
        assert_eq!(
            findings(&members),
            [
                "crate extra is not in the table of allowed edges",
                "store is not a crate of the workspace"
            ],
        );
    }

    #[test]
    fn a_missing_table_is_reported() {
        assert_eq!(check(&Tree::default(), &[]).len(), 1);
    }

    #[test]
    fn only_dependencies_on_members_are_edges() {
        let metadata = r#"{"workspace_root": "/x", "packages": [
            {"name": "store", "manifest_path": "/x/crates/domain/store/Cargo.toml", "dependencies": [
                {"name": "model", "kind": null, "path": "/x/model"},
                {"name": "testkit", "kind": "dev", "path": "/x/testkit"},
                {"name": "store", "kind": "dev", "path": "/x/store"},
                {"name": "serde", "kind": null},
                {"name": "wire", "kind": null}]},
            {"name": "model", "dependencies": []},
            {"name": "wire", "dependencies": []},
            {"name": "testkit", "dependencies": []}]}"#;
        let members = members(metadata).unwrap();
        assert_eq!(members[1], member("store", &["model"], &["testkit"]));
        assert_eq!(members.len(), 4);
    }
}
