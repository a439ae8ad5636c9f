//! Finds the programs of the drill, and makes their command lines.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{AgentSpec, command, namespace, output};
use xtask::cargo::{root, run, target_dir};

const INSTALL: &str = "apt install patroni python3-consul postgresql haproxy";

/// Debian keeps these out of a normal user's `PATH`.
const HAPROXY: &str = "/usr/sbin/haproxy";
const POSTGRESQL: &str = "/usr/lib/postgresql";

/// The arguments of unshare(1) for a program whose descendants all end with it.
///
/// PostgreSQL refuses to run as root, which the drill is in its namespaces. Hence the user `nobody`.
const CONTAINER: [&str; 6] =
    ["--map-user=65534", "--map-group=65534", "--ipc", "--pid", "--kill-child", "--mount-proc"];

#[derive(Clone)]
pub(super) struct Programs {
    pub(super) consul: PathBuf,
    /// The directory with the programs of PostgreSQL.
    postgresql: PathBuf,
    /// The directory into which Maven builds.
    shop: PathBuf,
}

impl Programs {
    /// Fails with what to install, if a program is missing.
    pub(super) fn find(consul: PathBuf) -> Result<Self> {
        ensure!(consul.is_file(), "{} is not a file", consul.display());
        for (program, arguments, remedy) in [
            ("patroni", &["--version"][..], INSTALL),
            ("/usr/bin/python3", &["-c", "import consul"], INSTALL),
            (HAPROXY, &["-v"], INSTALL),
            ("java", &["-version"], "install Java 25"),
            ("mvn", &["--version"], "install Maven 3.10"),
        ] {
            let works = output(command(program).args(arguments)).is_ok_and(|ended| ended.code == 0);
            ensure!(works, "`{program} {}` fails; {remedy}", arguments.join(" "));
        }
        let releases = std::fs::read_dir(POSTGRESQL).into_iter().flatten().flatten();
        let directories = releases.map(|release| release.path().join("bin"));
        let postgresql = directories.filter(|directory| directory.join("initdb").is_file()).max();
        let postgresql = postgresql.with_context(|| format!("PostgreSQL is missing; {INSTALL}"))?;
        Ok(Self { consul, postgresql, shop: target_dir().join("shop") })
    }

    pub(super) fn build_shop(&self) -> Result<()> {
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "package"]).current_dir(source("shop"));
        run(maven.arg(format!("-Doutput={}", self.shop.display())))
    }

    pub(super) fn patroni(&self, machine: &AgentSpec, token: &str, folder: &Path) -> Command {
        let AgentSpec { name, address, .. } = machine;
        let mut patroni = on(machine, "unshare");
        patroni.args(CONTAINER).arg("patroni").arg(source("patroni.yml"));
        patroni.env("PATRONI_NAME", name).env("PATRONI_CONSUL_TOKEN", token);
        patroni.env("PATRONI_RESTAPI_CONNECT_ADDRESS", format!("{address}:8008"));
        patroni.env("PATRONI_POSTGRESQL_CONNECT_ADDRESS", format!("{address}:5432"));
        patroni.env("PATRONI_POSTGRESQL_BIN_DIR", &self.postgresql);
        patroni.env("PATRONI_POSTGRESQL_DATA_DIR", folder.join(format!("{name}.postgresql")));
        patroni.env("PATRONI_POSTGRESQL_PGPASS", folder.join(format!("{name}.pgpass")));
        patroni
    }

    pub(super) fn shop(&self, machine: &AgentSpec, token: &str, folder: &Path) -> Command {
        let mut java = on(machine, "java");
        java.args(["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]);
        java.arg(format!("-Djava.io.tmpdir={}", folder.display()));
        // The machines have no resolver, for which Spring would wait a second at each refresh.
        java.arg("-Djdk.net.hosts.file=/etc/hosts");
        java.arg("-jar").arg(self.shop.join("shop.jar"));
        java.env("TOKEN", token).env("ADDRESS", machine.address.to_string());
        java
    }

    pub(super) fn haproxy(machine: &AgentSpec) -> Command {
        let mut haproxy = on(machine, HAPROXY);
        haproxy.args(["-db", "-f"]).arg(source("haproxy.cfg"));
        haproxy.env("AGENT", machine.dns().to_string());
        haproxy
    }

    pub(super) fn job(&self, machine: &AgentSpec, token: &str, folder: &Path) -> Command {
        let mut lock = on(machine, &self.consul);
        lock.args(["lock", "-verbose", "-shell=false", "locks/report", "sh"]).arg(source("job.sh"));
        lock.env("CONSUL_HTTP_ADDR", machine.http().to_string()).env("CONSUL_HTTP_TOKEN", token);
        lock.env("MACHINE", machine.address.to_string()).current_dir(folder);
        lock
    }

    /// Runs a statement on a new connection, and returns its rows.
    pub(super) fn sql(&self, host: Ipv4Addr, statement: &str) -> Result<String> {
        let mut psql = command(self.postgresql.join("psql"));
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--tuples-only",
            "--no-align",
            "--command",
            statement,
        ]);
        psql.arg(format!("host={host} port=5432 user=postgres sslmode=disable connect_timeout=5"));
        let ended = output(&mut psql)?;
        ensure!(ended.code == 0, "{}", ended.err.lines().next().unwrap_or_default());
        Ok(ended.out.trim().to_owned())
    }
}

/// Returns the path of a file in `applications/`.
fn source(name: &str) -> PathBuf {
    root().join("tests/drills/applications").join(name)
}

/// Returns a command that runs in a machine's network.
fn on(machine: &AgentSpec, program: impl AsRef<Path>) -> Command {
    let network = machine.namespace.as_deref().expect("each machine of a testbed has a namespace");
    let words = namespace::command_in(network);
    let mut entering = command(&words[0]);
    entering.args(&words[1..]).arg(program.as_ref());
    entering
}
