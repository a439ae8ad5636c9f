//! The terminal of a machine, in which the manual's commands run. Its variables last from one command to the next.
//!
//! A machine is an agent of the harness, whose directory is the operator's home. The manual's commands configure it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::namespace::command_in;
use harness::{Agent, TIMEOUT, output, retry};

use super::infrastructure::{S3, STORE};

/// The unit of the packages, whose command starts each agent.
const UNIT: &str = include_str!("../../../../packaging/systemd/consul.service");

/// The store in the manual.
pub(super) const BUCKET: &str = "s3://backups/prod";

/// What the manual says, and what the drill has in its place: its bucket, paths below the machine's home, and one user.
const REPLACEMENTS: [(&str, &str); 4] =
    [(BUCKET, STORE), ("/var/lib/consul", "./data"), ("/etc/consul.d", "./config"), ("sudo ", "")];

/// Stand-ins: `ssh` leaves its command for the other machine, and `setup` starts no service. The homes of one cluster's machines
/// are in one directory.
const FUNCTIONS: &str = r#"
ssh() { cat > ../ssh-input; echo "${*:2}" > ../ssh-command; }
consul() {
  [ "$1" != setup ] || [ "$2" = secrets ] || set -- setup "$2" -config-dir=config -data-dir=data -no-start "${@:3}"
  command consul "$@"
}"#;

/// Adapts a text of the manual to the drill.
fn adapt(text: &str) -> String {
    REPLACEMENTS.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Returns the variables with which the operator and the service of a machine reach the bucket.
pub(super) fn variables(home: &Path) -> [(&'static str, String); 4] {
    let credentials = home.join("../../credentials");
    [
        ("AWS_S3_ENDPOINT", format!("http://{S3}")),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_SHARED_CREDENTIALS_FILE", credentials.display().to_string()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ]
}

/// Returns a shell for lines of the manual.
fn shell(machine: &Agent, code: &str) -> Result<Command> {
    let (name, code) = (&machine.spec.name, adapt(code));
    let enter = command_in(machine.spec.namespace.as_deref().context("a namespace")?);
    let bin = machine.spec.program.parent().context("the folder of the program")?;
    let mut shell = harness::command(&enter[0]);
    shell.args(&enter[1..]).args(["unshare", "--uts", "--mount", "bash", "-eo", "pipefail", "-c"]);
    let prepare = format!("hostname {name}; mount --bind ../../hosts /etc/hosts; {FUNCTIONS}");
    shell.arg(format!("{prepare}\n{code}")).current_dir(machine.directory()).env_clear();
    shell.env("HOME", machine.directory());
    // The servers' name has several lines in /etc/hosts; see host.conf(5).
    shell.env("RESOLV_MULTI", "on");
    shell.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH")?));
    shell.envs(variables(machine.directory()));
    Ok(shell)
}

/// Runs commands in the terminal, and returns their output.
pub(super) fn run(machine: &Agent, code: &str) -> Result<String> {
    let script = format!("[ ! -e terminal ] || . ./terminal\n{code}\nexport -p > terminal");
    let ended = output(&mut shell(machine, &script)?)?;
    let name = &machine.spec.name;
    ensure!(
        ended.code == 0,
        "on {name}, status {}:\n{code}\n{}{}",
        ended.code,
        ended.out,
        ended.err
    );
    Ok(ended.out)
}

pub(super) fn run_until_it_succeeds(machine: &Agent, code: &str) -> Result<()> {
    // Each try starts processes, which compete with the servers.
    let pause = |_: &anyhow::Error| std::thread::sleep(Duration::from_millis(100));
    retry(TIMEOUT, code, || run(machine, code).inspect_err(pause)).map(drop)
}

/// Starts the agent as its unit does.
pub(super) fn boot(machine: &mut Agent) -> Result<()> {
    let command = UNIT.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));
    let mut shell = shell(machine, &format!("exec {}", command.context("the unit's command")?))?;
    machine.try_spawn(&mut shell)
}
