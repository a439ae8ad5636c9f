//! From the words of a command line to an exit status: finds the command, checks its flags, and runs it.

#[cfg(test)]
mod compatibility;
mod empty;
mod entrypoint;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use telemetry::escape::Terminal;
use telemetry::logging::{FlushAtExit, Stream};

use crate::backups::versions;
use crate::child::supervisor;
use crate::command::help::{self, typos};
use crate::command::{Command, outline, version};
use crate::console::{CheckedOutput, Console};
use crate::flags::ParseError;
use crate::outcome::{FAILED, Failure, OK, Status, hints};
use crate::output;
use crate::usage::{self, strip_name, unsupported};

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
    let outline = outline();
    let group = outline.group(words);
    let asked_for = match (chosen, group) {
        (Some((command, _)), _) => wants_help.then(|| usage::of_command(command.syntax(), false)),
        (None, Some((group, rest))) => {
            let is_asked = rest.first().map_or(wants_help, |word| is_help(word) || word == "help");
            is_asked.then(|| help::of_group(&outline, group))
        }
        (None, None) => (wants_help && words.is_empty()).then(|| help::usage(&outline)),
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
            Some(word) => typos::unknown_in(&outline, group, word),
            None => help::of_group(&outline, group),
        }),
        // The word after a flag may be its value, and a secret.
        (None, None) => {
            console.eprintln(match (flags_before.first().filter(|_| !wants_help), words) {
                (Some(flag), _) => typos::flag_without_command(flag),
                (None, [word, ..]) => typos::unknown_first(&outline, word),
                (None, []) => help::by_task(&outline),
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
        let syntax = command.syntax();
        let more = unsupported::flags_of(syntax.name);
        !syntax.arguments.is_empty() && syntax.parse_with(rest, &more).is_ok()
    };
    let words = if chosen.is_some_and(has_arguments) { &[] } else { words };
    let mut before_dashes = flags.iter().chain(words).take_while(|word| *word != "--");
    flags.iter().any(|flag| flag == "-version")
        || before_dashes.any(|word| word == "-v" || word == "--version")
}

fn run(command: Command, arguments: &[String], console: &mut Console<'_>) -> Status {
    let syntax = command.syntax();
    let mut parsed = match command.parse(arguments) {
        Ok(parsed) => parsed,
        Err(ParseError::Help) => {
            console.println(usage::of_command(syntax, false));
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
    let failure = outcome.as_ref().err().map(Failure::message).unwrap_or_default();
    let status = outcome.unwrap_or_else(|it| it.report(syntax, console));
    hints::about_token(syntax, console);
    if status == FAILED && !is_misused {
        hints::about_service_env(syntax, &failure, console);
        versions::hint(syntax, &parsed, console);
    }
    if (status == FAILED || !parsed.has_dashes)
        && let Some(hint) = typos::flag_among_arguments(syntax, &parsed)
    {
        console.eprintln(hint);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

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
                assert!(outline().groups.iter().any(|known| known.name == group), "{group}");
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
            ("join-token addresses", &[&flag]),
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
            ("setup secrets", &[]),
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
