//! `consul configtest` and `consul validate`: check configuration files without starting an agent.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail};
use config::settings::Diagnostics;
use config::{Host, Settings};
use daemon::run;
use serde_json::json;
use wording::label;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output;
use crate::startup::{self, DataDirFlag, ModeFlags};

pub(super) const TEST: Syntax = Syntax {
    name: "configtest",
    arguments: &[],
    summary: "Validate configuration files",
    about: "Check the syntax of configuration files: JSON or HCL, keys, types of values, and definitions of services and \
            checks. Print nothing if they are valid. To check whether an agent can start with them, use validate.",
    example: "consul configtest -config-dir=/etc/consul.d",
    flags: &[startup::FILES],
};

flags! {
    /// Flags of `validate`.
    struct ValidateFlags {
        /// Print nothing if the configuration is valid.
        quiet: bool,
    }
}

pub(super) const VALIDATE: Syntax = Syntax {
    name: "validate",
    arguments: &[Argument::name("[FILE OR DIRECTORY...]")],
    summary: "Check whether an agent can start with a configuration",
    about: "Check a complete configuration as the agent does at its start, with watches and certificate files, but \
            without starting anything. The agent's own flags are accepted too, since they are part of its configuration.\n\n\
            Before an upgrade, run it as the agent's user. It names what changes for the data in the data directory, \
            which it only reads, so the agent may keep running.",
    example: "consul validate /etc/consul.d\n\
              consul validate -data-dir=/var/lib/consul /etc/consul.json",
    flags: &[
        ValidateFlags::TABLE,
        startup::FILES,
        ModeFlags::TABLE,
        startup::ROLE,
        DataDirFlag::TABLE,
        startup::SETTINGS,
        output::FORMAT,
    ],
};

const INVALID: &str = "Config validation failed";

pub(super) fn test(parsed: &Parsed, _: &mut Console<'_>) -> Result<Status, Failure> {
    startup::refuse_stray_words(parsed).map_err(Failure::usage)?;
    let arguments = startup::file_arguments(parsed).map_err(Failure::usage)?;
    if arguments.sources.is_empty() && arguments.hcl.is_empty() {
        let message = "Must specify config using -config-file or -config-dir";
        return Err(Failure::usage(message));
    }
    config::check_arguments(&arguments).map_err(|error| anyhow!("{error}").context(INVALID))?;
    Ok(OK)
}

pub(super) fn validate(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let settings = load(parsed).map_err(|error| anyhow!("{INVALID}: {}", label::shown(&error)))?;
    let mut warnings = warnings(&settings.diagnostics);
    // Before a first start that is right. Before an upgrade it is a mistyped path.
    let named = DataDirFlag::read(parsed).data_dir.is_some();
    if let Some(path) = settings.node.data_dir.as_ref().filter(|it| named && !it.exists()) {
        warnings.push(format!("{} was not found, so no data was checked", path.display()));
    }
    for warning in &warnings {
        console.eprintln(format_args!("WARNING: {warning}"));
    }
    run::check(&settings).context(INVALID)?;
    if !ValidateFlags::read(parsed).quiet {
        let json = json!({"Valid": true, "Warnings": warnings});
        output::report(parsed, console, "Configuration is valid!", &json);
    }
    Ok(OK)
}

fn load(parsed: &Parsed) -> Result<Settings> {
    let mut arguments = startup::arguments(parsed)?;
    let more = parsed.arguments.iter().map(PathBuf::from);
    arguments.sources.extend(more);
    if arguments.sources.is_empty() && arguments.hcl.is_empty() {
        bail!("Must specify at least one config file or directory");
    }
    config::load(arguments, &Host::detect()).map_err(|error| anyhow!("{error}"))
}

fn warnings(diagnostics: &Diagnostics) -> Vec<String> {
    let mut warnings = diagnostics.warnings.clone();
    for (keys, effect) in [
        (&diagnostics.no_effect, "has no effect in this version"),
        (&diagnostics.ignored, "is ignored"),
    ] {
        warnings.extend(keys.iter().map(|key| format!("{key} {effect}")));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::testing::consul;

    #[test]
    fn configtest_checks_syntax_and_validate_everything() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        // Content of the file, and the expected output of configtest and validate; `!` marks an error.
        let cases = [
            (
                r#"{"data_dir": "/d", "bind_addr": "10.0.0.1", "watches": [{"type": "nodes", "args": ["true"]}]}"#,
                "",
                "Configuration is valid!",
            ),
            ("{", "!Error decoding '$': ", "!Error decoding '$': "),
            (
                r#"{"server": "true"}"#,
                "!Error decoding '$': 1 error(s) decoding:",
                "!Error decoding '$': 1 error(s) decoding:",
            ),
            (
                r#"{"unknown": 1}"#,
                "!Error decoding '$': Config has invalid keys: unknown",
                "!Error decoding '$': Config has invalid keys: unknown",
            ),
            (
                r#"{"service": {"port": 1}}"#,
                "!Failed to register service '': Service name missing",
                "!Must specify data directory using -data-dir",
            ),
            ("{}", "", "!Must specify data directory using -data-dir"),
            (
                r#"{"data_dir": "/d", "bind_addr": "10.0.0.1", "watches": [{"type": "moon"}]}"#,
                "",
                "!Failed to parse watch ({\"type\":\"moon\"}): Unsupported watch type: moon",
            ),
            (
                r#"{"data_dir": "/d", "bind_addr": "10.0.0.1", "ports": {"http": -1}, "watches": [{"type": "nodes", "handler": "x"}]}"#,
                "",
                "!watches need this agent's HTTP API, which is disabled",
            ),
            (
                r#"{"data_dir": "/d", "bind_addr": "10.0.0.1", "ca_file": "/nonexistent/ca", "verify_outgoing": true}"#,
                "",
                "!",
            ),
        ];
        for (number, (content, tested, judged)) in cases.into_iter().enumerate() {
            let file = path(&format!("{number}.json"));
            fs::write(&file, content).unwrap();
            let as_test = consul(&["configtest", "-config-file", &file], b"", &[]);
            let as_validate = consul(&["validate", &file], b"", &[]);
            for (printed, expected) in [(as_test, tested), (as_validate, judged)] {
                let (status, beginning) = match expected.strip_prefix('!') {
                    Some(reason) => {
                        (1, format!("Config validation failed: {reason}").replace('$', &file))
                    }
                    None => (0, expected.to_owned()),
                };
                assert_eq!(printed.status, status, "{content}: {printed:?}");
                assert!(printed.text().starts_with(&beginning), "{content}: {printed:?}");
                assert_eq!(printed.text().is_empty(), beginning.is_empty(), "{content}");
            }
        }
    }

    #[test]
    fn a_version_of_the_behavior_is_ignored_and_stops_no_start() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("services")).unwrap();
        let lock = fs::File::open(dir.path()).unwrap();
        lock.try_lock().unwrap();
        let data_dir = format!("-data-dir={}", dir.path().display());
        let deny = r#"-hcl=acl_datacenter = "dc1" acl_default_policy = "deny""#;

        for version in ["-hcl=behavior_version = 1.22", "-behavior-version=0.7"] {
            let line = ["validate", "-bind=10.0.0.1", &data_dir, deny, version];
            let printed = consul(&line, b"", &[]);
            assert_eq!(printed.status, 0, "{printed:?}");
            assert!(printed.stderr.contains("behavior_version is ignored"), "{printed:?}");
        }
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_server_that_verifies_callers_needs_the_servers_name_or_a_decision() {
        let authority = testkit::Authority::new();
        let file = authority.directory().join("agent.hcl");
        for (role, more, is_valid) in [
            ("server", "verify_incoming = true", true),
            ("client", "", true),
            ("client", "verify_incoming = true", false),
            ("client", "verify_incoming = true verify_server_hostname = false", true),
            ("client", "verify_incoming = true verify_server_hostname = true", true),
        ] {
            let pair = authority.sign(role, &[&format!("{role}.dc1.consul")]);
            let text = format!(
                r#"server = true data_dir = "/d" bind_addr = "10.0.0.1" verify_outgoing = true {more}
                   ca_file = "{}" cert_file = "{}" key_file = "{}""#,
                authority.ca_file().display(),
                pair.certificate.display(),
                pair.key.display()
            );
            fs::write(&file, text).unwrap();
            let printed = consul(&["validate", &file.display().to_string()], b"", &[]);
            assert_eq!(printed.status == 0, is_valid, "{role}, {more}: {printed:?}");
            let review = config::review(std::slice::from_ref(&file), &config::Host::detect());
            for text in [printed.stderr, review.errors.concat()] {
                assert_eq!(
                    text.contains("set verify_server_hostname = false"),
                    !is_valid,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn directories_flags_and_warnings() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().display().to_string();
        let file = dir.path().join("a.json");
        fs::write(&file, r#"{"server": true, "bootstrap": true, "atlas_token": "t"}"#).unwrap();
        fs::write(dir.path().join("notes.txt"), "no configuration").unwrap();
        let printed =
            consul(&["validate", "-quiet", "-data-dir=/d", "-bind=10.0.0.1", &folder], b"", &[]);
        assert_eq!((printed.status, printed.text()), (0, ""));
        assert!(printed.stderr.contains("WARNING: atlas_token is ignored\n"), "{printed:?}");
        assert!(printed.stderr.contains("/d was not found, so no data was checked"), "{printed:?}");
        let flag = format!("-config-dir={folder}");
        let printed = consul(&["configtest", &flag], b"", &[]);
        assert_eq!((printed.status, printed.text()), (0, ""));
        for (line, reason) in [
            (&["configtest"][..], "Must specify config using -config-file or -config-dir\n"),
            (
                &["validate", "-quiet"],
                "Config validation failed: Must specify at least one config file or directory\n",
            ),
            (
                &["configtest", "-config-file=/nonexistent/x"],
                "Config validation failed: Error reading '/nonexistent/x': no such file or directory\n",
            ),
        ] {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.text()), (1, reason));
        }
    }
}
