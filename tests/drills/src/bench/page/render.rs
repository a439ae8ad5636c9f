//! Fills the templates of the page and of the README's section with the figures of a run.
//!
//! | in a template | becomes |
//! | --- | --- |
//! | `{NAME}` | a fact about the run |
//! | `{ROW: COLUMNS}` | the cells of a row; the rows `heading` and `rule` begin a table |
//! | `{heading TEXT: COLUMNS}` | headings that begin with this text |
//! | `{releases: COLUMNS}` | headings that also say how old each release is |
//!
//! The columns are the name of a part (ours and that part's peers), `ours`, `all` (those of `requests`, and ours with the
//! threads of eight cores) or `writes` (ours with and without history, and the relay). The templates are read at run time.
//! After a change to one, run the test below with `UPDATE_DOCS=1`.

use anyhow::{Context, Result, bail, ensure};
use xtask::cargo::root;

use super::figures::{EIGHT_CORES, Figures, NO_HISTORY, OURS, RELAY};
use super::{PARTS, chart, program};

const TEMPLATES: &str = "tests/drills/src/bench/page";

/// The comments around the generated part of the README.
const MARKERS: [&str; 2] = ["<!-- speed -->\n", "<!-- /speed -->"];

/// Returns the path and the text of each generated file.
pub(super) fn files(figures: &Figures) -> Result<[(&'static str, String); 3]> {
    let filled = |name: &str| fill(&read(&format!("{TEMPLATES}/{name}"))?, figures);
    Ok([
        ("docs/reference/benchmarks.md", filled("page.md.in")?),
        ("docs/images/benchmarks.svg", chart::draw(figures)),
        ("README.md", replace_section(&read("README.md")?, &filled("readme.md.in")?)?),
    ])
}

fn read(file: &str) -> Result<String> {
    std::fs::read_to_string(root().join(file)).with_context(|| format!("reading {file}"))
}

fn replace_section(readme: &str, section: &str) -> Result<String> {
    let [start, end] = MARKERS;
    let parts = readme.split_once(start).zip(readme.split_once(end));
    let ((before, _), (_, after)) =
        parts.with_context(|| format!("the README lacks {MARKERS:?}"))?;
    Ok([before, start, section, end, after].concat())
}

fn fill(template: &str, figures: &Figures) -> Result<String> {
    let mut parts = template.split('{');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').context("a brace of a template isn't closed")?;
        text += &expand(name, figures).with_context(|| format!("{{{name}}} in a template"))?;
        text += rest;
    }
    Ok(text)
}

fn expand(name: &str, figures: &Figures) -> Result<String> {
    let Some((row, columns)) = name.split_once(": ") else {
        return figures.fact(name).context("the run has no such fact");
    };
    let (row, prefix) = row.split_once(' ').unwrap_or((row, ""));
    let is_known =
        ["heading", "releases", "rule"].contains(&row) || figures.rows().any(|it| it.0 == row);
    ensure!(is_known, "the run has no such row");
    let columns: Vec<&str> = match columns {
        "ours" => vec![OURS],
        "all" => [OURS, EIGHT_CORES].into_iter().chain(figures.peers("requests")).collect(),
        "writes" => vec![OURS, NO_HISTORY, RELAY],
        part if PARTS.contains(&part) => [OURS].into_iter().chain(figures.peers(part)).collect(),
        _ => bail!("there are no such columns"),
    };
    let cell = |column: &str| match row {
        "heading" => format!("{prefix} {column}").trim_start().to_owned(),
        "releases" => program::described(column),
        "rule" => "---:".to_owned(),
        _ => figures.get(row, column).to_string(),
    };
    Ok(Vec::from_iter(columns.into_iter().map(cell)).join(" | "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::figures::Samples;
    use super::*;

    fn figures() -> Figures {
        let mut samples = Samples::default();
        for value in [Some([12.34]), None, Some([900.0]), Some([11.0])] {
            samples.add(OURS, ["get"], value);
        }
        samples.add("Consul 1.7.3", ["get"], Some([12_345.0]));
        samples.add("Consul 1.14.0", ["get"], None);
        let peers = ["Consul 1.7.3", "Consul 1.14.0", "etcd 3.4.16"];
        samples.into_figures(json!({"release": "0.5.0", "rounds": 3}), "requests", &peers)
    }

    #[test]
    fn a_template_gets_facts_and_medians() {
        for (template, expected) in [
            ("{release} in {rounds} rounds", "0.5.0 in 3 rounds"),
            ("| {get: requests} |", "| 12 | 12,300 | failed | – |"),
            ("{heading: ours}\n{rule: writes}", "this program\n---: | ---: | ---:"),
            ("{heading a,: writes}", "a, this program | a, without history and backup | a, relay"),
            (
                "{releases: requests}",
                "this program | Consul 1.7.3, from 2020 | Consul 1.14.0 | etcd 3.4.16, from 2021, through gRPC",
            ),
        ] {
            assert_eq!(fill(template, &figures()).unwrap(), expected);
        }
        assert_eq!(figures().failures("Consul 1.14.0"), ["get"]);
    }

    #[test]
    fn a_later_run_replaces_only_its_own_rows_and_peers() {
        let (mut figures, mut samples) = (figures(), Samples::default());
        figures.0["samples"]["put"] = json!({});
        assert_eq!(fill("{put: plain}", &figures).unwrap(), "not measured");
        samples.add(OURS, ["put"], Some([7.0]));
        samples.add("ZooKeeper 3.9.6", ["put"], Some([9.0]));
        figures.update(&samples.into_figures(json!({"rounds": 1}), "plain", &["ZooKeeper 3.9.6"]));
        let filled = fill("{release} {rounds}, {get: requests}, {put: plain}", &figures).unwrap();
        assert_eq!(filled, "0.5.0 1, 12 | 12,300 | failed | –, 7 | 9");
    }

    #[test]
    fn a_mistake_in_a_template_is_an_error() {
        for template in ["{relaese}", "{got: all}", "{get: some}", "{release"] {
            assert!(fill(template, &figures()).is_err(), "{template}");
        }
    }

    #[test]
    fn only_the_marked_section_of_the_readme_changes() {
        let readme = |text| format!("a\n<!-- speed -->\n{text}\n<!-- /speed -->\nb\n");
        assert_eq!(replace_section(&readme("old"), "new\n").unwrap(), readme("new"));
        assert!(replace_section("a\n", "new\n").is_err());
    }

    #[test]
    fn bars_are_in_proportion_and_a_failed_peer_has_none() {
        let chart = chart::draw(&figures());
        let widths = chart.lines().filter_map(|line| line.split_once(r#"height="14" width=""#));
        let widths = Vec::from_iter(widths.filter_map(|(_, rest)| rest.split('"').next()));
        assert_eq!(widths, ["0.2", "190.0"]);
        assert!(chart.contains(">failed<") && !chart.contains("etcd"), "{chart}");
    }

    #[test]
    fn the_committed_files_are_what_the_committed_figures_give() {
        for (file, text) in files(&Figures::load().unwrap()).unwrap() {
            if std::env::var_os("UPDATE_DOCS").is_some() {
                std::fs::write(root().join(file), &text).unwrap();
            }
            assert!(read(file).unwrap() == text, "{file} is outdated; run this with UPDATE_DOCS=1");
        }
    }
}
