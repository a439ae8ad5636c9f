//! The entry point of the container image, with the arguments and variables of HashiCorp's image.
//!
//! It stays the container's first process, which forwards signals and reaps orphans. The agent can't do that itself:
//! waiting for any child would take exit statuses away from its script checks.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, anyhow};
use config::Host;
use futures::{StreamExt as _, stream};
use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitOptions};
use tokio::signal::unix::{SignalKind, signal};

use crate::command::{agent, outline};
use crate::console::Console;
use crate::outcome::{FAILED, Status};
use crate::startup::{DataDirFlag, ModeFlags};
use crate::usage::unsupported;

/// The first argument that selects the entry point; no command has such a name.
pub(super) const NAME: &str = "_entrypoint";

/// SIGCHLD, and the signals that are forwarded.
const SIGNALS: [Signal; 7] = [
    Signal::CHILD,
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// The variables of HashiCorp's image that need root, and what to do instead.
const ROOT_VARIABLES: [(&str, &str); 3] = [
    ("CONSUL_UID", "choose the user with the container runtime, as in 'docker run --user'"),
    ("CONSUL_GID", "choose the group with the container runtime, as in 'docker run --user'"),
    (
        "CONSUL_ALLOW_PRIVILEGED_PORTS",
        "start the container with '--sysctl net.ipv4.ip_unprivileged_port_start=0'",
    ),
];

/// The flags of the agent's addresses, each with the variable that holds whole flags and the one that names an interface.
const ADDRESS_VARIABLES: [(&str, &str, &str); 2] = [
    ("bind", "CONSUL_BIND", "CONSUL_BIND_INTERFACE"),
    ("client", "CONSUL_CLIENT", "CONSUL_CLIENT_INTERFACE"),
];

/// Runs a command of this program, or another program, and returns its exit status.
pub(super) fn run(arguments: &[String], console: &mut Console<'_>) -> Status {
    if arguments.first().is_some_and(|first| first == "agent") {
        for warning in ignored_variables(console) {
            console.eprintln(format_args!("==> WARNING: {warning}"));
        }
    }
    let status = prepare(arguments, console).and_then(|command| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        runtime.block_on(supervise(command))
    });
    status.unwrap_or_else(|error| {
        console.eprintln(format_args!("==> {error:#}"));
        FAILED
    })
}

/// Writes the configuration from the environment and returns the command to run.
fn prepare(arguments: &[String], console: &Console<'_>) -> Result<Command> {
    let config_dir = console.env_var("CONSUL_CONFIG_DIR").unwrap_or("/consul/config");
    if let Some(config) = console.env_var("CONSUL_LOCAL_CONFIG") {
        let path = Path::new(config_dir).join("local.json");
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
        file.and_then(|mut file| writeln!(file, "{config}"))
            .map_err(|error| not_writable(config_dir, &error))
            .context("CONSUL_LOCAL_CONFIG")?;
    }
    let is_ours = |word: &str| {
        word.starts_with('-')
            || outline().subcommands("").iter().any(|(name, _)| *name == word)
            || unsupported::refuse_command(arguments).is_some()
    };
    let mut command = Command::new(std::env::current_exe().context("finding this program")?);
    match arguments {
        [first, rest @ ..] if first == "agent" => {
            let mut flags = agent_flags(config_dir, console)?;
            flags.extend_from_slice(rest);
            check_data_dir(&flags)?;
            // In our process group it would get Ctrl-C twice, and the second signal cancels a graceful leave.
            command.arg(first).args(flags).process_group(0);
        }
        [program, rest @ ..] if !is_ours(program) => {
            command = Command::new(program);
            command.args(rest);
        }
        _ => {
            command.args(arguments);
        }
    }
    Ok(command)
}

/// Returns the flags that precede the user's.
fn agent_flags(config_dir: &str, console: &Console<'_>) -> Result<Vec<String>> {
    let data_dir = console.env_var("CONSUL_DATA_DIR").unwrap_or("/consul/data");
    let mut flags = vec![format!("-data-dir={data_dir}"), format!("-config-dir={config_dir}")];
    for (flag, flags_variable, variable) in ADDRESS_VARIABLES {
        if let Some(words) = console.env_var(flags_variable).filter(|it| is_flag(it)) {
            flags.extend(words.split_whitespace().map(str::to_owned));
        } else if let Some(interface) = console.env_var(variable) {
            flags.push(format!("-{flag}={}", ipv4_address(interface).context(variable)?));
        }
    }
    Ok(flags)
}

fn is_flag(text: &str) -> bool {
    text.trim_start().starts_with('-')
}

/// Returns a warning for each variable of HashiCorp's image that is set and has no effect.
fn ignored_variables(console: &Console<'_>) -> Vec<String> {
    // HashiCorp's image takes an empty CONSUL_ALLOW_PRIVILEGED_PORTS as set.
    let set = ROOT_VARIABLES.iter().filter(|(name, _)| console.env.contains_key(*name));
    let mut warnings = Vec::from_iter(set.map(|(name, how)| format!("{name} is ignored; {how}")));
    for (flag, name, _) in ADDRESS_VARIABLES {
        if let Some(value) = console.env_var(name).filter(|it| !is_flag(it)) {
            warnings.push(format!("{name} is ignored; it must hold a flag, as in -{flag}={value}"));
        }
    }
    warnings
}

fn ipv4_address(interface: &str) -> Result<IpAddr> {
    let mut all = Host::detect().interfaces;
    all.retain(|it| it.address.is_ipv4());
    all.iter().find(|it| it.name == interface).map(|it| it.address).with_context(|| {
        let names: Vec<&str> = all.iter().map(|it| it.name.as_str()).collect();
        format!("interface {interface:?} has no IPv4 address; use one of: {}", names.join(", "))
    })
}

fn check_data_dir(flags: &[String]) -> Result<()> {
    // The agent reports invalid flags, and creates a missing directory.
    let Ok(parsed) = agent::SYNTAX.parse(flags) else { return Ok(()) };
    let directory = &DataDirFlag::read(&parsed).data_dir.unwrap_or_default();
    // With the slash, a plain file is reported as such.
    match rustix::fs::access(format!("{directory}/"), Access::WRITE_OK | Access::EXEC_OK) {
        Err(error) if error != Errno::NOENT && !ModeFlags::read(&parsed).dev => {
            Err(not_writable(directory, &error.into()))
        }
        _ => Ok(()),
    }
}

fn not_writable(directory: &str, error: &io::Error) -> anyhow::Error {
    let remedy = if error.kind() == io::ErrorKind::PermissionDenied {
        let (user, group) = (process::getuid().as_raw(), process::getgid().as_raw());
        format!(
            "run 'chown -R {user}:{group} DIRECTORY' on the host directory that is mounted there"
        )
    } else {
        "mount a writable volume there".to_owned()
    };
    anyhow!("cannot write to {directory}: {error}; {remedy}")
}

/// Runs the command and returns its exit status as a shell would.
async fn supervise(mut command: Command) -> Result<Status> {
    let mut signals = stream::SelectAll::new();
    for kind in SIGNALS {
        let mut listener = signal(SignalKind::from_raw(kind.as_raw()))?;
        signals
            .push(stream::poll_fn(move |context| listener.poll_recv(context)).map(move |()| kind));
    }
    // For containers that share their PID namespace, in which this isn't the first process.
    platform::become_subreaper()?;
    let child = command.spawn().map_err(|error| {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let hint = if is_missing { "; `--help` lists the commands of consul" } else { "" };
        anyhow!("cannot run {}: {error}{hint}", command.get_program().display())
    })?;
    let child = Pid::from_child(&child);
    loop {
        let received = signals.next().await.context("waiting for signals")?;
        if received != Signal::CHILD {
            // This fails only if the child has changed its user.
            let _ = process::kill_process(child, received);
        }
        while let Ok(Some((ended, status))) = process::wait(WaitOptions::NOHANG) {
            if ended == child {
                let killed = status.terminating_signal().map(|number| 128 + number);
                let code = status.exit_status().or(killed);
                return Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(FAILED, Status));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_console<T>(variables: &[(&str, &str)], run: impl FnOnce(&Console<'_>) -> T) -> T {
        run(&Console {
            client: None,
            stdin: &mut io::empty(),
            stdout: &mut io::sink(),
            stderr: &mut io::sink(),
            stdout_is_terminal: false,
            stderr_is_terminal: false,
            input_keys: None,
            env: variables.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
        })
    }

    fn prepared(line: &str, variables: &[(&str, &str)]) -> Result<String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let command = with_console(variables, |console| prepare(&words, console))?;
        Ok(command.get_args().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_the_agent_gets_directories_and_addresses() {
        let variables = [("CONSUL_BIND_INTERFACE", "lo"), ("CONSUL_CLIENT_INTERFACE", "lo")];
        assert_eq!(
            prepared("agent -dev", &variables).unwrap(),
            "agent -data-dir=/consul/data -config-dir=/consul/config -bind=127.0.0.1 -client=127.0.0.1 -dev"
        );
        assert_eq!(prepared("kv get a", &variables).unwrap(), "kv get a");
        assert_eq!(prepared("--version", &variables).unwrap(), "--version");
        let error = prepared("agent", &[("CONSUL_BIND_INTERFACE", "none0")]).unwrap_err();
        assert!(format!("{error:#}").starts_with("CONSUL_BIND_INTERFACE: interface \"none0\""));
    }

    #[test]
    fn flags_in_variables_take_precedence_over_interfaces() {
        let variables = [
            ("CONSUL_BIND", "-bind 10.0.0.1  -advertise=10.0.0.2"),
            ("CONSUL_BIND_INTERFACE", "none0"),
            ("CONSUL_CLIENT", "0.0.0.0"),
            ("CONSUL_ALLOW_PRIVILEGED_PORTS", ""),
        ];
        let line = prepared("agent -dev", &variables).unwrap();
        assert!(line.ends_with("/config -bind 10.0.0.1 -advertise=10.0.0.2 -dev"), "{line}");
        let [ports, client] = with_console(&variables, ignored_variables).try_into().unwrap();
        assert!(ports.starts_with("CONSUL_ALLOW_PRIVILEGED_PORTS is ignored; "), "{ports}");
        assert_eq!(client, "CONSUL_CLIENT is ignored; it must hold a flag, as in -client=0.0.0.0");
    }

    #[test]
    fn local_config_replaces_the_file_of_the_last_start() {
        let dir = tempfile::tempdir().unwrap();
        let directory = ("CONSUL_CONFIG_DIR", dir.path().to_str().unwrap());
        for config in [r#"{"ui": true}"#, "{}"] {
            prepared("agent -dev", &[directory, ("CONSUL_LOCAL_CONFIG", config)]).unwrap();
        }
        assert_eq!(std::fs::read_to_string(dir.path().join("local.json")).unwrap(), "{}\n");
    }

    #[test]
    fn an_unwritable_data_directory_is_named_with_the_remedy() {
        let denied = not_writable("/data", &io::ErrorKind::PermissionDenied.into()).to_string();
        assert!(denied.contains("/data") && denied.contains("chown -R "), "{denied}");

        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let error = prepared("agent", &[("CONSUL_DATA_DIR", path)]).unwrap_err().to_string();
        assert!(error.contains(&format!("{path}: Not a directory")), "{error}");
        assert!(prepared("agent -data-dir=missing", &[("CONSUL_DATA_DIR", path)]).is_ok());
    }
}
