//! The syntax of transcripts, which the parent module describes.

use std::time::Duration;

#[derive(Debug)]
pub(super) enum Step {
    Exchange(Exchange),
    /// A change of agents or of the network.
    Directive(String),
    /// The start of the part that takes minutes.
    Slow,
}

/// A command and its expected output.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) line: usize,
    pub(super) host: String,
    pub(super) command: String,
    pub(super) timing: Timing,
    pub(super) output: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    Once,
    Eventually,
    Within(Duration),
}

impl Timing {
    fn of(command: &str) -> Self {
        match command.rsplit_once("  # ") {
            None => Self::Once,
            Some((_, "eventually")) => Self::Eventually,
            Some((_, remark)) => {
                let seconds = remark.trim_start_matches("within ").trim_end_matches(" s").parse();
                Self::Within(Duration::from_secs_f64(seconds.expect("a remark like `within 2 s`")))
            }
        }
    }
}

pub(super) fn parse(text: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if text == "! slow" {
            steps.push(Step::Slow);
        } else if let Some(directive) = text.strip_prefix("! ") {
            steps.push(Step::Directive(directive.to_owned()));
        } else if let Some((host, command)) = text.split_once("$ ")
            && host.len() == 2
        {
            steps.push(Step::Exchange(Exchange {
                line,
                host: host.to_owned(),
                command: command.to_owned(),
                timing: Timing::of(command),
                output: String::new(),
            }));
        } else if let Some(Step::Exchange(exchange)) = steps.last_mut() {
            exchange.output.extend([text, "\n"]);
        } else {
            panic!("line {line} is output without a command: {text}");
        }
    }
    assert!(steps.iter().any(|step| matches!(step, Step::Exchange(_))), "there is no command");
    steps
}

/// Extracts a transcript from the `console` blocks and `<!-- run: LINE -->` comments of a page.
///
/// In a comment, `JSON` stands for the last `json` block. Lines keep their numbers.
pub fn transcript_of_page(page: &str) -> String {
    let (mut transcript, mut json, mut language) = (String::new(), String::new(), "");
    for line in page.lines() {
        if let Some(info) = line.strip_prefix("```") {
            language = info;
            if language == "json" {
                json.clear();
            }
        } else if language == "json" {
            json.push_str(line);
        } else if language == "console" {
            transcript.push_str(line);
        } else if let Some(remark) = line.strip_prefix("<!-- run: ") {
            transcript.push_str(&remark.trim_end_matches(" -->").replace("JSON", &json));
        }
        transcript.push('\n');
    }
    transcript
}

/// Whether `output` matches `pattern`, apart from empty lines and spaces at the ends of lines.
pub(super) fn matches(pattern: &str, output: &str) -> bool {
    let lines: Vec<&str> = output.lines().map(str::trim_end).filter(|it| !it.is_empty()).collect();
    let (pattern, output) = (pattern.trim_end(), lines.join("\n"));
    // A wildcard must not hide that the command failed.
    if output.contains("[exit ") && !pattern.contains("[exit ") {
        return false;
    }
    let parts: Vec<&str> = pattern.split("...").collect();
    let [first, middle @ .., last] = &parts[..] else {
        return pattern == output;
    };
    let inner = output.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    inner.is_some_and(|inner| {
        middle.iter().try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcards_and_blank_space_may_differ() {
        for (pattern, output, expected) in [
            ("a\nb\n", "a \n\nb", true),
            ("", "a", false),
            ("a", "ab", false),
            ("a...c...e", "ab\ncde", true),
            ("a...a", "a", false),
            ("...b...a...", "ab", false),
            ("a...", "a\n[exit 1]", false),
            ("a...\n[exit 1]", "a\n[exit 1]", true),
        ] {
            assert_eq!(matches(pattern, output), expected, "{pattern:?} and {output:?}");
        }
    }
}
