//! Reports on every key of a configuration, without stopping at the first error.

mod defaults;
mod effect;
mod old_consul;
mod roles;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use serde_json::Value;

use super::document::decoder::Accepted;
use super::location::{self, Step};
use super::sources::{self, Loaded};
use super::syntax::Parsed;
use super::{
    ConfigError, DecodeError, Document, Host, Problem, Settings, definitions, document, keys,
    settings,
};

/// The most invalid values that are reported. Each costs a validation of the whole configuration.
const PROBLEMS_MAX: usize = 200;

const SERVER: &str = keys::known("server");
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
    /// How an agent with this configuration differs from HashiCorp's, where no key says otherwise.
    pub defaults: Vec<String>,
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
    pub verdict: KeyTreatment,
    /// The explanation; empty for a supported key.
    pub message: String,
}

/// How an agent treats a key. It does not start with one of the last three, except for some fields of definitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyTreatment {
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

impl Finding {
    /// Creates the finding about the value at the end of `steps`.
    pub(crate) fn at(
        parsed: &Parsed,
        steps: &[Step],
        verdict: KeyTreatment,
        message: String,
    ) -> Self {
        let line = parsed.line(steps).unwrap_or(1);
        Self { key: location::format_path(steps), line, verdict, message }
    }

    /// Creates the finding about a field of a definition.
    fn of_problem(parsed: &Parsed, problem: &Problem, verdict: KeyTreatment, prefix: &str) -> Self {
        let (key, line) = location::locate(parsed, problem).unwrap_or(("definition".to_owned(), 1));
        Self { key, line, verdict, message: format!("{prefix}{problem}") }
    }

    fn is_fault(&self) -> bool {
        !matches!(self.verdict, KeyTreatment::Supported | KeyTreatment::NoEffect)
    }

    /// Whether this is a fault of the key, or of a value inside it.
    fn is_fault_within(&self, key: &str) -> bool {
        let rest = self.key.strip_prefix(key);
        self.is_fault() && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    }
}

/// Reviews files and directories as the configuration of one agent on `host`.
///
/// If no file says whether the agent is a server, a flag may. Only what holds in both roles is then stated as a fact.
pub fn review(sources: &[PathBuf], host: &Host) -> Review {
    match review_as(sources, host, false) {
        (review, true) => review,
        (client, false) => roles::combine(&client, review_as(sources, host, true).0),
    }
}

/// Returns the review, and whether the files name the role. `is_server` counts only if they don't.
fn review_as(sources: &[PathBuf], host: &Host, is_server: bool) -> (Review, bool) {
    let (mut review, mut loaded) = (Review::default(), Loaded::default());
    let mut contents = Vec::new();
    for source in sources {
        let listed = sources::list(source, None, &mut review.warnings);
        for path in
            listed.map_err(|error| review.errors.push(error.to_string())).unwrap_or_default()
        {
            match review.read(path, &mut loaded) {
                Ok(content) => contents.push(content),
                Err(ConfigError::Decode { path, why: DecodeError::Empty }) => {
                    review
                        .warnings
                        .push(format!("skipped {}, because it is empty", path.display()));
                }
                Err(error) => review.errors.push(error.to_string()),
            }
        }
    }
    loaded.merge();
    let written = loaded.document.clone();
    let names_role = written.get(SERVER).is_some();
    if !names_role && is_server {
        loaded.document.insert(SERVER, Value::Bool(true));
    }
    let settings = review.validate(&mut loaded, host);
    let reasons = effect::reasons(&loaded.document, settings.as_ref());
    review.defaults = defaults::differences(&written, settings.as_ref());
    if let Some(settings) = &settings {
        // Up to Consul 1.11, either key turned the verification on.
        review.errors.extend(settings::unverified_ports(&written, &settings.tls));
        review.errors.extend_from_slice(&settings.diagnostics.refusals);
        // The data directory may be on another machine, and a server that replaces another has none yet.
        if settings::loopback::confined(&loaded.document, host).is_some() {
            review.warnings.push(settings::loopback::NOTICE.to_owned());
        }
        review.errors.extend(crate::refuse_open_ports(settings).err().map(|it| it.to_string()));
        review.defaults.extend(old_consul::changes(&written, settings));
    }
    for (index, (parsed, (document, accepted))) in loaded.files.iter().zip(contents).enumerate() {
        let findings = &mut review.files[index].findings;
        findings.extend(definition_findings(parsed, &document));
        if settings.as_ref().is_some_and(|it| !it.local.runs_file_scripts) {
            let scripts = definitions::script_checks(&document).take(PROBLEMS_MAX);
            findings.extend(
                scripts.map(|it| Finding::of_problem(parsed, &it, KeyTreatment::Refused, "")),
            );
        }
        for accepted in accepted {
            let reason = effect::reason(&accepted, &written, &reasons);
            let (verdict, message) = reason
                .map_or((KeyTreatment::Supported, String::new()), |reason| {
                    (KeyTreatment::NoEffect, reason)
                });
            let finding = Finding::at(parsed, &accepted.location, verdict, message);
            if !findings.iter().any(|other| other.is_fault_within(&finding.key)) {
                findings.push(finding);
            }
        }
        findings.sort_by_key(|finding| finding.line);
    }
    (review, names_role)
}

/// Returns the findings about the fields of a file's services and checks.
fn definition_findings(parsed: &Parsed, document: &Document) -> Vec<Finding> {
    let classes = [
        (definitions::unknown_keys(document), KeyTreatment::Invalid, ""),
        (definitions::unusable_fields(document), KeyTreatment::Invalid, ""),
        (definitions::scope_fields(document), KeyTreatment::Invalid, ""),
        (definitions::mesh_fields(document), KeyTreatment::Refused, "the agent ignores "),
        (definitions::fields_without_effect(document), KeyTreatment::NoEffect, ""),
    ];
    let mut findings = Vec::new();
    for (problems, verdict, prefix) in classes {
        findings.extend(problems.iter().map(|it| Finding::of_problem(parsed, it, verdict, prefix)));
    }
    findings
}

impl Review {
    /// Records the faults of a file, adds it to `loaded`, and returns its valid keys.
    fn read(
        &mut self,
        path: PathBuf,
        loaded: &mut Loaded,
    ) -> Result<(Document, Vec<Accepted>), ConfigError> {
        let parsed = sources::parse(&path, None)?;
        let (document, accepted, findings) =
            document::inspect(&parsed).map_err(sources::in_file(&path))?;
        loaded.add(&path, parsed, document.clone());
        self.files.push(FileReview { path, findings });
        Ok((document, accepted))
    }

    /// Validates the merged configuration, and again without each value that was invalid.
    fn validate(&mut self, loaded: &mut Loaded, host: &Host) -> Option<Settings> {
        if loaded.document.get(DATA_DIR).is_none() {
            self.warnings.push("no file sets data_dir, so the agent needs -data-dir".to_owned());
            loaded.document.insert(DATA_DIR, Value::from("."));
        }
        settings::look_up_recursors(&mut loaded.document);
        for _ in 0..PROBLEMS_MAX {
            match settings::validate(&loaded.document, false, host) {
                Ok(mut settings) => {
                    self.warnings.append(&mut settings.diagnostics.warnings);
                    let error = tls::Tls::load(settings.tls.clone()).err();
                    self.errors.extend(error.map(|error| error.to_string()));
                    return Some(settings);
                }
                Err(problem) => {
                    self.record(&problem, loaded);
                    if !set_aside(&problem, &mut loaded.document) {
                        break;
                    }
                }
            }
        }
        self.warnings
            .push("not all values were checked; correct the errors and check again".to_owned());
        None
    }

    fn record(&mut self, problem: &Problem, loaded: &Loaded) {
        let message = problem.why.clone();
        if let Some((path, key, line)) = loaded.files.locate(problem)
            && let Some(file) = self.files.iter_mut().rfind(|file| file.path == path)
        {
            file.findings.push(Finding { key, line, verdict: KeyTreatment::Invalid, message });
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
