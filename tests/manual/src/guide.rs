//! Translates a guide into a bash script that runs its commands.
//!
//! The script calls the functions of `tests/cluster/tests/it/guides/runner.sh`. The `README.md` in that folder describes
//! the markup of a page.

use std::collections::BTreeSet;

/// The page whose first steps make the cluster of all other guides.
const PRODUCTION: &str = "docs/guides/production.md";

/// The machine that stands for all client agents in that page.
const FIRST_CLIENT: &str = "web1";

/// The machines that get a client agent if a page names them.
const CLIENTS: [&str; 3] = [FIRST_CLIENT, "web2", "edge"];

/// The languages of code blocks that contain commands.
const SHELLS: [&str; 4] = ["sh", "bash", "shell", "console"];

/// A code block or a hidden step, before its options are read.
#[derive(Debug)]
struct Piece {
    line: usize,
    is_hidden: bool,
    /// The info string of a block, or the words between `test` and the colon.
    head: String,
    body: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    /// Runs commands. `mode` is `background` or an exit status, with `until-` before it if they are repeated.
    Run { mode: String, is_hidden: bool, output: Option<String> },
    /// Writes the file at this path.
    Write(String),
    /// Waits for this output from the machine's last command in the background.
    AwaitOutput,
}

#[derive(Debug, Clone)]
struct Step {
    /// The path of the page and the line in it.
    place: String,
    /// Empty for a step of the runner itself.
    machines: Vec<String>,
    action: Action,
    body: String,
}

/// What exists before the first step of a page.
#[derive(Debug, Default)]
enum Start {
    #[default]
    Cluster,
    Empty,
    /// All that the page at this path has left.
    After(String),
}

#[derive(Debug, Default)]
struct Page {
    start: Start,
    /// The client agents that the page asks for beside those that it names.
    clients: Vec<String>,
    /// The machines that get no client agent although the page names them.
    empty: Vec<String>,
    steps: Vec<Step>,
    /// The number of steps before `<!-- test ready: … -->`.
    ready: Option<usize>,
}

/// Returns the script for the page at `path`. `read` returns the text of a page by its path in the repository.
///
/// # Errors
/// If the markup of a page is invalid, with its path and line.
pub fn script(path: &str, read: &dyn Fn(&str) -> String) -> Result<String, String> {
    let page = parse(path, &read(path))?;
    if page.steps.is_empty() {
        return Ok(String::new());
    }
    let named =
        BTreeSet::from_iter(page.steps.iter().flat_map(|it| &it.machines).chain(&page.clients));
    let names = Vec::from_iter(named.iter().map(|name| name.as_str()));
    let mut calls = vec![format!("declare_machines {}", names.join(" "))];
    match &page.start {
        Start::Empty => {}
        Start::After(earlier) => calls.push(script(earlier, read)?),
        Start::Cluster => {
            let has = |list: &[String], name: &str| list.iter().any(|it| it == name);
            let is_client = |name: &&str| {
                (CLIENTS.contains(name) || has(&page.clients, name)) && !has(&page.empty, name)
            };
            calls.extend(set_up(read, &Vec::from_iter(names.into_iter().filter(is_client)))?);
        }
    }
    calls.push(call(&["begin_page", path]));
    calls.extend(page.steps.iter().flat_map(Step::calls));
    Ok(calls.join("\n") + "\n")
}

/// Returns the calls that make the cluster: the steps of [`PRODUCTION`], and that of its client for each client.
fn set_up(read: &dyn Fn(&str) -> String, clients: &[&str]) -> Result<Vec<String>, String> {
    let Page { mut steps, ready, .. } = parse(PRODUCTION, &read(PRODUCTION))?;
    steps.truncate(ready.ok_or(format!("{PRODUCTION} lacks <!-- test ready: … -->"))?);
    let mut calls = vec![call(&["begin_page", PRODUCTION])];
    for mut step in steps {
        if let Action::Run { output, .. } = &mut step.action {
            *output = None;
        }
        let names = if step.body.contains(FIRST_CLIENT) { clients } else { &[FIRST_CLIENT] };
        for name in names {
            calls.extend(
                Step { body: step.body.replace(FIRST_CLIENT, name), ..step.clone() }.calls(),
            );
        }
    }
    calls.push(format!("await_cluster {}", clients.join(" ")));
    Ok(calls)
}

impl Step {
    fn calls(&self) -> Vec<String> {
        if self.machines.is_empty() {
            return vec![call(&["runner_step", &self.place, &self.body])];
        }
        self.machines.iter().map(|name| self.call_on(name)).collect()
    }

    fn call_on(&self, machine: &str) -> String {
        let Self { place, body, .. } = self;
        match &self.action {
            Action::Run { mode, is_hidden, output } => {
                let function = if *is_hidden { "hidden_step" } else { "block" };
                let mut words = vec![function, place, machine, mode, body];
                words.extend(output.as_deref());
                call(&words)
            }
            Action::Write(path) => call(&["write_file", place, machine, path, body]),
            Action::AwaitOutput => call(&["await_output", place, machine, body]),
        }
    }
}

/// Returns a command line with each word quoted.
fn call(words: &[&str]) -> String {
    Vec::from_iter(words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")))).join(" ")
}

fn parse(path: &str, text: &str) -> Result<Page, String> {
    let mut page = Page::default();
    for piece in pieces(text).map_err(|line| format!("{path}:{line}: this is never closed"))? {
        let place = format!("{path}:{}", piece.line);
        page.add(&place, piece).map_err(|problem| format!("{place}: {problem}"))?;
    }
    Ok(page)
}

impl Page {
    fn add(&mut self, place: &str, piece: Piece) -> Result<(), String> {
        let Piece { is_hidden, head, body, .. } = piece;
        let mut words = head.split_whitespace();
        let language = if is_hidden { "sh" } else { words.next().unwrap_or_default() };
        let words = Vec::from_iter(words);
        let value = |key: &str| words.iter().find_map(|word| word.strip_prefix(key));
        let machines =
            Vec::from_iter(value("on=").into_iter().flat_map(|it| it.split(',')).map(String::from));
        let options = Vec::from_iter(words.iter().copied().filter(|it| !it.starts_with("on=")));
        let run = |mode: &str| Action::Run { mode: mode.to_owned(), is_hidden, output: None };
        let action = match (options.as_slice(), machines.is_empty()) {
            ([directive], true) if is_hidden => return self.direct(directive, &body),
            ([], true) if is_hidden => run("0"),
            (["manual"], true) => return Ok(()),
            (["output"], true) => return self.expect(place, body),
            (["output"], false) => Action::AwaitOutput,
            (_, true) if SHELLS.contains(&language) || value("file=").is_some() => {
                return Err("the block needs on=MACHINE, or manual".to_owned());
            }
            (_, true) => return Ok(()),
            ([option], false) if option.starts_with("file=") => {
                Action::Write(option["file=".len()..].to_owned())
            }
            (_, false) => match mode_of(&options).filter(|_| language == "sh") {
                Some(mode) => run(&mode),
                None => return Err(format!("invalid options: {head}")),
            },
        };
        self.steps.push(Step { place: place.to_owned(), machines, action, body });
        Ok(())
    }

    fn direct(&mut self, directive: &str, argument: &str) -> Result<(), String> {
        match (directive, argument) {
            ("start", "empty") => self.start = Start::Empty,
            ("after", path) => self.start = Start::After(path.to_owned()),
            ("clients", names) => self.clients.extend(names.split_whitespace().map(String::from)),
            ("empty", names) => self.empty.extend(names.split_whitespace().map(String::from)),
            ("ready", _) => self.ready = Some(self.steps.len()),
            _ => return Err(format!("unknown directive: {directive}: {argument}")),
        }
        Ok(())
    }

    /// Gives the last visible block of commands its expected output.
    fn expect(&mut self, place: &str, body: String) -> Result<(), String> {
        let is_visible =
            |step: &&mut Step| matches!(step.action, Action::Run { is_hidden: false, .. });
        match self.steps.iter_mut().rfind(is_visible) {
            Some(Step { action: Action::Run { mode, .. }, machines, .. })
                if mode == "background" =>
            {
                let (place, machines) = (place.to_owned(), machines.clone());
                self.steps.push(Step { place, machines, action: Action::AwaitOutput, body });
            }
            Some(Step { action: Action::Run { output: output @ None, .. }, .. }) => {
                *output = Some(body);
            }
            _ => return Err("no block of commands precedes this output".to_owned()),
        }
        Ok(())
    }
}

/// Returns the mode of a block of commands with these options, if they are valid.
fn mode_of(options: &[&str]) -> Option<String> {
    match options {
        [] => Some("0".to_owned()),
        ["background"] => Some("background".to_owned()),
        ["until", rest @ ..] if rest.iter().all(|it| it.starts_with("exit=")) => {
            Some(format!("until-{}", mode_of(rest)?))
        }
        [option] => Some(option.strip_prefix("exit=")?.parse::<u8>().ok()?.to_string()),
        _ => None,
    }
}

/// Returns the code blocks, also those in lists, and the hidden steps. An error is the line of one that has no end.
fn pieces(text: &str) -> Result<Vec<Piece>, usize> {
    let mut pieces = Vec::new();
    let mut lines = text.lines().zip(1..);
    while let Some((first, line)) = lines.next() {
        let opening = first.trim_start();
        let indent = &first[..first.len() - opening.len()];
        let mut next = || {
            let (text, _) = lines.next().ok_or(line)?;
            Ok::<_, usize>(text.strip_prefix(indent).unwrap_or(text))
        };
        if let Some(info) = opening.strip_prefix("```") {
            let mut body = vec![next()?];
            while body.pop_if(|last| last.trim_end() == "```").is_none() {
                body.push(next()?);
            }
            let (head, body) = (info.to_owned(), body.join("\n"));
            pieces.push(Piece { line, is_hidden: false, head, body });
        } else if let Some(rest) = opening.strip_prefix("<!-- test") {
            let mut comment = rest.to_owned();
            while !comment.contains("-->") {
                comment.extend(["\n", next()?]);
            }
            let inside = comment.split("-->").next().unwrap_or_default();
            let (head, body) = inside.split_once(':').unwrap_or((inside, ""));
            let (head, body) = (head.to_owned(), body.trim().to_owned());
            pieces.push(Piece { line, is_hidden: true, head, body });
        }
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET_UP: &str = "<!-- test start: empty -->\n```sh on=s1\nfirst\n```\n```text output\nx\n```\n\
        ```sh on=s1\nssh web1 join\n```\n<!-- test ready: the cluster -->\n```sh on=s1\nlater\n```\n";

    /// Returns the calls of a page's script, without quotes and paths.
    fn calls(page: &str) -> Result<Vec<String>, String> {
        let read = |path: &str| if path == PRODUCTION { SET_UP } else { page }.to_owned();
        let script = script("p", &read)?.replace(PRODUCTION, "P").replace('\'', "");
        Ok(script.lines().filter(|it| !it.is_empty()).map(String::from).collect())
    }

    #[test]
    fn translates_each_kind_of_step() {
        for (page, expected) in [
            ("```sh on=a exit=2\nx\n```\n```text output\ny\n```", &["block p:2 a 2 x y"][..]),
            ("1. Then:\n   ```sh on=a until\n   x\n   ```", &["block p:3 a until-0 x"]),
            ("```sh on=a until exit=1\nx\n```", &["block p:2 a until-1 x"]),
            ("```hcl on=a file=/f\nx\n```\n```sh manual\ny\n```", &["write_file p:2 a /f x"]),
            ("<!-- test on=a: x: y -->\n```json\n{}\n```", &["hidden_step p:2 a 0 x: y"]),
            ("<!-- test:\nlose a\n-->", &["runner_step p:2 lose a"]),
            (
                "```sh on=a background\nx\n```\n```text output\ny\n```",
                &["block p:2 a background x", "await_output p:5 a y"],
            ),
        ] {
            let found = calls(&format!("<!-- test start: empty -->\n{page}")).unwrap();
            assert_eq!(found[2..], *expected, "{page}");
        }
    }

    #[test]
    fn makes_the_cluster_with_the_clients_that_a_page_names() {
        let expected = [
            "declare_machines edge web2",
            "begin_page P",
            "block P:2 s1 0 first",
            "block P:8 s1 0 ssh edge join",
            "await_cluster edge",
            "begin_page p",
            "block p:1 edge 0 x",
            "block p:1 web2 0 x",
        ];
        assert_eq!(
            calls("```sh on=edge,web2\nx\n```\n<!-- test empty: web2 -->").unwrap(),
            expected
        );
    }

    #[test]
    fn continues_another_page() {
        let found = calls(&format!("<!-- test after: {PRODUCTION} -->\n<!-- test: x -->")).unwrap();
        assert!(found.ends_with(
            &["block P:12 s1 0 later", "begin_page p", "runner_step p:2 x"].map(String::from)
        ));
    }

    #[test]
    fn refuses_blocks_that_would_not_run() {
        for (page, expected) in [
            ("```sh\nx\n```", "p:1: the block needs on=MACHINE, or manual"),
            ("\n```console\n$ x\n```", "p:2: the block needs on=MACHINE, or manual"),
            ("```sh on=a untill\nx\n```", "p:1: invalid options: sh on=a untill"),
            ("```text output\nx\n```", "p:1: no block of commands precedes this output"),
            ("<!-- test begin: x -->", "p:1: unknown directive: begin: x"),
            ("```sh on=a\nx", "p:1: this is never closed"),
        ] {
            assert_eq!(calls(page).unwrap_err(), expected);
        }
    }

    #[test]
    fn quotes_words_for_the_shell() {
        assert_eq!(call(&["a b", "it's"]), r"'a b' 'it'\''s'");
    }
}
