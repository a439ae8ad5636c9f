//! The configuration of the agent and of the snapshot agent: files and flags in, typed settings out.
//!
//! Each key is declared once, in [`keys`] or in [`snapshot_agent::KEYS`]. A file is checked against that table and
//! decoded into a [`Document`]. The documents are merged, flags last, and fill a struct with one [`Field`] for each key,
//! which is validated into [`Settings`]. Redaction, reloads, [`review()`] and the manual follow the same table.
//!
//! A new key of the agent needs its declaration in `keys.rs`, its use in its part's file under `settings/`, and a sample
//! value in `key_tests.rs`.

mod definitions;
pub mod document;
mod enrolled;
pub mod field;
mod hcl;
pub mod host;
pub mod key;
#[cfg(test)]
mod key_tests;
pub mod keys;
#[cfg(test)]
mod later_tests;
mod location;
mod merge;
mod open_ports;
mod redact;
pub mod reference;
pub mod reload;
mod review;
pub mod settings;
pub mod snapshot_agent;
mod sources;
pub mod spelling;
mod syntax;
mod template;
mod unsupported;
pub mod watches;

use std::collections::BTreeSet;
use std::path::PathBuf;

use model::Text;
use serde_json::Value;
use specs::definition::ServiceDefinition;

pub use document::{DecodeError, Document, decode, decode_as};
pub use field::Field;
pub use host::Host;
pub use location::Problem;
pub use open_ports::{LAN_KEYRING_FILE, OpenPorts, refuse_open_ports};
pub use reload::{Changes, Live, differences};
pub use review::{FileReview, Finding, KeyTreatment, Review, review};
pub use settings::{ClientAddr, EncryptKey, Listener, Pool, Settings};
pub use sources::{FILE_SIZE_MAX, read_file};
pub use syntax::{Format, UnknownFormat};
pub use watches::{Handler, WatchDefinition};

use keys::Values;
use location::{Files, Step};
use sources::Loaded;

/// The Consul version that this program reports, unless `compatible_version` names another.
pub const COMPATIBLE_VERSION: &str = "1.8.0";

/// An error in loading the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file or directory can't be read.
    #[error("Error reading '{}': {why}", .path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// A file is not a valid configuration document.
    #[error("Error decoding '{}': {why}", .path.display())]
    Decode {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: DecodeError,
    },
    /// A value is invalid or conflicts with another.
    #[error("{0}")]
    Invalid(String),
    /// The host lacks something that the settings need, such as an address.
    #[error("{0}")]
    Unavailable(String),
}

impl ConfigError {
    /// Returns whether the same configuration may load later, as when the host is still booting.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Read { .. } | Self::Unavailable(_) => true,
            Self::Decode { .. } | Self::Invalid(_) => false,
        }
    }
}

/// The configuration from the command line.
#[derive(Debug, Clone, Default)]
pub struct Arguments {
    /// The files and directories of `-config-file` and `-config-dir`, in the order in which they were given.
    pub sources: Vec<PathBuf>,
    /// The format of all files, regardless of their names.
    pub format: Option<Format>,
    /// The fragments of `-hcl`, which override files and flags.
    pub hcl: Vec<String>,
    /// The keys set by flags.
    pub flags: Document,
    /// Whether `-dev` was given.
    pub dev: bool,
    /// Warnings about the command line itself.
    pub warnings: Vec<String>,
}

/// Reads, merges and validates files and flags.
///
/// # Errors
/// The first problem, with a text for the user.
pub fn load(arguments: Arguments, host: &Host) -> Result<Settings, ConfigError> {
    let Loaded { mut document, files, warnings, enrolled, .. } = sources::read(&arguments)?;
    settings::look_up_recursors(&mut document);
    let mut settings = settings::loopback::validate_for_start(&document, arguments.dev, host)
        .map_err(|problem| {
            let text = files.explain(&problem, &arguments.flags);
            if problem.is_transient {
                ConfigError::Unavailable(text)
            } else {
                ConfigError::Invalid(text)
            }
        })?;
    enrolled::enforce(enrolled.as_ref(), &mut settings)?;
    settings.diagnostics.undefined_services = undefined_services(&document, &settings, &files);
    settings.diagnostics.warnings.extend(settings::unverified_ports(&document, &settings.tls));
    settings.diagnostics.redacted = redact::to_json(&document);
    let earlier = arguments.warnings.into_iter().chain(warnings);
    settings.diagnostics.warnings.splice(0..0, earlier);
    Ok(settings)
}

/// Prepares an error, with file and line, for each check whose service no file defines.
///
/// The service may be persisted in the data directory. That is known only at startup, after the files have been dropped.
fn undefined_services(
    document: &Document,
    settings: &Settings,
    files: &Files,
) -> Vec<(Text, String)> {
    let written = Values::new(&[document]).checks;
    let definitions = &settings.local.definitions;
    let services = definitions.services.iter().map(|it| &it.service);
    let defined: BTreeSet<&Text> =
        services.map(|it| if it.id.is_empty() { &it.name } else { &it.id }).collect();
    let checks = written.get().iter().zip(&definitions.checks);
    checks
        .filter(|(_, check)| !check.service_id.is_empty() && !defined.contains(&check.service_id))
        // Each reads all files. Further errors lack the line.
        .take(100)
        .map(|(value, check)| {
            let id = check.service_id.clone();
            let problem = Problem::from(format!("ServiceID \"{id}\" does not exist"))
                .below([Step::Member("service_id".to_owned())])
                .in_element(written.path, value);
            (id, files.explain(&problem, &Document::new()))
        })
        .collect()
}

/// Reads and merges the sources and decodes their definitions, without validating the other settings.
///
/// # Errors
/// The first problem, with a text for the user.
pub fn check(sources: &[PathBuf]) -> Result<(), ConfigError> {
    check_arguments(&Arguments { sources: sources.to_vec(), ..Arguments::default() })
}

/// Like [`check`], with a format and fragments.
///
/// # Errors
/// The first problem, with a text for the user.
pub fn check_arguments(arguments: &Arguments) -> Result<(), ConfigError> {
    let Loaded { document, files, .. } = sources::read(arguments)?;
    definitions::validate(&document)
        .map_err(|problem| ConfigError::Invalid(files.explain(&problem, &Document::new())))
}

/// Returns the services that files and directories define: as they are written, and decoded.
///
/// # Errors
/// The first problem, with a text for the user.
pub fn read_services(
    sources: &[PathBuf],
    warnings: &mut Vec<String>,
) -> Result<(Vec<Value>, Vec<ServiceDefinition>), ConfigError> {
    let arguments = Arguments { sources: sources.to_vec(), ..Arguments::default() };
    let Loaded { document, files, warnings: of_files, .. } = sources::read(&arguments)?;
    warnings.extend(of_files);
    let written = Values::new(&[&document]).services.get().to_vec();
    let decoded = definitions::services(&written, warnings)
        .map_err(|problem| ConfigError::Invalid(files.explain(&problem, &arguments.flags)))?;
    Ok((written, decoded))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn arguments(sources: &[PathBuf]) -> Arguments {
        Arguments { sources: sources.to_vec(), ..Arguments::default() }
    }

    fn host() -> Host {
        Host {
            name: "host".to_owned(),
            interfaces: vec![host::Interface::new("eth0", "10.0.0.1".parse().unwrap())],
        }
    }

    #[test]
    fn files_and_directories_in_command_line_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir_all(path("conf/sub.json")).unwrap();
        fs::write(path("first"), r#"{"data_dir": "/a", "datacenter": "first", "acl_token": "f"}"#)
            .unwrap();
        fs::write(path("conf/b.json"), r#"{"datacenter": "b"}"#).unwrap();
        fs::write(path("conf/a.json"), r#"{"datacenter": "a", "node_name": "n"}"#).unwrap();
        fs::write(path("conf/empty.json"), "").unwrap();
        fs::write(path("conf/c.conf"), "not ours").unwrap();

        let settings = load(arguments(&[path("first"), path("conf")]), &host()).unwrap();
        assert_eq!((settings.node.datacenter.as_str(), settings.node.name.as_str()), ("b", "n"));
        let settings = load(arguments(&[path("conf"), path("first")]), &host()).unwrap();
        assert_eq!(settings.node.datacenter, "first");

        let mut flags = Document::new();
        flags.set_text("datacenter", "flag").unwrap();
        let with_flag = Arguments { flags, ..arguments(&[path("conf"), path("first")]) };
        assert_eq!(load(with_flag, &host()).unwrap().node.datacenter, "flag");
    }

    #[test]
    fn warns_about_skipped_files_that_look_like_configuration() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("a.json", r#"{"data_dir": "/d"}"#),
            ("web.HCL", "service {}"),
            ("DB.JSON", "{}"),
            ("a.json~", "{"),
            ("README.md", ""),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let settings = load(arguments(&[dir.path().to_owned()]), &host()).unwrap();
        let [warning] = &settings.diagnostics.warnings[..] else {
            panic!("{:?}", settings.diagnostics.warnings);
        };
        assert!(warning.ends_with(": DB.JSON, web.HCL"), "{warning}");
    }

    #[test]
    fn checks_of_services_that_no_file_defines_are_located() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.json");
        let text = r#"{"data_dir": "/d", "services": [{"name": "web"}, {"id": "x", "name": "db"}],
            "checks": [{"name": "a", "ttl": "5s", "service_id": "web"}, {"name": "b", "ttl": "5s"},
            {"name": "c", "ttl": "5s", "ServiceID": "db"}]}"#;
        fs::write(&file, text).unwrap();
        let settings = load(arguments(std::slice::from_ref(&file)), &host()).unwrap();
        let reason = format!(
            "ServiceID \"db\" does not exist (checks[2].service_id in {}, line 3)",
            file.display()
        );
        assert_eq!(settings.diagnostics.undefined_services, [(Text::from("db"), reason)]);
    }

    #[test]
    fn an_empty_file_is_skipped_with_a_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let arguments = Arguments { dev: true, ..arguments(&[file.path().to_owned()]) };
        let warnings = load(arguments, &host()).unwrap().diagnostics.warnings;
        assert!(warnings[0].ends_with("because it is empty"), "{warnings:?}");
    }

    #[test]
    fn names_the_file_in_errors() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("bad.json");
        let shown = file.display();
        let cases = [
            (
                r#"{"x": 1}"#,
                format!("Error decoding '{shown}': Config has invalid keys: x (line 1)"),
            ),
            (
                r#"{"server": "true"}"#,
                format!(
                    "Error decoding '{shown}': 1 error(s) decoding:\n\n* 'server' expected type 'bool', got unconvertible type 'string' (line 1)"
                ),
            ),
            (
                "{\"data_dir\": \"/d\",\n\"service\": {\"name\": \"web\",\n\"Port\": \"80\"}}",
                format!(
                    "a definition's 'port' has a value of the wrong type: \"80\" (service.port in {shown}, line 3)"
                ),
            ),
            (
                "{\"data_dir\": \"/d\",\n\"log_level\": \"loud\"}",
                format!(
                    "Invalid log level: LOUD. Valid log levels are: [TRACE DEBUG INFO WARN ERR] (log_level in {shown}, line 2)"
                ),
            ),
        ];
        for (text, message) in cases {
            fs::write(&file, text).unwrap();
            let reason = load(arguments(std::slice::from_ref(&file)), &host()).unwrap_err();
            assert_eq!(reason.to_string(), message);
        }
        let named = dir.path().join("web.hcl");
        fs::write(&named, "service {").unwrap();
        let reason = load(arguments(std::slice::from_ref(&named)), &host()).unwrap_err();
        assert!(reason.to_string().contains("web.hcl': At 1:10: "), "{reason}");
        let missing = dir.path().join("missing");
        let reason = load(arguments(std::slice::from_ref(&missing)), &host()).unwrap_err();
        assert_eq!(
            reason.to_string(),
            format!("Error reading '{}': no such file or directory", missing.display())
        );
    }
}
