//! The list of commands, and the dispatch by the first words of the command line.
//!
//! A new command is a file of its name with a `SYNTAX` and a `run`, and a line in [`Command::ALL`].

mod acl;
mod acl_replace_token;
mod acl_replication;
mod agent;
mod autopilot;
mod can_stop;
mod catalog;

mod child;
mod comparison;
#[cfg(test)]
mod compatibility;
mod completion;
mod configtest;
mod debug;
mod doctor;
mod empty;
mod entrypoint;
mod event;
mod exec;
mod force_leave;
mod health;
mod help;
mod hints;
mod history;
mod http;
mod info;
mod join;
mod join_token;
mod keygen;
mod keyring;
mod kv;
mod lanes;
mod late_flags;
mod leave;
mod lock;
mod login;
mod long_running;
mod maint;
mod members;
mod migrate;
#[cfg(test)]
mod mock_agent;
mod monitor;
mod operator;
mod operator_generation;
mod operator_recover;
mod operator_usage;
mod outcome;
mod output;
mod progress;
mod reload;
mod remote_session;
mod rtt;
mod secret_file;
mod services;
mod setup;
mod snapshot;
mod status;
mod supervisor;
mod table;
mod tls;
mod top;
mod troubleshoot;
mod typos;
mod ui;
pub mod unsupported;
mod upgrade;
mod version;
mod watch;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use self::acl::AclCommand;
use self::acl::logins::{LoginCommand, Subject};
use self::outcome::{FAILED, Failure, OK, Status};
use crate::console::{CheckedOutput, Console};
use crate::flags::{ParseError, Parsed, Syntax};
use client::AclKind;
use telemetry::escape::Terminal;
use telemetry::logging::{FlushAtExit, Stream};

/// A command of the program.
#[derive(Debug, Clone, Copy)]
pub struct Command {
    syntax: &'static Syntax,
    action: Action,
}

/// What a command does.
#[derive(Debug, Clone, Copy)]
enum Action {
    Call(Run),
    Acl(AclCommand),
    Login(LoginCommand),
}

/// The function of a command.
type Run = fn(&Parsed, &mut Console<'_>) -> Result<Status, Failure>;

/// A command with subcommands, such as `kv`.
struct Group {
    name: &'static str,
    summary: &'static str,
    about: &'static str,
}

impl Command {
    /// All commands, sorted by name.
    pub const ALL: &'static [Self] = &[
        Self::login(LoginCommand::Create(Subject::AuthMethod)),
        Self::login(LoginCommand::Delete(Subject::AuthMethod)),
        Self::login(LoginCommand::List(Subject::AuthMethod)),
        Self::login(LoginCommand::Read(Subject::AuthMethod)),
        Self::login(LoginCommand::Update(Subject::AuthMethod)),
        Self::login(LoginCommand::Create(Subject::BindingRule)),
        Self::login(LoginCommand::Delete(Subject::BindingRule)),
        Self::login(LoginCommand::List(Subject::BindingRule)),
        Self::login(LoginCommand::Read(Subject::BindingRule)),
        Self::login(LoginCommand::Update(Subject::BindingRule)),
        Self::acl(AclCommand::Bootstrap),
        Self::acl(AclCommand::Create(AclKind::Policy)),
        Self::acl(AclCommand::Delete(AclKind::Policy)),
        Self::acl(AclCommand::List(AclKind::Policy)),
        Self::acl(AclCommand::Read(AclKind::Policy)),
        Self::acl(AclCommand::Update(AclKind::Policy)),
        Self::new(&acl_replace_token::SYNTAX, acl_replace_token::run),
        Self::new(&acl_replication::SYNTAX, acl_replication::run),
        Self::acl(AclCommand::Create(AclKind::Role)),
        Self::acl(AclCommand::Delete(AclKind::Role)),
        Self::acl(AclCommand::List(AclKind::Role)),
        Self::acl(AclCommand::Read(AclKind::Role)),
        Self::acl(AclCommand::Update(AclKind::Role)),
        Self::acl(AclCommand::SetAgentToken),
        Self::login(LoginCommand::ListTemplates),
        Self::login(LoginCommand::PreviewTemplate),
        Self::login(LoginCommand::ReadTemplate),
        Self::acl(AclCommand::CloneToken),
        Self::acl(AclCommand::Create(AclKind::Token)),
        Self::acl(AclCommand::Delete(AclKind::Token)),
        Self::acl(AclCommand::List(AclKind::Token)),
        Self::acl(AclCommand::Read(AclKind::Token)),
        Self::acl(AclCommand::Update(AclKind::Token)),
        Self::acl(AclCommand::WhoCan),
        Self::acl(AclCommand::Why),
        Self::new(&agent::SYNTAX, agent::run),
        Self::new(&catalog::DATACENTERS, catalog::datacenters),
        Self::new(&catalog::NODES, catalog::nodes),
        Self::new(&catalog::SERVICES, catalog::services),
        Self::new(&completion::SYNTAX, completion::run),
        Self::new(&configtest::TEST, configtest::test),
        Self::new(&debug::SYNTAX, debug::run),
        Self::new(&doctor::SYNTAX, doctor::run),
        Self::new(&event::SYNTAX, event::run),
        Self::new(&exec::SYNTAX, exec::run),
        Self::new(&force_leave::SYNTAX, force_leave::run),
        Self::new(&health::SYNTAX, health::run),
        Self::new(&help::SYNTAX, help::run),
        Self::new(&history::settings::DISABLE, |parsed, console| {
            http::flags_only(parsed, console, history::settings::disable)
        }),
        Self::new(&history::settings::ENABLE, |parsed, console| {
            http::flags_only(parsed, console, history::settings::enable)
        }),
        Self::new(&history::follow::SYNTAX, history::follow::run),
        Self::new(&history::list::SYNTAX, history::list::run),
        Self::new(&history::purge::SYNTAX, history::purge::run),
        Self::new(&history::settings::STATUS, |parsed, console| {
            http::flags_only(parsed, console, history::settings::status)
        }),
        Self::new(&history::undo::UNDO, history::undo::undo),
        Self::new(&info::SYNTAX, info::run),
        Self::new(&join::SYNTAX, join::run),
        Self::new(&join_token::CREATE, |parsed, console| {
            http::flags_only(parsed, console, join_token::create)
        }),
        Self::new(&join_token::LIST, |parsed, console| {
            http::flags_only(parsed, console, join_token::list)
        }),
        Self::new(&join_token::REVOKE, join_token::revoke),
        Self::new(&keygen::SYNTAX, keygen::run),
        Self::new(&keyring::SYNTAX, keyring::run),
        Self::new(&kv::DELETE, kv::delete),
        Self::new(&kv::EXPORT, kv::export),
        Self::new(&kv::GET, kv::get),
        Self::new(&kv::IMPORT, kv::import),
        Self::new(&kv::PUT, kv::put),
        Self::new(&history::undo::REVERT, history::undo::revert),
        Self::new(&kv::sync::SYNC, kv::sync::sync),
        Self::new(&kv::usage::USAGE, kv::usage::usage),
        Self::new(&leave::SYNTAX, leave::run),
        Self::new(&lock::SYNTAX, lock::run),
        Self::new(&login::LOGIN, |parsed, console| http::flags_only(parsed, console, login::login)),
        Self::new(&login::LOGOUT, |parsed, console| {
            http::flags_only(parsed, console, login::logout)
        }),
        Self::new(&maint::SYNTAX, maint::run),
        Self::new(&members::SYNTAX, members::run),
        Self::new(&migrate::BACK, migrate::back),
        Self::new(&migrate::CHECK, migrate::check),
        Self::new(&migrate::TAKEOVER, migrate::takeover),
        Self::new(&monitor::SYNTAX, monitor::run),
        Self::new(&autopilot::GET_CONFIG, |parsed, console| {
            http::flags_only(parsed, console, autopilot::get_config)
        }),
        Self::new(&autopilot::SET_CONFIG, |parsed, console| {
            http::flags_only(parsed, console, autopilot::set_config)
        }),
        Self::new(&autopilot::STATE, |parsed, console| {
            http::flags_only(parsed, console, autopilot::state)
        }),
        Self::new(&can_stop::SYNTAX, can_stop::run),
        Self::new(&operator_generation::KEEP, operator_generation::keep),
        Self::new(&lanes::LIMITS, |parsed, console| {
            http::flags_only(parsed, console, lanes::limits)
        }),
        Self::new(&operator::RAFT, operator::raft),
        Self::new(&operator_recover::SYNTAX, operator_recover::run),
        Self::new(&top::SYNTAX, top::run),
        Self::new(&upgrade::FINISH, upgrade::finish),
        Self::new(&upgrade::STATUS, upgrade::status),
        Self::new(&operator_usage::INSTANCES, |parsed, console| {
            http::flags_only(parsed, console, operator_usage::instances)
        }),
        Self::new(&comparison::VERIFY, comparison::verify),
        Self::new(&reload::SYNTAX, reload::run),
        Self::new(&rtt::SYNTAX, rtt::run),
        Self::new(&services::DEREGISTER, services::deregister),
        Self::new(&services::REGISTER, services::register),
        Self::new(&setup::INIT, setup::init),
        Self::new(&setup::JOIN, setup::join),
        Self::new(&setup::RESTORE, setup::restore),
        Self::new(&snapshot::agent::SYNTAX, snapshot::agent::run),
        Self::new(&snapshot::BUILD, snapshot::build),
        Self::new(&snapshot::CONFIGURE, snapshot::configure),
        Self::new(&snapshot::DECODE, snapshot::decode),
        Self::new(&snapshot::DIFF, snapshot::diff),
        Self::new(&snapshot::INSPECT, snapshot::inspect),
        Self::new(&snapshot::LIST, snapshot::list),
        Self::new(&snapshot::REDACT, snapshot::redact),
        Self::new(&snapshot::REHEARSE, snapshot::rehearse),
        Self::new(&snapshot::RELEASE, snapshot::release),
        Self::new(&snapshot::RESTORE, snapshot::restore),
        Self::new(&snapshot::SAVE, snapshot::save),
        Self::new(&snapshot::SHOW, snapshot::show),
        Self::new(&snapshot::STATUS, snapshot::status),
        Self::new(&snapshot::SYNC, |parsed, console| {
            http::flags_only(parsed, console, snapshot::sync)
        }),
        Self::new(&snapshot::VERIFY, snapshot::verify),
        Self::new(&status::SYNTAX, status::run),
        Self::new(&tls::create::AUTHORITY, tls::create::authority),
        Self::new(&tls::create::CERTIFICATE, tls::create::certificate),
        Self::new(&tls::REVOKE, tls::revoke),
        Self::new(&tls::ROTATE, |parsed, console| http::flags_only(parsed, console, tls::rotate)),
        Self::new(&tls::STATUS, |parsed, console| http::flags_only(parsed, console, tls::status)),
        Self::new(&troubleshoot::PORTS, troubleshoot::ports),
        Self::new(&ui::SYNTAX, ui::run),
        Self::new(&configtest::VALIDATE, configtest::validate),
        Self::new(&version::SYNTAX, version::run),
        Self::new(&watch::SYNTAX, watch::run),
    ];

    const fn new(syntax: &'static Syntax, run: Run) -> Self {
        Self { syntax, action: Action::Call(run) }
    }

    const fn acl(command: AclCommand) -> Self {
        Self { syntax: command.syntax(), action: Action::Acl(command) }
    }

    const fn login(command: LoginCommand) -> Self {
        Self { syntax: command.syntax(), action: Action::Login(command) }
    }

    /// Returns the command's flags, arguments and help.
    pub fn syntax(self) -> &'static Syntax {
        self.syntax
    }

    /// Parses the flags before the first argument, and those after the first `mixed` arguments.
    fn parse_mixed(self, arguments: &[String], mixed: usize) -> Result<Parsed, ParseError> {
        self.syntax.parse_with(arguments, &unsupported::flags_of(self.syntax.name), mixed)
    }

    fn parse(self, arguments: &[String]) -> Result<Parsed, ParseError> {
        let parsed = self.parse_mixed(arguments, 0)?;
        match late_flags::arguments_before_flags(self.syntax, &parsed) {
            0 => Ok(parsed),
            mixed => self.parse_mixed(arguments, mixed),
        }
    }

    fn run(self, parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
        match self.action {
            Action::Call(run) => run(parsed, console),
            Action::Acl(command) => command.run(parsed, console),
            Action::Login(command) => command.run(parsed, console),
        }
    }
}

impl Group {
    /// Returns the innermost group with whose name the words begin, and the words after it.
    fn named(words: &[String]) -> Option<(&'static Self, &[String])> {
        let groups = GROUPS.iter().filter_map(|it| Some((it, strip_name(words, it.name)?)));
        groups.min_by_key(|(_, rest)| rest.len())
    }
}

const GROUPS: &[Group] = &[
    Group {
        name: "acl",
        summary: "Manage ACL tokens, policies and roles",
        about: "Bootstrap access control, manage tokens, policies and roles, and inspect their replication.",
    },
    Group {
        name: "acl auth-method",
        summary: "Manage auth methods",
        about: "Manage auth methods: the ways in which workloads prove who they are.",
    },
    Group {
        name: "acl binding-rule",
        summary: "Manage binding rules",
        about: "Manage binding rules: what the token of a login gets.",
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
        name: "acl templated-policy",
        summary: "Show the templates of policies",
        about: "Show the built-in templates, which grant common sets of rules.",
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
        name: "history",
        summary: "List, follow and undo changes",
        about: "List who changed what, and undo it. To read or revert keys as of a point, use consul kv get -at and \
                consul kv revert.",
    },
    Group {
        name: "join-token",
        summary: "Manage the tokens with which agents join",
        about: "Create, list and revoke the tokens with which agents join a cluster that -init has made.",
    },
    Group {
        name: "kv",
        summary: "Read and write the key/value store",
        about: "Read and write the key/value store. Keys look like paths, but a prefix is a plain string prefix: it \
                needn't end at a slash.",
    },
    Group {
        name: "migrate",
        summary: "Move from HashiCorp's Consul, or back",
        about: "Check an installation of HashiCorp's Consul, replace its servers while its agents keep running, or go back.",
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
        name: "operator upgrade",
        summary: "Inspect and finish an upgrade",
        about: "Show the releases of the agents, and take the last step of an upgrade.",
    },
    Group {
        name: "operator usage",
        summary: "Show the size of the catalog",
        about: "Show the size of the catalog in one datacenter or in all.",
    },
    Group {
        name: "setup",
        summary: "Make, join or rebuild a cluster on this machine",
        about: "Set this machine up with one command. Run it with sudo. It is safe to repeat, also after an interruption.",
    },
    Group {
        name: "snapshot",
        summary: "Save, restore, compare and inspect snapshots",
        about: "Save the state of a cluster to a file or to cloud storage, restore it, and inspect, compare or list \
                snapshots. A snapshot contains secrets: every ACL token and every value.",
    },
    Group {
        name: "tls",
        summary: "Manage certificates",
        about: "Inspect and rotate the cluster's own certificate authority, or create certificates in files.",
    },
    Group {
        name: "tls ca",
        summary: "Create a certificate authority in files",
        about: "Create a certificate authority that you keep yourself.",
    },
    Group {
        name: "tls cert",
        summary: "Create certificates in files",
        about: "Create certificates with an authority that you keep yourself.",
    },
    Group {
        name: "troubleshoot",
        summary: "Test the ports of a host",
        about: "Test the ports of a host. To examine an agent and its cluster, use consul doctor.",
    },
];

/// Runs the program with the arguments, standard streams and environment of the process.
pub fn main() -> ExitCode {
    if let Some(status) = supervisor::run(std::env::args_os()) {
        return status;
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect::<BTreeMap<_, _>>();
    let _flush = FlushAtExit;
    let (mut stdin, mut stderr) = (io::stdin(), Stream::Err);
    let mut stdout = CheckedOutput::new(Stream::Out);
    let (output_is_terminal, errors_is_terminal) =
        (io::stdout().is_terminal(), io::stderr().is_terminal());
    let (mut shown, mut shown_errors) = (Terminal::new(Stream::Out), Terminal::new(Stream::Err));
    let mut console = Console {
        client: None,
        stdin: &mut stdin,
        stdout: if output_is_terminal { &mut shown } else { &mut stdout },
        stderr: if errors_is_terminal { &mut shown_errors } else { &mut stderr },
        stdout_is_terminal: output_is_terminal,
        stderr_is_terminal: errors_is_terminal,
        input_keys: None,
        env: environment,
    };
    let arguments = std::env::args_os().skip(1).map(std::ffi::OsString::into_string);
    let status = match arguments.collect::<Result<Vec<_>, _>>() {
        Ok(arguments) => match strip_name(&arguments, entrypoint::NAME) {
            Some(rest) => entrypoint::run(rest, &mut console),
            None => Status(dispatch(&arguments, &mut console)),
        },
        Err(argument) => {
            console.eprintln(format_args!("argument is not valid UTF-8: {}", argument.display()));
            FAILED
        }
    };
    let _ = console.stdout.flush();
    let _ = shown.finish().and_then(|()| shown_errors.finish());
    match stdout.finish() {
        Some(cause) if status == OK => {
            let _ = writeln!(stderr, "Error writing to standard output: {cause}");
            ExitCode::from(FAILED.0)
        }
        _ => ExitCode::from(status.0),
    }
}

/// Runs the command that the arguments name and returns the exit status.
pub fn dispatch(arguments: &[String], console: &mut Console<'_>) -> u8 {
    let leading = arguments.iter().take_while(|argument| argument.starts_with('-')).count();
    let (flags_before, words) = arguments.split_at(leading);
    let chosen = (Command::ALL.iter())
        .find_map(|command| Some((*command, strip_name(words, command.syntax().name)?)));
    if wants_version(flags_before, words, chosen) {
        version::print(console);
        return OK.0;
    }
    if let Some(error) = [words, flags_before].into_iter().find_map(unsupported::refuse_command) {
        console.eprintln(error);
        return FAILED.0;
    }

    let is_help = |flag: &str| matches!(flag, "-h" | "-help" | "--help");
    let wants_help = flags_before.iter().any(|flag| is_help(flag));
    let group = Group::named(words);
    let asked_for = match (chosen, group) {
        (Some((command, _)), _) => wants_help.then(|| help::of_command(command.syntax(), false)),
        (None, Some((group, rest))) => {
            let is_asked = rest.first().map_or(wants_help, |word| is_help(word) || word == "help");
            is_asked.then(|| help::of_group(group))
        }
        (None, None) => (wants_help && words.is_empty()).then(help::usage),
    };
    if let Some(text) = asked_for {
        console.println(text);
        return OK.0;
    }
    match (chosen, group) {
        (Some((command, _)), _) if !flags_before.is_empty() => {
            let (flags, syntax) = (typos::without_values(flags_before), command.syntax());
            console.eprintln(format_args!(
                "Invalid flags before the subcommand: put {flags} after '{}'",
                syntax.name
            ));
            console.eprintln(syntax.hint());
        }
        (Some((command, rest)), _) => return run(command, rest, console).0,
        (None, Some((group, rest))) => console.eprintln(match rest.first() {
            Some(flag) if flag.starts_with('-') => typos::flag_without_command(flag),
            Some(word) => typos::unknown_in(group, word),
            None => help::of_group(group),
        }),
        // The word after a flag may be its value, and a secret.
        (None, None) => {
            console.eprintln(match (flags_before.first().filter(|_| !wants_help), words) {
                (Some(flag), _) => typos::flag_without_command(flag),
                (None, [word, ..]) => typos::unknown_first(word),
                (None, []) => help::by_task(),
            })
        }
    }
    FAILED.0
}

/// Returns whether the command line has a version flag.
///
/// Consul 0.7.1 accepts one at any position. As in a current Consul, the `-v` of `consul lock p grep -v x` is none.
fn wants_version(flags: &[String], words: &[String], chosen: Option<(Command, &[String])>) -> bool {
    let has_arguments = |(command, rest): (Command, &[String])| {
        !command.syntax.arguments.is_empty() && command.parse_mixed(rest, 0).is_ok()
    };
    let words = if chosen.is_some_and(has_arguments) { &[] } else { words };
    let mut before_dashes = flags.iter().chain(words).take_while(|word| *word != "--");
    flags.iter().any(|flag| flag == "-version")
        || before_dashes.any(|word| word == "-v" || word == "--version")
}

/// Returns the words after the name of a command or group, if they begin with it.
fn strip_name<'a>(words: &'a [String], name: &str) -> Option<&'a [String]> {
    let (first, rest) = words.split_at_checked(name.split(' ').count())?;
    first.iter().eq(name.split(' ')).then_some(rest)
}

fn run(command: Command, arguments: &[String], console: &mut Console<'_>) -> Status {
    let syntax = command.syntax();
    let mut parsed = match command.parse(arguments) {
        Ok(parsed) => parsed,
        Err(ParseError::Help) => {
            console.println(help::of_command(syntax, false));
            return OK;
        }
        Err(ParseError::Invalid(message)) => {
            return Failure::usage(message).report(syntax, console);
        }
    };
    if let Err(refused) = unsupported::check(syntax.name, &parsed, console) {
        return refused.report(syntax, console);
    }
    if let Err(empty) = empty::check(syntax, &mut parsed) {
        return empty.report(syntax, console);
    }
    if let Err(unknown) = output::check(syntax, &parsed) {
        return Failure::from(unknown).report(syntax, console);
    }
    let outcome = command.run(&parsed, console);
    let is_misused = outcome.as_ref().is_err_and(Failure::is_usage);
    let status = outcome.unwrap_or_else(|it| it.report(syntax, console));
    hints::about_token(syntax, console);
    if status == FAILED && !is_misused {
        snapshot::versions::hint(syntax, &parsed, console);
    }
    if (status == FAILED || !parsed.has_dashes)
        && let Some(hint) = typos::flag_among_arguments(syntax, &parsed)
    {
        console.eprintln(hint);
    }
    status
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
            assert_eq!((printed.status, printed.stderr.as_str()), (0, ""), "{}", syntax.name);
            assert!(printed.stdout.starts_with(&format!("Usage: consul {} ", syntax.name)));
            let example = syntax.example.lines().map(|line| format!("      $ {line}\n"));
            let example = format!("\nExamples:\n\n{}", example.collect::<String>());
            assert!(printed.stdout.contains(&example), "{}", printed.stdout);
        }
    }

    #[test]
    fn failing_commands_exit_with_1_and_leave_standard_output_empty() {
        // An agent that rejects every request.
        let refusing = MockAgent::tcp(|_| MockResponse::status(500, "no"));
        let flag = format!("-http-addr={}", refusing.address);
        // One failing command line per command: the agent rejects the request, or a file is missing.
        let cases: &[(&str, &[&str])] = &[
            ("acl replace-token", &[&flag, "admin"]),
            ("acl replication", &[&flag]),
            ("agent", &["-config-file=/nonexistent"]),
            ("catalog datacenters", &[&flag]),
            ("catalog nodes", &[&flag]),
            ("catalog services", &[&flag]),
            ("completion", &["nonsense"]),
            ("configtest", &["-config-file=/nonexistent"]),
            ("debug", &[&flag, "-output=/nonexistent/d"]),
            ("doctor", &["-format=xml"]),
            ("event", &[&flag, "-name=e"]),
            ("exec", &[&flag, "true"]),
            ("force-leave", &[&flag, "n"]),
            ("health", &[&flag]),
            ("help", &["nonsense"]),
            ("history disable", &[&flag]),
            ("history enable", &[&flag]),
            ("history follow", &[&flag]),
            ("history list", &[&flag]),
            ("history purge", &[&flag, "k"]),
            ("history status", &[&flag]),
            ("history undo", &[&flag, "7"]),
            ("info", &[&flag]),
            ("join", &[&flag, "127.0.0.1"]),
            ("join-token create", &[&flag]),
            ("join-token list", &[&flag]),
            ("join-token revoke", &[&flag, "11111111-1111-1111-1111-111111111111"]),
            ("keyring", &[&flag, "-list"]),
            ("kv delete", &[&flag, "k"]),
            ("kv export", &[&flag, "k"]),
            ("kv get", &[&flag, "k"]),
            ("kv import", &[&flag, r#"[{"key":"k","value":""}]"#]),
            ("kv put", &[&flag, "k", "v"]),
            ("kv revert", &[&flag, "-at=7", "k"]),
            ("kv sync", &[&flag, "/nonexistent", "k"]),
            ("kv usage", &[&flag]),
            ("leave", &[&flag]),
            ("lock", &[&flag, "p", "true"]),
            ("login", &[&flag, "-method=m", "-bearer-token-file=/nonexistent"]),
            ("logout", &[&flag]),
            ("maint", &[&flag]),
            ("members", &[&flag]),
            ("migrate back", &["-server=x"]),
            ("migrate check", &[&flag]),
            ("migrate takeover", &[&flag, "-dry-run", "-from=unix:///nonexistent"]),
            ("monitor", &[&flag]),
            ("operator autopilot get-config", &[&flag]),
            ("operator autopilot set-config", &[&flag]),
            ("operator autopilot state", &[&flag]),
            ("operator can-stop", &[&flag, "n"]),
            ("operator keep-generation", &[&flag, "5f3a9c01"]),
            ("operator limits", &[&flag]),
            ("operator verify", &[&flag]),
            ("operator raft", &[&flag, "-list-peers"]),
            ("operator recover", &["-data-dir=/nonexistent"]),
            ("operator top", &[&flag]),
            ("operator upgrade finish", &[&flag]),
            ("operator upgrade status", &[&flag]),
            ("operator usage instances", &[&flag]),
            ("reload", &[&flag]),
            ("rtt", &[&flag, "a", "b"]),
            ("services deregister", &[&flag, "-id=a"]),
            ("services register", &[&flag, "-name=a"]),
            ("setup init", &["-no-backup", "-address=no name"]),
            ("setup join", &["/nonexistent"]),
            ("setup restore", &[]),
            ("snapshot agent", &["-config-file=/nonexistent.json"]),
            ("snapshot build", &["-at=latest", "/nonexistent", "/nonexistent/b"]),
            ("snapshot configure", &[&flag, "-retain=1"]),
            ("snapshot decode", &["/nonexistent"]),
            ("snapshot diff", &["/nonexistent", "/nonexistent"]),
            ("snapshot inspect", &["/nonexistent"]),
            ("snapshot list", &["/nonexistent"]),
            ("snapshot redact", &["/nonexistent", "/nonexistent/r"]),
            ("snapshot rehearse", &["/nonexistent"]),
            ("snapshot release", &["/nonexistent"]),
            ("snapshot restore", &[&flag, "/nonexistent"]),
            ("snapshot save", &[&flag, "/nonexistent/s"]),
            ("snapshot show", &["/nonexistent/consul-1.snap"]),
            ("snapshot status", &[&flag]),
            ("snapshot sync", &[&flag]),
            ("snapshot verify", &["/nonexistent"]),
            ("status", &[&flag]),
            ("tls ca create", &["-days=0"]),
            ("tls cert create", &["-server", "-ca=/nonexistent"]),
            ("tls revoke", &[&flag, "n"]),
            ("tls rotate", &[&flag]),
            ("tls status", &[&flag]),
            ("troubleshoot ports", &[]),
            ("ui", &[&flag, "-no-browser"]),
            ("validate", &["/nonexistent"]),
            ("watch", &[&flag, "-type=nodes"]),
        ];
        // These need neither agent nor file; only invalid flags make them fail.
        const SELF_SUFFICIENT: &[&str] = &["keygen", "version"];
        for command in Command::ALL {
            let command = &command.syntax().name;
            let line = cases.iter().find(|(listed, _)| listed == command);
            let name: Vec<&str> = command.split(' ').collect();
            if name[0] == "acl" && line.is_none() {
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
            assert!(!printed.error().is_empty(), "{command:?}");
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
        let printed = consul(&["kv"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (1, ""));
        let errors = &printed.stderr;
        assert!(errors.starts_with("Usage: consul kv <subcommand> [options] [args]\n"), "{errors}");
        assert!(errors.contains("\nSubcommands:\n\n    delete    "), "{errors}");
        let typo = "unknown command 'consul kv gte', did you mean 'consul kv get'?\n";
        assert_eq!(consul(&["kv", "gte", "k"], b"", &[]).stderr, typo);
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
    fn a_version_flag_wins_unless_it_is_an_argument() {
        for line in [
            &["--version"][..],
            &["-version"],
            &["-v"],
            &["agent", "-v"],
            &["nonsense", "--version", "--"],
        ] {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stderr.as_str()), (0, ""), "{line:?}");
            assert!(printed.stdout.starts_with("Consul v1.8.0\n"), "{}", printed.stdout);
        }
        assert_eq!(consul(&["nonsense", "--", "--version"], b"", &[]).status, 1);
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        assert_eq!(mock.run("kv put", "k -v"), (0, "Success! Data written to: k\n".to_owned()));
    }
}
