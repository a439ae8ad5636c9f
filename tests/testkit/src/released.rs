//! Lists of released names that users depend on, such as flags and JSON fields.
//!
//! Each kind has a sorted list in `fixtures/released`, with a name on each line.
//! Tests collect the names from the code and compare them with the list.
//! `UPDATE_RELEASED=1` adds new names to it, and removes one only if the change log mentions it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Compares the names in the code with the list of this kind.
///
/// # Panics
/// If a listed name is missing from the code, or a name from the list.
pub fn assert_released(kind: &str, today: impl IntoIterator<Item = String>) {
    let path = root().join(format!("fixtures/released/{kind}.txt"));
    let listed = std::fs::read_to_string(&path).unwrap_or_default();
    let listed: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
    let today: BTreeSet<String> = today.into_iter().collect();
    let problem = difference(&listed, &today);
    if std::env::var_os("UPDATE_RELEASED").is_some() {
        let log =
            std::fs::read_to_string(root().join("CHANGELOG.md")).expect("there is a change log");
        let all = updated(&listed, &today, &log);
        std::fs::write(&path, all.join("\n") + "\n").expect("the list can be written");
    }
    if let Some(problem) = problem {
        panic!("{}: {problem}", path.display());
    }
}

/// Returns today's names, and the listed ones whose removal the change log doesn't mention.
fn updated<'a>(
    listed: &'a BTreeSet<String>,
    today: &'a BTreeSet<String>,
    log: &str,
) -> Vec<&'a str> {
    let kept = listed.union(today).filter(|name| today.contains(*name) || !is_mentioned(name, log));
    kept.map(String::as_str).collect()
}

/// Returns whether the section of the next release has the last word of a name as code.
fn is_mentioned(name: &str, log: &str) -> bool {
    let unreleased = log.split("\n## ").find(|it| it.starts_with("Unreleased")).unwrap_or_default();
    let code = unreleased.split('`').skip(1).step_by(2);
    let last = name.split(' ').next_back();
    code.flat_map(|it| it.split([' ', '='])).any(|word| Some(word) == last)
}

/// Describes the difference between the two sets. Missing names come first: they break users.
fn difference(listed: &BTreeSet<String>, today: &BTreeSet<String>) -> Option<String> {
    let gone: Vec<String> =
        listed.difference(today).map(|name| format!("{name} was released and is gone")).collect();
    if !gone.is_empty() {
        let remedy = "to remove a name, mention it in CHANGELOG.md, and run this test with UPDATE_RELEASED=1";
        return Some(format!("{}\n{remedy}", gone.join("\n")));
    }
    let new: Vec<&str> = today.difference(listed).map(String::as_str).collect();
    (!new.is_empty()).then(|| {
        format!(
            "names that are not in the list; run this test with UPDATE_RELEASED=1 to add them:\n{}",
            new.join("\n")
        )
    })
}

/// The source files of a crate without its tests: paths relative to `src`, and texts.
///
/// # Panics
/// If a file can't be read.
pub fn code(name: &str) -> Vec<(String, String)> {
    let source = crate_folders().remove(name).expect("the program has that crate").join("src");
    let mut found = Vec::new();
    let mut folders = vec![source.clone()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("the source directory is readable") {
            let path = entry.expect("the source directory is readable").path();
            if path.file_stem().is_some_and(|stem| stem == "tests") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path).expect("source files are UTF-8");
                let text = text.split("\n#[cfg(test)]\nmod tests").next();
                let below = path.strip_prefix(&source).expect("the path is below `src`");
                found.push((below.display().to_string(), text.unwrap_or_default().to_owned()));
            }
        }
    }
    found.sort();
    found
}

/// The names of the folders of the program's crates.
pub fn crates() -> Vec<String> {
    crate_folders().into_keys().collect()
}

fn crate_folders() -> BTreeMap<String, PathBuf> {
    let (mut found, mut folders) = (BTreeMap::new(), vec![root().join("crates")]);
    while let Some(folder) = folders.pop() {
        if let Some(name) = folder.file_name().filter(|_| folder.join("Cargo.toml").is_file()) {
            found.insert(name.to_string_lossy().into_owned(), folder);
        } else if let Ok(entries) = std::fs::read_dir(folder) {
            folders.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    found
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[cfg(test)]
mod tests {
    use super::{difference, updated};

    #[test]
    fn an_update_removes_only_what_the_next_release_mentions() {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let listed = set(&["agent -bind", "agent -dev", "agent -gone", "agent -old", "agent -ui"]);
        let today = set(&["agent -bind", "agent -new"]);
        let log = "# Change log\n\n## Unreleased\n\n- `consul agent -gone=1`, `-bind`, `-ui-dir` and -dev.\n\n## 0.6.0\n\n- `-old`.";
        assert_eq!(
            updated(&listed, &today, log),
            ["agent -bind", "agent -dev", "agent -new", "agent -old", "agent -ui"]
        );
    }

    #[test]
    fn removals_are_reported_before_additions() {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let listed = set(&["agent -bind", "agent -dev"]);
        let report = difference(&listed, &set(&["agent -bind", "agent -new"]));
        assert!(
            report
                .is_some_and(|it| it.starts_with("agent -dev was released and is gone\nto remove"))
        );
        let report = difference(&listed, &set(&["agent -bind", "agent -dev", "agent -new"]));
        assert!(
            report.is_some_and(
                |report| report.ends_with("UPDATE_RELEASED=1 to add them:\nagent -new")
            )
        );
        assert_eq!(difference(&listed, &listed), None);
    }
}
