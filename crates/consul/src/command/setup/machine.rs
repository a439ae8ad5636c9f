//! The directories, the user and the service of the machine that is set up.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use authority::directory::{Directory, Identity};
use config::{Arguments, Format, Host, Settings};
use doctor::Severity::{Critical, Warning};
use platform::file::{Readers, replace};
use wire::shell::quote;
use wording::labeled;

use super::account::Account;
use super::changes::Changes;
use super::child::Child;
use super::handover;
use super::other_files::OtherFiles;
use super::role::{FILE, HEADER, Role};
use crate::console::Console;
use crate::flags::{Parsed, flags};
use crate::http::block_on;
use crate::output;
use crate::service_env::{self, CONFIG_DIR};
use crate::startup::step::Step;

flags! {
    /// Flags of the commands that set a machine up.
    pub(super) struct MachineFlags {
        /// Directory for the file setup.hcl. [default: /etc/consul.d]
        config_dir: Option<String> as "path",
        /// Directory for the agent's state. [default: /var/lib/consul]
        data_dir: Option<String> as "path",
        /// Name of this node. Defaults to the host name.
        node: Option<String> as "name",
        /// Address for traffic between agents, on a machine with several.
        bind: Option<String> as "address",
        /// Check, and print the file, but change nothing.
        dry_run: bool,
        /// Print the agent's command line instead of starting the service.
        no_start: bool,
    }
}

/// The directories and the user of the packages' service.
const DATA_DIR: &str = "/var/lib/consul";
const USER: &str = "consul";

/// The path that systemd gives a service; see systemd.exec(5).
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) struct Machine {
    pub(super) config_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    node: Option<String>,
    bind: Option<String>,
    pub(super) is_dry_run: bool,
    /// Whether standard output is for JSON alone.
    prints_json: bool,
    /// Whether the packages' service runs the agent.
    pub(super) has_service: bool,
    /// The service's user, if this process may act for it.
    account: Option<Account>,
    /// The service's variables, from `consul.env`.
    pub(super) variables: BTreeMap<String, String>,
    /// What `setup.hcl` said when this command began.
    pub(super) earlier: Role,
    pub(super) others: OtherFiles,
}

impl Machine {
    /// Fails if a configuration file is invalid, or `setup.hcl` is another's.
    pub(super) fn new(parsed: &Parsed, console: &Console<'_>) -> Result<Self> {
        let MachineFlags { config_dir, data_dir, node, bind, dry_run, no_start } =
            MachineFlags::read(parsed);
        let absolute = |given: Option<String>, default: &str| {
            std::path::absolute(given.as_deref().unwrap_or(default))
                .map_err(|error| labeled!("a directory needs a name: {error}"))
        };
        let (config_dir, data_dir) =
            (absolute(config_dir, CONFIG_DIR)?, absolute(data_dir, DATA_DIR)?);
        let is_root = rustix::process::geteuid().is_root();
        let is_default = (&*config_dir, &*data_dir) == (Path::new(CONFIG_DIR), Path::new(DATA_DIR));
        // See sd_booted(3).
        let has_service = is_default && !no_start && Path::new("/run/systemd/system").is_dir();
        ensure!(is_root || !has_service, labeled!("run this command with sudo"));
        let account = platform::account(USER).filter(|_| is_root).map(|it| Account::new(USER, it));
        let caller = || handover::caller(console).map(|it| Account::new(&it.0.to_string(), it));
        let account = account.or_else(caller);
        let variables = service_env::read(&config_dir).map_err(|error| {
            let path = config_dir.join(service_env::FILE_NAME);
            anyhow!("Error reading {}: {}", path.display(), gocompat::reason(&error))
        })?;
        Ok(Self {
            earlier: read_role(&config_dir.join(FILE))?,
            others: OtherFiles::read(&config_dir)?,
            config_dir,
            data_dir,
            node,
            bind,
            is_dry_run: dry_run,
            prints_json: output::json_is_chosen(parsed),
            has_service,
            account,
            variables,
        })
    }

    /// Returns a role with the name and the address of the flags.
    pub(super) fn role(&self, is_server: bool) -> Role {
        Role { is_server, node: self.node.clone(), bind: self.bind.clone(), ..Role::default() }
    }

    pub(super) fn identity(&self) -> Result<Option<Identity>> {
        Directory::of(&self.data_dir).load().context("Error reading the agent's identity")
    }

    /// Returns whether an agent uses the data directory.
    pub(super) fn is_running(&self) -> bool {
        fs::File::open(&self.data_dir)
            .is_ok_and(|it| matches!(it.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Returns whether the files named a join token when this command began.
    pub(super) fn has_token(&self) -> bool {
        self.earlier.unattended.is_some() || self.others.with_join_token().is_some()
    }

    /// Returns whether an agent runs with such files. Without an identity, it waits for its cluster.
    pub(super) fn runs_with_token(&self) -> bool {
        self.has_token() && self.is_running()
    }

    /// Returns the settings that the agent will have.
    pub(super) fn settings(&self, role: &Role) -> Result<Settings> {
        let mut arguments = Arguments {
            sources: self.others.paths().map(Path::to_owned).collect(),
            hcl: vec![role.text(&self.others)],
            ..Arguments::default()
        };
        arguments
            .flags
            .set_text("data_dir", &self.data_dir.to_string_lossy())
            .map_err(|error| labeled!("{error}"))?;
        config::load(arguments, &Host::detect()).map_err(|error| labeled!("{error}"))
    }

    pub(super) fn ensure_stopped(&self) -> Result<()> {
        ensure!(
            !self.is_running(),
            labeled!(
                "an agent is using {}; stop it with 'systemctl stop consul', and repeat this command",
                self.data_dir.display()
            )
        );
        Ok(())
    }

    /// Runs the doctor on a machine without a cluster, and fails at a critical finding.
    pub(super) fn check(&self, role: &Role, console: &mut Console<'_>) -> Result<()> {
        let mut settings = self.settings(role)?;
        let wanted = &settings.identity;
        let has_stray_token = wanted.has_join_token() && role.unattended.is_none();
        ensure!(
            !wanted.init && !has_stray_token && !wanted.auto_encrypt,
            labeled!(
                "a file in {} has init, a join token or auto_encrypt; remove that setting",
                self.config_dir.display()
            )
        );
        let is_waiting = role.unattended.is_some() && self.runs_with_token();
        if !is_waiting {
            self.ensure_stopped()?;
        }
        // An agent that waits may get its cluster at any moment.
        ensure!(
            is_waiting || !data_dir::has_log(&self.data_dir),
            labeled!(
                "{} has the data of another cluster; move its contents away, and repeat this command",
                self.data_dir.display()
            )
        );
        // An agent has this listener as soon as it has a certificate.
        if settings.network.https.is_empty() {
            let own = settings.network.dns.first().map(std::net::SocketAddr::ip);
            settings.network.https.extend(own.map(|ip| config::Listener::Tcp((ip, 8501).into())));
        }
        let findings =
            block_on(async { Ok(Box::pin(examiner::examine_files(None, Some(&settings))).await) })?;
        for finding in findings.iter().filter(|it| it.severity <= Warning) {
            console.eprintln(telemetry::escape::line(&finding.to_string()));
        }
        ensure!(findings.iter().all(|it| it.severity != Critical), "Nothing was changed");
        Ok(())
    }

    /// Prints what a real run would write.
    pub(super) fn show(&self, role: &Role, console: &mut Console<'_>) {
        let path = self.config_dir.join(FILE);
        console.println(format_args!(
            "The checks of this machine have passed. {} would be:\n\n{}",
            path.display(),
            role.text(&self.others)
        ));
    }

    /// Returns the ids of the service's user and of its group.
    pub(super) fn ids(&self) -> Option<(u32, u32)> {
        self.account.as_ref().map(|it| (it.user, it.group))
    }

    /// Gives the service's user a directory that is missing or empty.
    pub(super) fn hand_over(&self, dir: &Path, changes: &mut Changes) -> Result<()> {
        let mut work = || -> io::Result<()> {
            if !dir.is_dir() {
                if let Some(parent) = dir.parent() {
                    DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
                }
                DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
                changes.add(dir);
            }
            let is_empty =
                fs::read_dir(dir)?.flatten().all(|entry| entry.file_name() == "lost+found");
            if let Some((user, group)) = self.ids()
                && is_empty
                && fs::metadata(dir)?.uid() != user
            {
                std::os::unix::fs::chown(dir, Some(user), Some(group))?;
                changes.add(dir);
            }
            Ok(())
        };
        work().map_err(|error| {
            anyhow!("Error preparing {}: {}", dir.display(), gocompat::reason(&error))
        })
    }

    pub(super) fn create_config_dir(&self) -> Result<()> {
        let created = DirBuilder::new().recursive(true).mode(0o755).create(&self.config_dir);
        created.map_err(|error| write_error(&self.config_dir, &error))
    }

    /// Returns what a failed test of a store needs.
    pub(super) fn about_stores(&self) -> String {
        format!(
            "The user {USER} must be able to write to a directory, as after 'chown -R {USER}: DIRECTORY'. A bucket needs its credentials in {}, since the service has no other variables",
            self.config_dir.join(service_env::FILE_NAME).display()
        )
    }

    /// Returns a command with the user and the variables of the service, and if it `inherits` also with the caller's.
    fn child(&self, arguments: &[String], inherits: bool) -> Child {
        let mut command =
            std::process::Command::new(std::env::current_exe().unwrap_or_else(|_| USER.into()));
        if !inherits {
            command
                .env_clear()
                .env("PATH", PATH)
                .envs(std::env::var_os("HOME").map(|it| ("HOME", it)));
        }
        let account = self.account.clone();
        let account = account.filter(|it| it.user != rustix::process::geteuid().as_raw());
        if account.is_some() {
            command.current_dir("/").env("HOME", &self.data_dir);
        }
        command.envs(&self.variables);
        command.args(arguments).env_remove("CONSUL_JOIN_TOKEN").env_remove("NOTIFY_SOCKET");
        if self.prints_json {
            command.stdout(io::stderr());
        }
        Child::new(command, account)
    }

    /// Returns an agent that ends after this step of its start.
    pub(super) fn agent(&self, role: &Role, step: Step, flags: &[String]) -> Child {
        // The credentials that read a backup may be only the operator's.
        let inherits = flags.iter().any(|it| it.starts_with("-restore="));
        let mut words = vec![
            "agent".to_owned(),
            format!("-setup-step={}", step.name()),
            format!("-data-dir={}", self.data_dir.display()),
            format!("-hcl={}", role.text(&self.others)),
        ];
        words.extend(self.others.paths().map(|path| format!("-config-file={}", path.display())));
        self.child(&[&words, flags].concat(), inherits)
    }

    /// Returns whether `setup.hcl` has the text of this role.
    pub(super) fn has_file(&self, role: &Role) -> bool {
        let text = role.text(&self.others);
        fs::read(self.config_dir.join(FILE)).is_ok_and(|found| found == text.as_bytes())
    }

    /// Writes the file. One with another text, which an operator may have edited, gets a numbered name.
    pub(super) fn write_file(
        &self,
        role: &Role,
        changes: &mut Changes,
        console: &mut Console<'_>,
    ) -> Result<()> {
        if self.has_file(role) {
            return Ok(());
        }
        let (path, text) = (self.config_dir.join(FILE), role.text(&self.others));
        self.create_config_dir()?;
        handover::keep_numbered(&path, console)
            .and_then(|()| replace(&path, text.as_bytes(), Readers::All))
            .map_err(|error| write_error(&path, &error))?;
        changes.add(&path);
        console.println(format_args!("Wrote {}", path.display()));
        if !role.stores.is_empty() {
            console
                .println(format_args!("It allows this server to use {}", role.stores.join(", ")));
        }
        Ok(())
    }

    /// Says how to start the agent without the service.
    pub(super) fn print_command_line(&self, console: &mut Console<'_>) {
        let is_for_user = self.ids().is_some() && self.ids() == platform::account(USER);
        let has_variables = !self.variables.is_empty();
        console.println(start_advice(&self.config_dir, &self.data_dir, is_for_user, has_variables));
    }
}

/// Returns the commands that do what the service's unit does. With `is_for_user`, the agent must run as the service's user.
fn start_advice(
    config_dir: &Path,
    data_dir: &Path,
    is_for_user: bool,
    has_variables: bool,
) -> String {
    let word = |path: &Path| quote(&path.to_string_lossy()).into_owned();
    let agent =
        format!("consul agent -config-dir={} -data-dir={}", word(config_dir), word(data_dir));
    if !has_variables {
        let user = if is_for_user { format!(" as the user {USER}") } else { String::new() };
        return format!("Start the agent{user} with:\n  {agent}");
    }
    // The service's user may not read the file.
    let (shell, switch) = if is_for_user {
        (" in a shell of root", format!("runuser -u {USER} -- "))
    } else {
        ("", String::new())
    };
    let file = word(&config_dir.join(service_env::FILE_NAME));
    format!(
        "Start the agent{shell} with:\n  set -a; . {file}; set +a\n  {switch}{agent}\n\
         For a shell, a value in that file needs single quotes if it has a blank or a character such as ; or $."
    )
}

/// Reads what `setup.hcl` says, if it exists.
fn read_role(path: &Path) -> Result<Role> {
    let shown = path.display();
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Role::default()),
        Err(error) => return Err(anyhow!("Error reading {shown}: {}", gocompat::reason(&error))),
    };
    ensure!(
        text.starts_with(HEADER.as_bytes()),
        labeled!("{shown} is not from 'consul setup'; give it another name")
    );
    let document = config::decode_as(&text, Format::Hcl)
        .map_err(|why| labeled!("{shown} is invalid; mend or remove it: {why}"))?;
    Ok(Role::of(&document))
}

pub(super) fn write_error(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("Error writing {}: {}", path.display(), gocompat::reason(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_by_hand_gets_the_variables_of_the_service() {
        let agent = "consul agent -config-dir=/c -data-dir=/d";
        let load = "set -a; . /c/consul.env; set +a";
        for (is_for_user, has_variables, expected) in [
            (false, false, format!("with:\n  {agent}")),
            (true, false, format!("as the user consul with:\n  {agent}")),
            (false, true, format!("with:\n  {load}\n  {agent}\n")),
            (true, true, format!("root with:\n  {load}\n  runuser -u consul -- {agent}\n")),
        ] {
            let text = start_advice(Path::new("/c"), Path::new("/d"), is_for_user, has_variables);
            assert!(text.contains(&expected), "{text}");
        }
    }
}
