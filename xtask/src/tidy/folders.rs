//! Keeps the folders of a large crate from importing each other in circles.
//!
//! A table in its `lib.rs` lists them from the highest to the lowest, and each imports only those in the rows below its own.
//! A folder is a module, so `trust.rs` belongs to `trust/`. It may order its own folders with such a table too.

use super::{File, Finding, Tree, imports};

/// The sources of the crates that must have the table.
const CRATES: &[&str] = &[
    "crates/cluster/server/src/",
    "crates/consul/src/",
    "crates/process/daemon/src/",
    "crates/process/formation/src/",
];

/// The folders that may import all others: the tests of a table's owner, and the support of its folders' tests.
const TEST_FOLDERS: [&str; 2] = ["tests", "testing"];

/// The first line of a table.
const HEADER: &str = "//! | folder | job |";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    CRATES.iter().flat_map(|sources| check_crate(tree, sources)).collect()
}

fn check_crate(tree: &Tree, sources: &str) -> Vec<Finding> {
    let root = format!("{sources}lib.rs");
    if !tree.text(&root).is_some_and(|text| text.contains(HEADER)) {
        return vec![Finding::new(&root, 0, "the table of folders is missing")];
    }
    let modules =
        Vec::from_iter(tree.ending_in(".rs").filter_map(|file| Module::of(file, sources)));
    let mut findings = Vec::new();
    for table in modules.iter().filter_map(Table::of) {
        findings.extend(table.missing_folders(&modules));
        for module in &modules {
            findings.extend(table.check(module));
        }
    }
    findings.dedup();
    findings
}

/// A file of a library.
struct Module<'a> {
    file: &'a File,
    /// Its names from the crate's root on.
    path: Vec<&'a str>,
}

impl<'a> Module<'a> {
    fn of(file: &'a File, sources: &str) -> Option<Self> {
        let path = match file.path.strip_prefix(sources)?.strip_suffix(".rs")? {
            "main" => return None,
            "lib" => Vec::new(),
            name => name.split('/').collect(),
        };
        Some(Self { file, path })
    }
}

/// The order of a module's folders.
struct Table<'a> {
    owner: &'a Module<'a>,
    /// The folders in each row, the highest row first.
    rows: Vec<Vec<&'a str>>,
}

impl<'a> Table<'a> {
    fn of(owner: &'a Module<'a>) -> Option<Self> {
        let (_, after_header) = owner.file.text.split_once(HEADER)?;
        let mut rows = Vec::new();
        for line in after_header.lines().skip(1) {
            let Some(cells) = line.strip_prefix("//! |") else { break };
            let first_cell = cells.split('|').next().unwrap_or_default();
            let quoted_names = first_cell.split('`').skip(1).step_by(2);
            rows.push(quoted_names.collect());
        }
        Some(Self { owner, rows })
    }

    fn row_of(&self, folder: &str) -> Option<usize> {
        self.rows.iter().position(|row| row.contains(&folder))
    }

    /// Returns the folder to which a module belongs; `None` if it is not below the table's owner.
    fn folder_of<'b>(&self, module: &Module<'b>) -> Option<&'b str> {
        if !module.path.starts_with(&self.owner.path) {
            return None;
        }
        module.path.get(self.owner.path.len()).copied()
    }

    fn missing_folders(&self, modules: &[Module<'_>]) -> Vec<Finding> {
        let mut findings = Vec::new();
        for &folder in self.rows.iter().flatten() {
            if !modules.iter().any(|module| self.folder_of(module) == Some(folder)) {
                let what = format!("the folder {folder} does not exist");
                findings.push(Finding::new(&self.owner.file.path, 0, what));
            }
        }
        findings
    }

    /// Returns the imports of a module that don't go down this table.
    fn check(&self, module: &Module<'_>) -> Vec<Finding> {
        let table_file = &self.owner.file.path;
        let Some(folder) = self.folder_of(module) else { return Vec::new() };
        if TEST_FOLDERS.contains(&folder) {
            return Vec::new();
        }
        let Some(own_row) = self.row_of(folder) else {
            let what = format!("add {folder} to the table in {table_file}");
            return vec![Finding::new(&module.file.path, 0, what)];
        };
        let mut findings = Vec::new();
        for import in imports::find(&module.file.text, &module.path) {
            let Some(rest) = import.path.strip_prefix(&self.owner.path[..]) else { continue };
            let name = rest.first().copied().unwrap_or("self");
            let what = match self.row_of(name) {
                Some(row) if row > own_row || name == folder => continue,
                Some(row) => {
                    let place = if row == own_row { "beside" } else { "above" };
                    format!(
                        "{folder} may not import {name}, which is {place} it in the table of {table_file}; move the item down, or pass it as an argument"
                    )
                }
                None => format!(
                    "`{name}` is taken from {table_file}, which imports all folders; import it from its folder"
                ),
            };
            findings.push(Finding::new(&module.file.path, import.line, what));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCES: &str = "crates/some/src/";

    const ROOT: &str = "//! | folder | job |\n//! | `high` | |\n//! | `middle` | |\n//! | `low` | |\n\
                        pub use high::Handle;\n";

    /// Returns the findings for three empty folders and these files.
    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        let folders = [("lib.rs", ROOT), ("high.rs", ""), ("middle.rs", ""), ("low.rs", "")];
        let all = files.iter().chain(&folders);
        let all = Vec::from_iter(all.map(|(path, text)| (format!("{SOURCES}{path}"), *text)));
        let tree = Tree::of(&Vec::from_iter(all.iter().map(|(path, text)| (&**path, *text))));
        let findings = check_crate(&tree, SOURCES);
        findings.iter().map(|finding| finding.to_string().replace(SOURCES, "")).collect()
    }

    #[test]
    fn imports_that_go_down_or_stay_in_their_folder_pass() {
        for (path, text) in [
            ("high.rs", "use crate::{low, middle::{self, high}};"),
            ("middle/part.rs", "use super::high; use crate::middle::Part; use super::super::low;"),
            ("low.rs", "pub(crate) fn f() {}\npub(super) struct S;\nmod tests { use super::*; }"),
            ("low/part.rs", "pub(in crate::high) fn f() {}\npub(in super::super) struct S;"),
            ("main.rs", "use crate::high;"),
            ("testing/mock.rs", "use crate::high;"),
            ("low.rs", "/// See [`crate::high`].\nconst A: &str = \"\\\" crate::high\";"),
            ("low.rs", "const A: &str = r#\"\" crate::high \"\"#;"),
        ] {
            assert_eq!(findings(&[(path, text)]), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn each_way_to_import_a_higher_folder_is_found() {
        for (path, text) in [
            ("low.rs", "\nuse crate::high::Handle;"),
            ("low.rs", "use crate::{low::{a, b},\n    high};"),
            (
                "low.rs",
                "fn f<'a>(_: &'a str) { g('\"', '\\'', \"\\\\\", \"//\");\ncrate::high::run() }",
            ),
            ("low.rs", "use crate::{low as own,\n    high::{a, b}};"),
            ("low.rs", "fn f() {\nfor _ in crate::high::ALL {} }"),
            ("low.rs", "mod inner { fn f() {} }\nuse super::high;"),
            ("low.rs", "mod tests {\nuse super::super::high; }"),
            ("low/deep/part.rs", "\nuse super::super::super::high as other;"),
        ] {
            let found = findings(&[(path, text)]);
            let expected = format!("{path}:2: low may not import high,");
            std::assert_matches!(&found[..], [it] if it.starts_with(&expected), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_longer_circle_is_reported_where_it_goes_up() {
        let found = findings(&[
            ("high/a.rs", "use crate::middle;"),
            ("middle/b.rs", "use crate::low;"),
            ("low/c.rs", "use crate::high;"),
        ]);
        std::assert_matches!(&found[..], [it] if it.starts_with("low/c.rs:1:"), "{found:?}");
    }

    #[test]
    fn the_file_with_the_table_hides_no_import() {
        for (text, name) in [
            ("use crate::Handle;", "Handle"),
            ("use super::*;", "*"),
            ("use crate as root;", "self"),
        ] {
            let expected = format!(
                "low.rs:1: `{name}` is taken from lib.rs, which imports all folders; import it from its folder"
            );
            assert_eq!(findings(&[("low.rs", text)]), [expected]);
        }
    }

    #[test]
    fn a_folder_with_a_table_orders_its_own_folders() {
        let table = "//! | folder | job |\n//! | `kv`, `acl` | like `shared` |\n//! | `shared` | |";
        for (path, text, expected) in [
            ("high/kv/get.rs", "use crate::{high::shared, low}; use super::Key;", None),
            ("high/tests.rs", "use super::{Command, kv};", None),
            ("middle/a.rs", "use super::b;", None),
            ("high/shared.rs", "use super::kv;", Some("shared may not import kv, which is above")),
            ("high/kv.rs", "use crate::high::acl;", Some("kv may not import acl, which is beside")),
            ("high/acl.rs", "use crate::{high::{kv::Key}};", Some("acl may not import kv,")),
            ("high/kv.rs", "use super::Command;", Some("`Command` is taken from high.rs")),
            ("high/kv.rs", "use crate::high;", Some("`self` is taken from high.rs")),
            ("high/new.rs", "", Some("add new to the table in high.rs")),
        ] {
            let found = findings(&[
                (path, text),
                ("high.rs", table),
                ("high/kv.rs", ""),
                ("high/acl.rs", ""),
                ("high/shared.rs", ""),
            ]);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{text}: {found:?}");
            assert!(expected.is_none_or(|part| found[0].contains(part)), "{text}: {found:?}");
        }
    }

    #[test]
    fn the_table_has_exactly_the_folders() {
        assert_eq!(findings(&[("new.rs", "")]), ["new.rs: add new to the table in lib.rs"]);
        let root = format!("{SOURCES}lib.rs");
        for (text, expected) in [
            ("//! | folder | job |\n//! | `gone` | |", "the folder gone does not exist"),
            ("", "the table of folders is missing"),
        ] {
            let found = check_crate(&Tree::of(&[(&root, text)]), SOURCES);
            assert_eq!(found, [Finding::new(&root, 0, expected)]);
        }
    }
}
