//! Reports on every key of a configuration, without stopping at the first error.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::sources::{self, Loaded};
use super::{ConfigError, Document, Host, Problem, document, keys, settings};

/// The most invalid values that are reported. Each costs a validation of the whole configuration.
const PROBLEMS_MAX: usize = 200;

const DATA_DIR: &str = keys::known("data_dir");
const ADVERTISE_ADDR: &str = keys::known("advertise_addr");

/// The findings about a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Review {
    /// The files that could be parsed, in the order in which they are merged.
    pub files: Vec<FileReview>,
    /// Errors that belong to no single key, such as a file that cannot be parsed.
    pub errors: Vec<String>,
    /// Warnings about the merged configuration.
    pub warnings: Vec<String>,
}

/// The findings about one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReview {
    /// The file.
    pub path: PathBuf,
    /// The findings, by line.
    pub findings: Vec<Finding>,
}

/// The finding about one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The path of the key, such as `services[1].port`.
    pub key: String,
    /// The line, counted from 1.
    pub line: usize,
    /// How an agent treats the key.
    pub verdict: Verdict,
    /// The explanation; empty for a supported key.
    pub message: String,
}

/// How an agent treats a key. It does not start with one of the last three.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The agent behaves as the key says.
    Supported,
    /// The key is accepted and changes nothing.
    NoEffect,
    /// The key enables a feature that is missing here.
    Refused,
    /// The key is not known.
    Unknown,
    /// The value is invalid.
    Invalid,
}

/// Reviews files and directories as the configuration of one agent on `host`.
pub fn review(sources: &[PathBuf], host: &Host) -> Review {
    let (mut review, mut loaded) = (Review::default(), Loaded::default());
    for source in sources {
        let listed = sources::list(source, None, &mut review.warnings);
        for path in
            listed.map_err(|error| review.errors.push(error.to_string())).unwrap_or_default()
        {
            match read(&path, &mut loaded) {
                Ok(findings) => review.files.push(FileReview { path, findings }),
                Err(error) => review.errors.push(error.to_string()),
            }
        }
    }
    for problem in loaded.settle_unknown_keys().iter().take(PROBLEMS_MAX) {
        review.record(problem, &loaded);
    }
    review.warnings.append(&mut loaded.warnings);
    review.validate(loaded, host);
    for file in &mut review.files {
        file.findings.sort_by_key(|finding| finding.line);
    }
    review
}

/// Merges the valid keys of a file into `loaded`.
fn read(path: &Path, loaded: &mut Loaded) -> Result<Vec<Finding>, ConfigError> {
    let parsed = sources::parse(path, None)?;
    let (document, findings) = document::inspect(&parsed).map_err(sources::in_file(path))?;
    loaded.add(path, parsed, document);
    Ok(findings)
}

impl Review {
    /// Validates the merged configuration, and again without each value that was invalid.
    fn validate(&mut self, mut loaded: Loaded, host: &Host) {
        if loaded.document.get(DATA_DIR).is_none() {
            self.warnings.push("no file sets data_dir, so the agent needs -data-dir".to_owned());
            loaded.document.insert(DATA_DIR, Value::from("."));
        }
        for _ in 0..PROBLEMS_MAX {
            match settings::validate(&loaded.document, false, host) {
                Ok(settings) => {
                    self.warnings.extend(settings.diagnostics.warnings);
                    let error = tls::Tls::load(settings.tls).err();
                    return self.errors.extend(error.map(|error| error.to_string()));
                }
                Err(problem) => {
                    self.record(&problem, &loaded);
                    if !set_aside(&problem, &mut loaded.document) {
                        break;
                    }
                }
            }
        }
        self.warnings
            .push("not all values were checked; correct the errors and check again".to_owned());
    }

    fn record(&mut self, problem: &Problem, loaded: &Loaded) {
        let message = problem.why.clone();
        if let Some((path, key, line)) = loaded.files.locate(problem)
            && let Some(file) = self.files.iter_mut().rfind(|file| file.path == path)
        {
            let is_around = |other: &Finding| {
                let rest = key.strip_prefix(&other.key);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            file.findings.retain(|other| other.verdict != Verdict::Supported || !is_around(other));
            file.findings.push(Finding { key, line, verdict: Verdict::Invalid, message });
        } else if !self.errors.contains(&message) {
            self.errors.push(message);
        }
    }
}

/// Removes the cause of a problem from the document. Returns whether anything changed.
fn set_aside(problem: &Problem, document: &mut Document) -> bool {
    let Some(key) = problem.key else {
        // A problem without a key is that of a host without a default address.
        let is_unset = document.get(ADVERTISE_ADDR).is_none();
        document.insert(ADVERTISE_ADDR, Value::from("127.0.0.1"));
        return is_unset;
    };
    if let (Some(element), Some(Value::Array(list))) = (&problem.element, document.get_mut(key))
        && list.contains(element)
    {
        list.retain(|other| other != element);
        return true;
    }
    document.remove(key).is_some()
}
