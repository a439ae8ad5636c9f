//! Keeps the first parts of the manual short, and about the one set-up that they recommend.

use super::documents::{documents, prose};
use super::{File, Finding, Tree};

/// The parts that a new reader gets through in one evening.
const FIRST_PARTS: [&str; 3] = ["docs/start/", "docs/concepts/", "docs/guides/"];

/// The most words that those parts may have together, as `wc -w` counts them.
const WORDS_MAX: usize = 16_000;

/// The most words of the whole manual, without what its site includes.
const ALL_WORDS_MAX: usize = 90_000;

/// The pages whose examples may show the older behaviour.
const ABOUT_OLD_BEHAVIOR: [&str; 4] = [
    "docs/coming-from-consul/",
    "docs/internals/",
    "docs/reference/release-notes.md",
    "CHANGELOG.md",
];

/// Gives a development agent the behaviour of a cluster from `init`.
const FLAG: &str = "-behavior-version=1.22";

/// Words that belong into "Coming from Consul", in lower case.
const OLD_TERMS: [&str; 5] =
    ["0.7.1", "the original", "a current consul", "behavior_version", "behavior-version"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let is_below = |file: &File, parts: &[&str]| parts.iter().any(|it| file.path.starts_with(it));
    let (mut findings, mut words) = (Vec::new(), 0);
    for file in documents(tree) {
        if is_below(file, &FIRST_PARTS) {
            words += file.text.split_whitespace().count();
            findings.extend(old_terms(file));
        }
        if !is_below(file, &ABOUT_OLD_BEHAVIOR) {
            findings.extend(development_agents(file));
        }
    }
    if words > WORDS_MAX {
        let what = format!(
            "start, concepts and guides have {words} words, more than {WORDS_MAX}; move details to the reference"
        );
        findings.push(Finding::new("docs", 0, what));
    }
    let manual = documents(tree).filter(|file| file.path.starts_with("docs/"));
    let words: usize = manual.map(|file| file.text.split_whitespace().count()).sum();
    if words > ALL_WORDS_MAX {
        findings.push(Finding::new(
            "docs",
            0,
            format!("{words} words are more than {ALL_WORDS_MAX}"),
        ));
    }
    findings
}

fn old_terms(file: &File) -> impl Iterator<Item = Finding> {
    file.text.lines().zip(1..).filter_map(|(line, at)| {
        let line = line.replace(FLAG, "").to_lowercase();
        let term = OLD_TERMS.iter().find(|term| line.contains(**term))?;
        Some(Finding::new(&file.path, at, format!("{term:?} belongs into docs/coming-from-consul")))
    })
}

/// Finds the examples that start an agent with `-dev` but without [`FLAG`], in code blocks and between backticks.
fn development_agents(file: &File) -> Vec<Finding> {
    let lacks_flag = |command: &str| {
        let has = |word: &str| command.split_whitespace().any(|it| it == word);
        // A text that begins with `agent` describes arguments, and is no command. The first try needs no flag.
        !has("cargo") && has("agent") && !command.starts_with("agent") && has("-dev") && !has(FLAG)
    };
    let mut prose_lines = prose(&file.text).map(|(at, _)| at).peekable();
    let mut findings = Vec::new();
    for (line, at) in file.text.lines().zip(1..) {
        let is_wrong = match prose_lines.next_if_eq(&at) {
            Some(_) => line.split('`').skip(1).step_by(2).any(lacks_flag),
            None => lacks_flag(line),
        };
        if is_wrong {
            findings.push(Finding::new(
                &file.path,
                at,
                format!("an example with -dev needs {FLAG}"),
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_has_its_rules() {
        for (path, text, lines) in [
            ("README.md", "```sh\ncargo run -- agent -dev\nconsul agent -dev\n```", &[3][..]),
            ("docs/reference/a.md", "Start\n`consul agent -ui -dev`.", &[2]),
            ("docs/reference/a.md", "An agent with -dev has `agent -dev`, unlike 0.7.1.", &[]),
            ("docs/coming-from-consul/a.md", "`consul agent -dev` is like the original", &[]),
            ("docs/start/a.md", "`consul agent -dev -behavior-version=1.22`", &[]),
            ("docs/guides/a.md", "0.7.1\nThe original\nnew\n`behavior_version`", &[1, 2, 4]),
            ("docs/concepts/a.md", "`-behavior-version=0.7`", &[1]),
        ] {
            let found = check(&Tree::of(&[(path, text)]));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.line)), lines, "{path}: {text}");
        }
    }

    #[test]
    fn the_first_parts_share_one_limit_of_words() {
        let half = "word ".repeat(WORDS_MAX / 2);
        let mut pages =
            vec![("docs/start/a.md", half.as_str()), ("docs/guides/a.md", half.as_str())];
        pages.push(("docs/reference/a.md", "more"));
        assert_eq!(check(&Tree::of(&pages)), []);
        pages.push(("docs/concepts/a.md", "more"));
        assert!(check(&Tree::of(&pages))[0].what.contains("16001 words"));
        let long = "word ".repeat(ALL_WORDS_MAX + 1);
        assert!(
            check(&Tree::of(&[("docs/internals/a.md", &long)]))[0].what.contains("90001 words")
        );
    }
}
