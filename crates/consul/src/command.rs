//! The list of commands, and the dispatch by the first words of the command line.
//!
//! A new command is a file of its name with a `SYNTAX` and a `run`, a variant of [`Command`], and a line in each match below.

mod acl;
mod acl_replication;
mod agent;
mod autopilot;
mod catalog;
mod child;
mod comparison;
#[cfg(test)]
mod compatibility;
mod completion;
mod configtest;
mod debug;
mod doctor;
mod entrypoint;
mod event;
mod exec;
mod force_leave;
mod http;
mod info;
mod join;
mod keygen;
mod keyring;
mod kv;
mod lanes;
mod leave;
mod lock;
mod maint;
mod members;
mod migrate;
#[cfg(test)]
mod mock_agent;
mod monitor;
mod operator;
mod operator_recover;
mod operator_usage;
mod output;
mod reload;
mod remote_session;
mod rtt;
mod services;
mod snapshot;
mod supervisor;
mod table;
mod token_file;
mod typos;
mod version;
mod watch;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use crate::console::Console;
use crate::flags::{self, ParseError, Syntax};
use client::AclKind;
use telemetry::escape::Terminal;

pub use acl::AclCommand;
pub use snapshot::agent::has_snapshot_agent_settings;

/// A command of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// The subcommands of `acl`, except `replication`
    Acl(AclCommand),
    /// `acl replication`
    AclReplication,
    /// `agent`
    Agent,
    /// `catalog datacenters`
    CatalogDatacenters,
    /// `catalog nodes`
    CatalogNodes,
    /// `catalog services`
    CatalogServices,
    /// `completion`
    Completion,
    /// `configtest`
    Configtest,
    /// `debug`
    Debug,
    /// `doctor`
    Doctor,
    /// `event`
    Event,
    /// `exec`
    Exec,
    /// `force-leave`
    ForceLeave,
    /// `info`
    Info,
    /// `join`
    Join,
    /// `keygen`
    Keygen,
    /// `keyring`
    Keyring,
    /// `kv delete`
    KvDelete,
    /// `kv export`
    KvExport,
    /// `kv get`
    KvGet,
    /// `kv import`
    KvImport,
    /// `kv put`
    KvPut,
    /// `leave`
    Leave,
    /// `lock`
    Lock,
    /// `maint`
    Maint,
    /// `members`
    Members,
    /// `migrate check`
    MigrateCheck,
    /// `monitor`
    Monitor,
    /// `operator autopilot get-config`
    AutopilotGetConfig,
    /// `operator autopilot set-config`
    AutopilotSetConfig,
    /// `operator autopilot state`
    AutopilotState,
    /// `operator limits`
    OperatorLimits,
    /// `operator raft`
    OperatorRaft,
    /// `operator recover`
    OperatorRecover,
    /// `operator usage instances`
    OperatorUsage,
    /// `operator verify`
    OperatorVerify,
    /// `reload`
    Reload,
    /// `rtt`
    Rtt,
    /// `services deregister`
    ServicesDeregister,
    /// `services register`
    ServicesRegister,
    /// `snapshot agent`
    SnapshotAgent,
    /// `snapshot decode`
    SnapshotDecode,
    /// `snapshot diff`
    SnapshotDiff,
    /// `snapshot inspect`
    SnapshotInspect,
    /// `snapshot list`
    SnapshotList,
    /// `snapshot redact`
    SnapshotRedact,
    /// `snapshot release`
    SnapshotRelease,
    /// `snapshot restore`
    SnapshotRestore,
    /// `snapshot save`
    SnapshotSave,
    /// `snapshot show`
    SnapshotShow,
    /// `snapshot verify`
    SnapshotVerify,
    /// `validate`
    Validate,
    /// `version`
    Version,
    /// `watch`
    Watch,
}

/// A command with subcommands, such as `kv`.
struct Group {
    name: &'static str,
    summary: &'static str,
    about: &'static str,
}

impl Command {
    /// All commands, sorted by name.
    pub const ALL: &'static [Self] = &[
        Self::Acl(AclCommand::Bootstrap),
        Self::Acl(AclCommand::Create(AclKind::Policy)),
        Self::Acl(AclCommand::Delete(AclKind::Policy)),
        Self::Acl(AclCommand::List(AclKind::Policy)),
        Self::Acl(AclCommand::Read(AclKind::Policy)),
        Self::Acl(AclCommand::Update(AclKind::Policy)),
        Self::AclReplication,
        Self::Acl(AclCommand::Create(AclKind::Role)),
        Self::Acl(AclCommand::Delete(AclKind::Role)),
        Self::Acl(AclCommand::List(AclKind::Role)),
        Self::Acl(AclCommand::Read(AclKind::Role)),
        Self::Acl(AclCommand::Update(AclKind::Role)),
        Self::Acl(AclCommand::SetAgentToken),
        Self::Acl(AclCommand::CloneToken),
        Self::Acl(AclCommand::Create(AclKind::Token)),
        Self::Acl(AclCommand::Delete(AclKind::Token)),
        Self::Acl(AclCommand::List(AclKind::Token)),
        Self::Acl(AclCommand::Read(AclKind::Token)),
        Self::Acl(AclCommand::Update(AclKind::Token)),
        Self::Acl(AclCommand::WhoCan),
        Self::Acl(AclCommand::Why),
        Self::Agent,
        Self::CatalogDatacenters,
        Self::CatalogNodes,
        Self::CatalogServices,
        Self::Completion,
        Self::Configtest,
        Self::Debug,
        Self::Doctor,
        Self::Event,
        Self::Exec,
        Self::ForceLeave,
        Self::Info,
        Self::Join,
        Self::Keygen,
        Self::Keyring,
        Self::KvDelete,
        Self::KvExport,
        Self::KvGet,
        Self::KvImport,
        Self::KvPut,
        Self::Leave,
        Self::Lock,
        Self::Maint,
        Self::Members,
        Self::MigrateCheck,
        Self::Monitor,
        Self::AutopilotGetConfig,
        Self::AutopilotSetConfig,
        Self::AutopilotState,
        Self::OperatorLimits,
        Self::OperatorRaft,
        Self::OperatorRecover,
        Self::OperatorUsage,
        Self::OperatorVerify,
        Self::Reload,
        Self::Rtt,
        Self::ServicesDeregister,
        Self::ServicesRegister,
        Self::SnapshotAgent,
        Self::SnapshotDecode,
        Self::SnapshotDiff,
        Self::SnapshotInspect,
        Self::SnapshotList,
        Self::SnapshotRedact,
        Self::SnapshotRelease,
        Self::SnapshotRestore,
        Self::SnapshotSave,
        Self::SnapshotShow,
        Self::SnapshotVerify,
        Self::Validate,
        Self::Version,
        Self::Watch,
    ];

    /// Returns the command's flags, arguments and help.
    pub fn syntax(self) -> &'static Syntax {
        match self {
            Self::Acl(command) => command.syntax(),
            Self::AclReplication => &acl_replication::SYNTAX,
            Self::Agent => &agent::SYNTAX,
            Self::CatalogDatacenters => &catalog::DATACENTERS,
            Self::CatalogNodes => &catalog::NODES,
            Self::CatalogServices => &catalog::SERVICES,
            Self::Completion => &completion::SYNTAX,
            Self::Configtest => &configtest::TEST,
            Self::Debug => &debug::SYNTAX,
            Self::Doctor => &doctor::SYNTAX,
            Self::Event => &event::SYNTAX,
            Self::Exec => &exec::SYNTAX,
            Self::ForceLeave => &force_leave::SYNTAX,
            Self::Info => &info::SYNTAX,
            Self::Join => &join::SYNTAX,
            Self::Keygen => &keygen::SYNTAX,
            Self::Keyring => &keyring::SYNTAX,
            Self::KvDelete => &kv::DELETE,
            Self::KvExport => &kv::EXPORT,
            Self::KvGet => &kv::GET,
            Self::KvImport => &kv::IMPORT,
            Self::KvPut => &kv::PUT,
            Self::Leave => &leave::SYNTAX,
            Self::Lock => &lock::SYNTAX,
            Self::Maint => &maint::SYNTAX,
            Self::Members => &members::SYNTAX,
            Self::MigrateCheck => &migrate::CHECK,
            Self::Monitor => &monitor::SYNTAX,
            Self::AutopilotGetConfig => &autopilot::GET_CONFIG,
            Self::AutopilotSetConfig => &autopilot::SET_CONFIG,
            Self::AutopilotState => &autopilot::STATE,
            Self::OperatorLimits => &lanes::LIMITS,
            Self::OperatorRaft => &operator::RAFT,
            Self::OperatorRecover => &operator_recover::SYNTAX,
            Self::OperatorUsage => &operator_usage::INSTANCES,
            Self::OperatorVerify => &comparison::VERIFY,
            Self::Reload => &reload::SYNTAX,
            Self::Rtt => &rtt::SYNTAX,
            Self::ServicesDeregister => &services::DEREGISTER,
            Self::ServicesRegister => &services::REGISTER,
            Self::SnapshotAgent => &snapshot::agent::SYNTAX,
            Self::SnapshotDecode => &snapshot::DECODE,
            Self::SnapshotDiff => &snapshot::DIFF,
            Self::SnapshotInspect => &snapshot::INSPECT,
            Self::SnapshotList => &snapshot::LIST,
            Self::SnapshotRedact => &snapshot::REDACT,
            Self::SnapshotRelease => &snapshot::RELEASE,
            Self::SnapshotRestore => &snapshot::RESTORE,
            Self::SnapshotSave => &snapshot::SAVE,
            Self::SnapshotShow => &snapshot::SHOW,
            Self::SnapshotVerify => &snapshot::VERIFY,
            Self::Validate => &configtest::VALIDATE,
            Self::Version => &version::SYNTAX,
            Self::Watch => &watch::SYNTAX,
        }
    }

    fn run(self, parsed: &flags::Parsed, console: &mut Console<'_>) -> u8 {
        match self {
            Self::Acl(command) => command.run(parsed, console),
            Self::AclReplication => acl_replication::run(parsed, console),
            Self::Agent => agent::run(parsed, console),
            Self::CatalogDatacenters => catalog::datacenters(parsed, console),
            Self::CatalogNodes => catalog::nodes(parsed, console),
            Self::CatalogServices => catalog::services(parsed, console),
            Self::Completion => completion::run(parsed, console),
            Self::Configtest => configtest::test(parsed, console),
            Self::Debug => debug::run(parsed, console),
            Self::Doctor => doctor::run(parsed, console),
            Self::Event => event::run(parsed, console),
            Self::Exec => exec::run(parsed, console),
            Self::ForceLeave => force_leave::run(parsed, console),
            Self::Info => info::run(parsed, console),
            Self::Join => join::run(parsed, console),
            Self::Keygen => keygen::run(parsed, console),
            Self::Keyring => keyring::run(parsed, console),
            Self::KvDelete => kv::delete(parsed, console),
            Self::KvExport => kv::export(parsed, console),
            Self::KvGet => kv::get(parsed, console),
            Self::KvImport => kv::import(parsed, console),
            Self::KvPut => kv::put(parsed, console),
            Self::Leave => leave::run(parsed, console),
            Self::Lock => lock::run(parsed, console),
            Self::Maint => maint::run(parsed, console),
            Self::Members => members::run(parsed, console),
            Self::MigrateCheck => migrate::check(parsed, console),
            Self::Monitor => monitor::run(parsed, console),
            Self::AutopilotGetConfig => autopilot::run(parsed, console, autopilot::get_config),
            Self::AutopilotSetConfig => autopilot::run(parsed, console, autopilot::set_config),
            Self::AutopilotState => autopilot::run(parsed, console, autopilot::state),
            Self::OperatorLimits => autopilot::run(parsed, console, lanes::limits),
            Self::OperatorRaft => operator::raft(parsed, console),
            Self::OperatorRecover => operator_recover::run(parsed, console),
            Self::OperatorUsage => autopilot::run(parsed, console, operator_usage::instances),
            Self::OperatorVerify => comparison::verify(parsed, console),
            Self::Reload => reload::run(parsed, console),
            Self::Rtt => rtt::run(parsed, console),
            Self::ServicesDeregister => services::deregister(parsed, console),
            Self::ServicesRegister => services::register(parsed, console),
            Self::SnapshotAgent => snapshot::agent::run(parsed, console),
            Self::SnapshotDecode => snapshot::decode(parsed, console),
            Self::SnapshotDiff => snapshot::diff(parsed, console),
            Self::SnapshotInspect => snapshot::inspect(parsed, console),
            Self::SnapshotList => snapshot::list(parsed, console),
            Self::SnapshotRedact => snapshot::redact(parsed, console),
            Self::SnapshotRelease => snapshot::release(parsed, console),
            Self::SnapshotRestore => snapshot::restore(parsed, console),
            Self::SnapshotSave => snapshot::save(parsed, console),
            Self::SnapshotShow => snapshot::show(parsed, console),
            Self::SnapshotVerify => snapshot::verify(parsed, console),
            Self::Validate => configtest::validate(parsed, console),
            Self::Version => version::run(parsed, console),
            Self::Watch => watch::run(parsed, console),
        }
    }
}

const GROUPS: &[Group] = &[
    Group {
        name: "acl",
        summary: "Manage ACL tokens, policies and roles",
        about: "Bootstrap access control, manage tokens, policies and roles, and inspect their replication.",
    },
    Group {
        name: "acl policy",
        summary: "Manage ACL policies",
        about: "Manage policies: named rules that tokens and roles link.",
    },
    Group {
        name: "acl role",
        summary: "Manage ACL roles",
        about: "Manage roles: named sets of policies and identities that tokens link.",
    },
    Group {
        name: "acl token",
        summary: "Manage ACL tokens",
        about: "Manage tokens. Requests carry the secret ID; commands select by the accessor ID.",
    },
    Group {
        name: "catalog",
        summary: "List datacenters, nodes and services",
        about: "List the datacenters, and the nodes and services in the catalog of one of them.",
    },
    Group {
        name: "kv",
        summary: "Read and write the key/value store",
        about: "Read and write the key/value store. Keys look like paths, but a prefix is a plain string prefix: it \
                needn't end at a slash.",
    },
    Group {
        name: "migrate",
        summary: "Prepare a migration from HashiCorp's Consul",
        about: "Prepare a migration from HashiCorp's Consul. The state moves with 'consul snapshot'.",
    },
    Group {
        name: "operator",
        summary: "Manage Raft peers, autopilot and limits, and show usage",
        about: "Inspect the servers and repair the set of Raft peers. A repair is needed only when servers were lost for good; a wrong \
                change can cost the cluster its quorum.",
    },
    Group {
        name: "services",
        summary: "Register and deregister services",
        about: "Register and deregister the services of an agent. To list services, use consul catalog services.",
    },
    Group {
        name: "operator autopilot",
        summary: "Configure autopilot and show the health of the servers",
        about: "Autopilot tracks the health of the servers, promotes new ones, and can remove failed ones.",
    },
    Group {
        name: "operator usage",
        summary: "Show the size of the catalog",
        about: "Show the size of the catalog in one datacenter or in all.",
    },
    Group {
        name: "snapshot",
        summary: "Save, restore, compare and inspect snapshots",
        about: "Save the state of a cluster to a file or to cloud storage, restore it, and inspect, compare or list \
                snapshots. A snapshot contains secrets: every ACL token and every value.",
    },
];

/// Exit status of a successful command.
const OK: u8 = 0;
/// Exit status of a failed command.
const FAILED: u8 = 1;

/// Runs the program with the arguments, standard streams and environment of the process.
pub fn main() -> ExitCode {
    if let Some(status) = supervisor::run(std::env::args_os()) {
        return status;
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect::<BTreeMap<_, _>>();
    // The streams aren't locked permanently: a running agent logs from other threads.
    let (mut stdin, mut stdout, mut stderr) = (io::stdin(), io::stdout(), io::stderr());
    let (output_is_terminal, errors_is_terminal) = (stdout.is_terminal(), stderr.is_terminal());
    let (mut shown, mut shown_errors) = (Terminal::new(io::stdout()), Terminal::new(io::stderr()));
    let mut console = Console {
        stdin: &mut stdin,
        stdout: if output_is_terminal { &mut shown } else { &mut stdout },
        stderr: if errors_is_terminal { &mut shown_errors } else { &mut stderr },
        stdout_is_terminal: output_is_terminal,
        stderr_is_terminal: errors_is_terminal,
        env: environment,
    };
    let arguments = std::env::args_os().skip(1).map(std::ffi::OsString::into_string);
    let status = match arguments.collect::<Result<Vec<_>, _>>() {
        Ok(arguments) => match strip_name(&arguments, entrypoint::NAME) {
            Some(rest) => entrypoint::run(rest, &mut console),
            None => dispatch(&arguments, &mut console),
        },
        Err(argument) => {
            console.eprintln(format_args!("argument is not valid UTF-8: {}", argument.display()));
            FAILED
        }
    };
    let _ = console.stdout.flush();
    let _ = shown.finish().and_then(|()| shown_errors.finish());
    ExitCode::from(status)
}

/// Runs the command that the arguments name and returns the exit status.
pub fn dispatch(arguments: &[String], console: &mut Console<'_>) -> u8 {
    // The original accepts a version flag at any position, even after a command.
    let before_dashes = arguments.iter().take_while(|argument| *argument != "--");
    if before_dashes.into_iter().any(|argument| argument == "-v" || argument == "--version") {
        version::print(console);
        return OK;
    }

    let leading = arguments.iter().take_while(|argument| argument.starts_with('-')).count();
    let (flags_before, words) = arguments.split_at(leading);
    let chosen = (Command::ALL.iter())
        .find_map(|command| Some((*command, strip_name(words, command.syntax().name)?)));
    let groups = GROUPS.iter().filter_map(|group| Some((group, strip_name(words, group.name)?)));
    let group = groups.min_by_key(|(_, rest)| rest.len());
    let is_help = |flag: &str| matches!(flag, "-h" | "-help" | "--help");
    let wants_help = flags_before.iter().any(|flag| is_help(flag));
    match (chosen, group) {
        // Scripts use `consul --help WORD` to find out whether WORD is a command.
        (Some((command, _)), _) if wants_help => console.eprintln(command.syntax().help()),
        (Some((command, _)), _) if !flags_before.is_empty() => {
            let (flags, syntax) = (typos::without_values(flags_before), command.syntax());
            console.eprintln(format_args!(
                "Invalid flags before the subcommand: put {flags} after '{}'",
                syntax.name
            ));
            console.eprintln(syntax.hint());
        }
        (Some((command, rest)), _) => return run(command, rest, console),
        (None, Some((group, rest))) => {
            console.eprintln(group_help(group));
            if let Some(word) = rest.first().filter(|word| !word.starts_with('-')) {
                let names = subcommands(group.name).into_iter().map(|(name, _)| name);
                console.eprintln(typos::unknown_command(&format!("{} ", group.name), word, names));
            } else if let Some(flag) = rest.first().filter(|flag| !is_help(flag)) {
                console.eprintln(typos::flag_without_command(flag));
            }
        }
        (None, None) => {
            console.eprintln(usage());
            // The word after a flag may be its value, and a secret.
            if let Some(flag) = flags_before.first().filter(|_| !wants_help) {
                console.eprintln(typos::flag_without_command(flag));
            } else if let Some(word) = words.first() {
                let names = Command::ALL.iter().map(|command| command.syntax().name);
                let names = names.chain(GROUPS.iter().map(|group| group.name));
                console.eprintln(typos::unknown_command("", word, names));
            }
        }
    }
    FAILED
}

/// Returns the words after the name of a command or group, if they begin with it.
fn strip_name<'a>(words: &'a [String], name: &str) -> Option<&'a [String]> {
    let (first, rest) = words.split_at_checked(name.split(' ').count())?;
    first.iter().eq(name.split(' ')).then_some(rest)
}

fn run(command: Command, arguments: &[String], console: &mut Console<'_>) -> u8 {
    let syntax = command.syntax();
    match syntax.parse(arguments) {
        Ok(parsed) => {
            let status = command.run(&parsed, console);
            if status == FAILED
                && let Some(hint) = typos::flag_among_arguments(command, &parsed)
            {
                console.eprintln(hint);
            }
            return status;
        }
        Err(ParseError::Help) => console.println(syntax.help()),
        Err(ParseError::Invalid(message)) => {
            console.eprintln(message);
            console.eprintln(syntax.hint());
        }
    }
    FAILED
}

/// Prints why a command line is invalid and where to find help, and returns the exit status.
///
/// The message goes to standard output, where the original's scripts look for it, the rest to standard error.
fn usage_error(console: &mut Console<'_>, syntax: &Syntax, message: impl Display) -> u8 {
    console.println(message);
    console.eprintln(syntax.hint());
    FAILED
}

/// Returns the list of commands; a group is one entry.
fn usage() -> String {
    format!(
        "usage: consul [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n{}",
        listing(&subcommands(""))
    )
}

fn group_help(group: &Group) -> String {
    let members = subcommands(group.name);
    format!(
        "Usage: consul {} <subcommand> [options] [args]\n\n{}\nSubcommands:\n\n{}",
        group.name,
        flags::paragraph("  ", group.about),
        listing(&members)
    )
}

/// Returns the sorted names and synopses of the commands and groups directly below `parent`, which may be empty.
fn subcommands(parent: &str) -> Vec<(&'static str, &'static str)> {
    let commands = Command::ALL.iter().map(|it| (it.syntax().name, it.syntax().summary));
    let all = commands.chain(GROUPS.iter().map(|group| (group.name, group.summary)));
    let below = all.filter_map(|(name, summary)| {
        let (before, last) = name.rsplit_once(' ').unwrap_or(("", name));
        (before == parent).then_some((last, summary))
    });
    let mut below: Vec<_> = below.collect();
    below.sort_unstable();
    below
}

fn listing(lines: &[(&str, &str)]) -> String {
    let width = lines.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    lines.iter().map(|(name, summary)| format!("    {name:width$}    {summary}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::mock_agent::{MockAgent, MockResponse};
    use super::*;
    use crate::console::tests::consul;

    #[test]
    fn every_command_has_help_and_an_example() {
        let names: Vec<&str> = Command::ALL.iter().map(|command| command.syntax().name).collect();
        assert!(names.is_sorted(), "{names:?}");
        for command in Command::ALL {
            let syntax = command.syntax();
            assert!(
                syntax.example.lines().all(|line| line.starts_with("consul ")),
                "{}",
                syntax.name
            );
            assert!(syntax.example.contains(syntax.name), "{}", syntax.name);
            if let Some((group, _)) = syntax.name.split_once(' ') {
                assert!(GROUPS.iter().any(|known| known.name == group), "{group}");
            }
            let printed = consul(
                &[&syntax.name.split(' ').collect::<Vec<_>>()[..], &["-h"]].concat(),
                b"",
                &[],
            );
            assert_eq!((printed.status, printed.stderr.as_str()), (1, ""), "{}", syntax.name);
            assert!(printed.stdout.starts_with(&format!("Usage: consul {} ", syntax.name)));
            let example = syntax.example.lines().map(|line| format!("      $ {line}\n"));
            let example = format!("\nExamples:\n\n{}", example.collect::<String>());
            assert!(printed.stdout.contains(&example), "{}", printed.stdout);
        }
    }

    #[test]
    fn failing_commands_exit_with_1() {
        // An agent that rejects every request.
        let refusing = MockAgent::tcp(|_| MockResponse::status(500, "no"));
        let flag = format!("-http-addr={}", refusing.address);
        // One failing command line per command: the agent rejects the request, or a file is missing.
        let cases: &[(Command, &[&str])] = &[
            (Command::AclReplication, &[&flag]),
            (Command::Agent, &["-config-file=/nonexistent"]),
            (Command::CatalogDatacenters, &[&flag]),
            (Command::CatalogNodes, &[&flag]),
            (Command::CatalogServices, &[&flag]),
            (Command::Completion, &["nonsense"]),
            (Command::Configtest, &["-config-file=/nonexistent"]),
            (Command::Debug, &[&flag, "-output=/nonexistent/d"]),
            (Command::Doctor, &["-format=xml"]),
            (Command::Event, &[&flag, "-name=e"]),
            (Command::Exec, &[&flag, "true"]),
            (Command::ForceLeave, &[&flag, "n"]),
            (Command::Info, &[&flag]),
            (Command::Join, &[&flag, "127.0.0.1"]),
            (Command::Keyring, &[&flag, "-list"]),
            (Command::KvDelete, &[&flag, "k"]),
            (Command::KvExport, &[&flag, "k"]),
            (Command::KvGet, &[&flag, "k"]),
            (Command::KvImport, &[&flag, r#"[{"key":"k","value":""}]"#]),
            (Command::KvPut, &[&flag, "k", "v"]),
            (Command::Leave, &[&flag]),
            (Command::Lock, &[&flag, "p", "true"]),
            (Command::Maint, &[&flag]),
            (Command::Members, &[&flag]),
            (Command::MigrateCheck, &[&flag]),
            (Command::Monitor, &[&flag]),
            (Command::AutopilotGetConfig, &[&flag]),
            (Command::AutopilotSetConfig, &[&flag]),
            (Command::AutopilotState, &[&flag]),
            (Command::OperatorLimits, &[&flag]),
            (Command::OperatorVerify, &[&flag]),
            (Command::OperatorRaft, &[&flag, "-list-peers"]),
            (Command::OperatorRecover, &["-data-dir=/nonexistent"]),
            (Command::OperatorUsage, &[&flag]),
            (Command::Reload, &[&flag]),
            (Command::Rtt, &[&flag, "a", "b"]),
            (Command::ServicesDeregister, &[&flag, "-id=a"]),
            (Command::ServicesRegister, &[&flag, "-name=a"]),
            (Command::SnapshotAgent, &["-config-file=/nonexistent.json"]),
            (Command::SnapshotDecode, &["/nonexistent"]),
            (Command::SnapshotDiff, &["/nonexistent", "/nonexistent"]),
            (Command::SnapshotInspect, &["/nonexistent"]),
            (Command::SnapshotList, &["/nonexistent"]),
            (Command::SnapshotRedact, &["/nonexistent", "/nonexistent/r"]),
            (Command::SnapshotRelease, &["/nonexistent"]),
            (Command::SnapshotRestore, &[&flag, "/nonexistent"]),
            (Command::SnapshotSave, &[&flag, "/nonexistent/s"]),
            (Command::SnapshotShow, &["/nonexistent/consul-1.snap"]),
            (Command::SnapshotVerify, &["/nonexistent"]),
            (Command::Validate, &["/nonexistent"]),
            (Command::Watch, &[&flag, "-type=nodes"]),
        ];
        // These need neither agent nor file; only invalid flags make them fail.
        const SELF_SUFFICIENT: &[Command] = &[Command::Keygen, Command::Version];
        for command in Command::ALL {
            let line = cases.iter().find(|(listed, _)| listed == command);
            let name: Vec<&str> = command.syntax().name.split(' ').collect();
            if let Command::Acl(_) = command {
                let printed = consul(&[&name[..], &[&flag]].concat(), b"", &[]);
                assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{command:?}");
                assert!(!printed.stderr.is_empty(), "{command:?}");
                continue;
            }
            let Some((_, arguments)) = line else {
                assert!(SELF_SUFFICIENT.contains(command), "{command:?} is not in the table");
                assert_eq!(consul(&name, b"", &[]).status, 0, "{command:?}");
                continue;
            };
            let printed = consul(&[&name[..], arguments].concat(), b"", &[]);
            assert_eq!(printed.status, 1, "{command:?}: {printed:?}");
            // The original prints errors to standard output.
            assert!(!printed.stdout.is_empty(), "{command:?}: {printed:?}");
            let printed = consul(&[&name[..], &["-no-such-flag"]].concat(), b"", &[]);
            assert_eq!(printed.status, 1, "{command:?}");
            assert!(
                printed.stderr.starts_with("flag provided but not defined: -no-such-flag\n"),
                "{command:?}: {printed:?}"
            );
        }
        // Exceptions: `operator raft` without an action prints its help, and `members` without a match exits with 2.
        assert_eq!(consul(&["operator", "raft", &flag], b"", &[]).status, 0);
        let alone = MockAgent::tcp(|_| MockResponse::ok("[]"));
        let flag = format!("-http-addr={}", alone.address);
        let printed = consul(&["members", &flag], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (2, ""));
    }

    #[test]
    fn a_group_lists_its_subcommands() {
        for (line, hint) in [
            (&["kv"][..], ""),
            (&["kv", "-h"], ""),
            (&["kv", "nonsense"], "unknown command 'consul kv nonsense'\n"),
            (
                &["kv", "gte", "k"],
                "unknown command 'consul kv gte', did you mean 'consul kv get'?\n",
            ),
        ] {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{line:?}");
            let errors = &printed.stderr;
            assert!(
                errors.starts_with("Usage: consul kv <subcommand> [options] [args]\n"),
                "{errors}"
            );
            assert!(errors.contains("\nSubcommands:\n\n    delete    "), "{errors}");
            assert!(errors.ends_with(&format!("\n{hint}")), "{errors}");
        }
    }

    /// The original prints the help of the command that follows, to standard error, and ends with 1.
    #[test]
    fn a_help_flag_before_a_command_prints_its_help() {
        for (line, usage) in [
            (&["--help", "members"][..], "consul members [options]"),
            (&["-h", "members"], "consul members [options]"),
            (&["-help", "members", "-wan"], "consul members [options]"),
            (&["--help", "kv"], "consul kv <subcommand>"),
            (&["--help", "kv", "put"], "consul kv put [options]"),
            (&["-h", "kv", "nonsense"], "consul kv <subcommand>"),
            (&["-x", "--help", "snapshot", "save"], "consul snapshot save"),
            (&["--help", "agent", "--help"], "consul agent [options]"),
        ] {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{line:?}");
            assert!(
                printed.stderr.starts_with(&format!("Usage: {usage}")),
                "{line:?}: {}",
                printed.stderr
            );
        }
    }

    #[test]
    fn usage_goes_to_standard_error() {
        for line in [
            &[][..],
            &["-h"],
            &["--help"],
            &["-version"],
            &["nonsense"],
            &["--help", "nonsense"],
            &["help", "members"],
        ] {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{line:?}");
            assert!(
                printed.stderr.starts_with(
                    "usage: consul [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n    acl"
                ),
                "{}",
                printed.stderr
            );
        }
        assert!(consul(&["agnet"], b"", &[]).stderr.ends_with("did you mean 'consul agent'?\n"));
    }

    #[test]
    fn bad_flags() {
        let printed = consul(&["agent", "-nonsense"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(
            printed.stderr,
            "flag provided but not defined: -nonsense\n\
             Usage: consul agent [options]\n\
             For more information, try 'consul agent -h'.\n"
        );
        assert_eq!(printed.stdout, "");
        let printed = consul(&["-stale", "agent"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (1, ""));
        assert!(
            printed
                .stderr
                .starts_with("Invalid flags before the subcommand: put -stale after 'agent'\n"),
            "{}",
            printed.stderr
        );
    }

    #[test]
    fn a_version_flag_wins_anywhere() {
        for line in
            [&["--version"][..], &["-v"], &["agent", "-v"], &["nonsense", "--version", "--"]]
        {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stderr.as_str()), (0, ""), "{line:?}");
            assert!(printed.stdout.starts_with("Consul v1.8.0\n"), "{}", printed.stdout);
        }
        assert_eq!(consul(&["nonsense", "--", "--version"], b"", &[]).status, 1);
    }
}
