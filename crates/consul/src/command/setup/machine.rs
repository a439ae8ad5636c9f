//! The directories, the user and the service of the machine that is set up.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use authority::directory::{Directory, Identity};
use config::{Arguments, Host, Settings};
use doctor::Severity::{Critical, Warning};
use platform::file::{Readers, replace};
use tokio::time::timeout;
use wire::shell::quote;
use wording::labeled;

use super::account::Account;
use super::secrets;
use crate::console::Console;
use crate::flags::{Parsed, flags};
use crate::http::block_on;
use crate::outcome::{OK, Status};
use crate::service_env::{self, CONFIG_DIR};
use crate::startup::step::Step;

flags! {
    /// Flags of all commands of `setup`.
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

const FILE: &str = "setup.hcl";

/// The first line of the file, by which it is known as this command's.
const HEADER: &str =
    "# Written by 'consul setup'. Put your own settings into other files of this directory.\n";

/// The path that systemd gives a service; see systemd.exec(5).
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What the file says about the agent.
pub(super) struct Role {
    pub(super) is_server: bool,
    /// The hosts of the servers.
    pub(super) addresses: Vec<String>,
    /// The stores of the cluster.
    pub(super) stores: Vec<String>,
}

pub(super) struct Machine {
    config_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    node: Option<String>,
    bind: Option<String>,
    pub(super) is_dry_run: bool,
    /// Whether the packages' service runs the agent.
    has_service: bool,
    /// The service's user, if this process may act for it.
    account: Option<Account>,
    /// The service's variables, from `consul.env`.
    variables: BTreeMap<String, String>,
}

/// A command of this program that runs as the service would.
pub(super) struct Child {
    command: tokio::process::Command,
    /// Its user, if that is not this process's.
    account: Option<Account>,
    input: String,
    limit: Option<Duration>,
}

impl Machine {
    /// Fails if the settings are invalid, or the file is another's.
    pub(super) fn new(parsed: &Parsed, role: &Role, console: &Console<'_>) -> Result<Self> {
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
        let caller = || secrets::caller(console).map(|it| Account::new(&it.0.to_string(), it));
        let account = account.or_else(caller);
        let variables = service_env::read(&config_dir).map_err(|error| {
            let path = config_dir.join(service_env::FILE_NAME);
            anyhow!("Error reading {}: {}", path.display(), gocompat::reason(&error))
        })?;
        let this = Self {
            config_dir,
            data_dir,
            node,
            bind,
            is_dry_run: dry_run,
            has_service,
            account,
            variables,
        };
        let path = this.config_dir.join(FILE);
        match fs::read(&path) {
            Ok(text) if !text.starts_with(HEADER.as_bytes()) => {
                bail!(labeled!(
                    "{} is not from 'consul setup'; give it another name",
                    path.display()
                ))
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("Error reading {}: {}", path.display(), gocompat::reason(&error))
            }
            _ => this.settings(role).map(|_| this),
        }
    }

    pub(super) fn identity(&self) -> Result<Option<Identity>> {
        Directory::of(&self.data_dir).load().context("Error reading the agent's identity")
    }

    /// Returns whether an agent uses the data directory.
    pub(super) fn is_running(&self) -> bool {
        fs::File::open(&self.data_dir)
            .is_ok_and(|it| matches!(it.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Returns the text of the file.
    fn text(&self, Role { is_server, addresses, stores }: &Role) -> String {
        // JSON is HCL too, apart from the templates in its texts.
        let value = |it: serde_json::Value| {
            it.to_string().replace("\",\"", "\", \"").replace("${", "\\u0024{")
        };
        let mut text = format!("{HEADER}\nserver = {is_server}\n");
        for (key, given) in [("node_name", &self.node), ("bind_addr", &self.bind)] {
            text.extend(given.as_deref().map(|it| format!("{key} = {}\n", value(it.into()))));
        }
        if !addresses.is_empty() {
            text += &format!(
                "\n# Where the servers find each other.\nretry_join = {}\n",
                value(addresses[..].into())
            );
        }
        if !stores.is_empty() {
            text += &format!(
                "\n# The stores that this server may use.\nbackup {{\n  allow = {}\n}}\n",
                value(stores[..].into())
            );
        }
        if *is_server {
            text += "\n# Other machines reach the API over HTTPS. Plain HTTP and DNS stay local.\naddresses {\n  https = \"0.0.0.0\"\n}\n";
        }
        text
    }

    /// Returns the configuration files, apart from this command's.
    fn other_files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.config_dir).into_iter().flatten().flatten();
        let is_read = |it: &PathBuf| {
            it.extension().is_some_and(|it| it == "hcl" || it == "json") && it.is_file()
        };
        let mut files = Vec::from_iter(entries.map(|it| it.path()).filter(is_read));
        files.retain(|it| !it.ends_with(FILE));
        files.sort();
        files
    }

    /// Returns the settings that the agent will have.
    pub(super) fn settings(&self, role: &Role) -> Result<Settings> {
        let mut arguments = Arguments {
            sources: self.other_files(),
            hcl: vec![self.text(role)],
            ..Arguments::default()
        };
        arguments
            .flags
            .set_text("data_dir", &self.data_dir.to_string_lossy())
            .map_err(|error| labeled!("{error}"))?;
        config::load(arguments, &Host::detect()).map_err(|error| labeled!("{error}"))
    }

    /// Runs the doctor on a machine without a cluster, and fails at a critical finding.
    pub(super) fn check(&self, role: &Role, console: &mut Console<'_>) -> Result<()> {
        let mut settings = self.settings(role)?;
        let wanted = &settings.identity;
        ensure!(
            !wanted.enrolls() && !wanted.auto_encrypt,
            labeled!(
                "a file in {} has init, a join token or auto_encrypt; remove that setting",
                self.config_dir.display()
            )
        );
        ensure!(
            !self.is_running(),
            labeled!(
                "an agent is using {}; stop it with 'systemctl stop consul', and repeat this command",
                self.data_dir.display()
            )
        );
        ensure!(
            !data_dir::has_log(&self.data_dir),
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
    pub(super) fn show(&self, role: &Role, console: &mut Console<'_>) -> Status {
        let path = self.config_dir.join(FILE);
        console.println(format_args!(
            "The checks of this machine have passed. {} would be:\n\n{}",
            path.display(),
            self.text(role)
        ));
        OK
    }

    /// Returns the ids of the service's user and of its group.
    fn ids(&self) -> Option<(u32, u32)> {
        self.account.as_ref().map(|it| (it.user, it.group))
    }

    /// Gives the service's user a directory that is missing or empty.
    fn hand_over(&self, dir: &Path) -> Result<()> {
        let work = || {
            if let Some(parent) = dir.parent() {
                DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
            }
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let is_empty = fs::read_dir(dir)?.flatten().all(|it| it.file_name() == "lost+found");
            match self.ids() {
                Some((user, group)) if is_empty && fs::metadata(dir)?.uid() != user => {
                    std::os::unix::fs::chown(dir, Some(user), Some(group))
                }
                _ => Ok(()),
            }
        };
        work().map_err(|error| {
            anyhow!("Error preparing {}: {}", dir.display(), gocompat::reason(&error))
        })
    }

    pub(super) fn create_data_dir(&self) -> Result<()> {
        self.hand_over(&self.data_dir)
    }

    /// Fails if a directory among the stores is in the wrong place, or can't be created.
    pub(super) fn check_places(&self, stores: &[String]) -> Result<()> {
        for store in stores.iter().map(Path::new).filter(|store| store.is_absolute()) {
            let shown = store.display();
            ensure!(
                !store.starts_with(&self.data_dir),
                labeled!("{shown} is inside the data directory, and would be lost with it")
            );
            ensure!(
                store.exists() || store.parent().is_some_and(Path::is_dir),
                labeled!("the directory above {shown} is missing; is it mounted?")
            );
        }
        Ok(())
    }

    pub(super) fn prepare_stores(
        &self,
        stores: &[String],
        console: &mut Console<'_>,
    ) -> Result<()> {
        self.check_places(stores)?;
        for store in stores.iter().map(Path::new).filter(|store| store.is_absolute()) {
            if !store.exists() {
                console.eprintln(format_args!(
                    "Warning: creating {}; all servers must share it, and it must outlive them",
                    store.display()
                ));
            }
            // A share may refuse root. The test of a write tells whether that matters.
            let _ = self.hand_over(store);
        }
        Ok(())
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
        Child { command: command.into(), account, input: String::new(), limit: None }
    }

    /// Returns an agent that ends after this step of its start.
    pub(super) fn agent(&self, role: &Role, step: Step, flags: &[String]) -> Child {
        // The credentials that read a backup may be only the operator's.
        let inherits = flags.iter().any(|it| it.starts_with("-restore="));
        let mut words = vec![
            "agent".to_owned(),
            format!("-setup-step={}", step.name()),
            format!("-data-dir={}", self.data_dir.display()),
            format!("-hcl={}", self.text(role)),
        ];
        words.extend(self.other_files().iter().map(|it| format!("-config-file={}", it.display())));
        self.child(&[&words, flags].concat(), inherits)
    }

    /// Writes the file. One with another text, which an operator may have edited, gets a numbered name.
    pub(super) fn write_file(&self, role: &Role, console: &mut Console<'_>) -> Result<()> {
        let (path, text) = (self.config_dir.join(FILE), self.text(role));
        if fs::read(&path).is_ok_and(|it| it == text.as_bytes()) {
            return Ok(());
        }
        let mut work = || {
            DirBuilder::new().recursive(true).mode(0o755).create(&self.config_dir)?;
            secrets::keep_numbered(&path, console)?;
            replace(&path, text.as_bytes(), Readers::Owner)?;
            fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644))
        };
        work().map_err(|error| {
            anyhow!("Error writing {}: {}", path.display(), gocompat::reason(&error))
        })?;
        console.println(format_args!("Wrote {}", path.display()));
        if !role.stores.is_empty() {
            console
                .println(format_args!("It allows this server to use {}", role.stores.join(", ")));
        }
        Ok(())
    }

    /// Starts the service, or says how to start the agent. Returns whether it runs.
    pub(super) fn start(&self, console: &mut Console<'_>) -> Result<bool> {
        if !self.has_service {
            let [config, data] = [&self.config_dir, &self.data_dir]
                .map(|it| quote(&it.to_string_lossy()).into_owned());
            let user = if self.ids().is_some() && self.ids() == platform::account(USER) {
                format!(" as the user {USER}")
            } else {
                String::new()
            };
            console.println(format_args!(
                "Start the agent{user} with:\n  consul agent -config-dir={config} -data-dir={data}"
            ));
            return Ok(false);
        }
        let started = std::process::Command::new("systemctl")
            .args(["enable", "--quiet", "--now", "consul"])
            .stdin(Stdio::null())
            .status();
        let is_started = started.context("Error running systemctl")?.success();
        ensure!(
            is_started,
            labeled!(
                "the service doesn't start. See 'journalctl -u consul', and then repeat this command. \
                 If you have installed the program without a package, add -no-start"
            )
        );
        Ok(true)
    }
}

impl Child {
    pub(super) fn with_input(self, input: String) -> Self {
        Self { input, ..self }
    }

    /// Passes a join token, which a command line would show to every user.
    pub(super) fn with_token(mut self, token: &str, limit: Duration) -> Self {
        self.command.env("CONSUL_JOIN_TOKEN", token);
        Self { limit: Some(limit), ..self }
    }

    fn spawn(mut self) -> Result<tokio::process::Child> {
        let command = self.command.kill_on_drop(true);
        let spawned = match &self.account {
            Some(account) => account.spawn(command),
            None => command.spawn(),
        };
        spawned.context("Error starting this program again")
    }

    /// Runs it, and returns what it has said if it fails. Its step must be a [quoted](Step::is_quoted) one.
    pub(super) fn failure(mut self) -> Result<Option<String>> {
        self.command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = block_on(async { Ok(self.spawn()?.wait_with_output().await?) })?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok((!output.status.success()).then(|| said.trim().to_owned()))
    }

    /// Runs it. It prints its own messages.
    pub(super) fn run(mut self) -> Result<()> {
        let (reader, mut writer) = std::io::pipe()?;
        let (input, limit) = (std::mem::take(&mut self.input), self.limit);
        self.command.stdin(reader);
        block_on(async {
            let mut child = self.spawn()?;
            // A child that has failed doesn't read.
            let _ = writer.write_all(input.as_bytes());
            drop(writer);
            let ended = timeout(limit.unwrap_or(Duration::MAX), child.wait()).await;
            let status = ended.map_err(|_| {
                labeled!("no server has admitted this machine; mend that, and repeat this command")
            })??;
            ensure!(status.success(), "Mend that, and repeat this command");
            Ok(())
        })
    }
}
