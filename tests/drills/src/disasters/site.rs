//! The machines of the drill, each in a network namespace, and the S3 server that they share.

use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::http::Response;
use harness::namespace::{Router, command_in};
use harness::{AgentSpec, Ports, Process, TIMEOUT, output, retry};
use tempfile::TempDir;
use xtask::cargo::root;

/// The S3 server listens at the router's address.
const S3: &str = "10.99.0.1:9000";

/// The access key and the secret of the S3 server.
const CREDENTIAL: &str = "drill";

pub(super) struct Site {
    router: Router,
    _s3: Process,
    scratch: TempDir,
}

/// A machine with a terminal, whose variables last from one command to the next, and at most one agent.
pub(super) struct Machine {
    /// Its name, address and network namespace.
    pub(super) spec: AgentSpec,
    /// The working directory. Machines that were set up together share it, in place of `scp`.
    pub(super) home: PathBuf,
    /// The command of its agent, as a unit would keep it.
    unit: String,
    pub(super) agent: Option<Process>,
}

impl Site {
    /// Starts `rclone serve s3`, which serves each directory below its root as a bucket.
    pub(super) fn start(program: &Path) -> Result<Self> {
        let router = Router::start()?;
        std::fs::create_dir_all(root().join("target"))?;
        let scratch = TempDir::with_prefix_in("drill-", root().join("target"))?;
        for folder in ["bin", "s3/bucket", "s3/probe"] {
            std::fs::create_dir_all(scratch.path().join(folder))?;
        }
        std::os::unix::fs::symlink(program.canonicalize()?, scratch.path().join("bin/consul"))?;
        let mut rclone = harness::command("rclone");
        rclone.args(["serve", "s3", "--log-level=ERROR", &format!("--addr={S3}")]);
        rclone.arg(format!("--auth-key={CREDENTIAL},{CREDENTIAL}")).arg(scratch.path().join("s3"));
        let required = "rclone 1.65 or later is required";
        let s3 = Process::try_start(&mut rclone, scratch.path().join("rclone.log"));
        let s3 = s3.context(required)?;
        retry(TIMEOUT, "the S3 server", || TcpStream::connect(S3))
            .with_context(|| format!("{required}: {}", s3.log()))?;
        Ok(Self { router, _s3: s3, scratch })
    }

    /// Moves the logs, the disks and the bucket to where they outlast the drill.
    pub(super) fn keep(&self) -> PathBuf {
        let kept = self.scratch.path().with_extension("failed");
        let moved = std::fs::rename(self.scratch.path(), &kept);
        moved.map_or_else(|_| self.scratch.path().to_owned(), |()| kept)
    }

    /// Returns an empty machine for the cluster after this many disasters. Only `s1` has the address of its predecessor.
    pub(super) fn machine(&self, name: &str, disasters: usize) -> Result<Machine> {
        let number = ["s1", "s2", "s3", "web"].iter().position(|it| *it == name);
        let number = number.with_context(|| format!("the manual has a new machine, {name}"))?;
        let network = if number == 0 { 1 } else { disasters + 1 };
        let address = Ipv4Addr::new(10, 99, network.try_into()?, (number + 1).try_into()?);
        let host = format!("{name}-{network}");
        let namespace = Path::new("/run/netns").join(&host);
        if !namespace.exists() {
            self.router.add_host(&host)?;
            self.router.add_address(&host, address)?;
        }
        let home = self.scratch.path().join(format!("cluster-{disasters}"));
        std::fs::create_dir_all(&home)?;
        let program = self.scratch.path().join("bin/consul");
        let spec = AgentSpec::new(program, name, address, Ports::DEFAULT);
        let spec = AgentSpec { namespace: Some(namespace), ..spec };
        Ok(Machine { spec, home, unit: String::new(), agent: None })
    }

    /// Returns the seconds of one small upload, to another bucket.
    pub(super) fn time_upload(&self) -> Result<f64> {
        let mut curl = harness::command("curl");
        curl.args(["-fsS", "--noproxy", "*", "-XPUT", "-dchanges", "-w%{time_total}"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", &format!("-u{CREDENTIAL}:{CREDENTIAL}")]);
        curl.args([
            "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD",
            &format!("http://{S3}/probe/object"),
        ]);
        let ended = output(curl.current_dir(self.scratch.path()).env("LC_ALL", "C"))?;
        ensure!(ended.code == 0, "an upload with curl: {}", ended.err);
        Ok(ended.out.parse()?)
    }
}

impl Machine {
    pub(super) fn data_dir(&self) -> PathBuf {
        self.home.join(&self.spec.name)
    }

    /// Returns a shell for lines of the manual, in which only the store and the data directory are replaced.
    fn shell(&self, code: &str) -> Result<Command> {
        let name = &self.spec.name;
        let code = code.replace("/mnt/backups", "s3://bucket/prod");
        let code = code.replace("/var/lib/consul", &format!("./{name}"));
        let enter = command_in(self.spec.namespace.as_deref().context("a namespace")?);
        let bin = self.spec.program.parent().context("the folder of the program")?;
        let mut shell = harness::command(&enter[0]);
        shell.args(&enter[1..]).args(["unshare", "--uts", "bash", "-eo", "pipefail", "-c"]);
        shell.arg(format!("hostname {name}\n{code}")).current_dir(&self.home).env_clear();
        shell.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH")?));
        shell.env("AWS_S3_ENDPOINT", format!("http://{S3}")).env("AWS_REGION", "us-east-1");
        shell.env("AWS_ACCESS_KEY_ID", CREDENTIAL).env("AWS_SECRET_ACCESS_KEY", CREDENTIAL);
        shell.env("AWS_EC2_METADATA_DISABLED", "true");
        Ok(shell)
    }

    /// Runs commands in the terminal, and returns their output.
    pub(super) fn run(&self, code: &str) -> Result<String> {
        let saved = format!("./{}.terminal", self.spec.name);
        let script = format!("[ ! -e {saved} ] || . {saved}\n{code}\nexport -p > {saved}");
        let ended = output(&mut self.shell(&script)?)?;
        let name = &self.spec.name;
        ensure!(
            ended.code == 0,
            "on {name}, status {}:\n{code}\n{}{}",
            ended.code,
            ended.out,
            ended.err
        );
        Ok(ended.out)
    }

    /// Starts the agent with this command, now and at each boot.
    pub(super) fn install(&mut self, unit: &str) -> Result<()> {
        unit.clone_into(&mut self.unit);
        self.boot().map(drop)
    }

    pub(super) fn boot(&mut self) -> Result<&mut Process> {
        let log = self.data_dir().with_extension("log");
        let agent = Process::try_start(&mut self.shell(&format!("exec {}", self.unit))?, log)?;
        Ok(self.agent.insert(agent))
    }

    /// Waits until the agent takes a write.
    pub(super) fn wait_until_writable(&self, token: &str) -> Result<()> {
        let what = format!("a write through {}", self.spec.name);
        let written = retry(TIMEOUT, &what, || request(&self.spec, token, "PUT", "/v1/kv/ready"));
        written.map(drop).with_context(|| self.agent.as_ref().map(Process::log).unwrap_or_default())
    }
}

/// Sends a request from an agent's own machine. It succeeds with the status 200.
pub(super) fn request(
    agent: &AgentSpec,
    token: &str,
    method: &str,
    path: &str,
) -> Result<Response> {
    let patience = Duration::from_secs(if method == "GET" { 12 } else { 2 });
    let response = agent.connect(Some(token))?.request(method, path, b"", patience)?;
    ensure!(response.status == 200, "{path}: {} {}", response.status, response.text());
    Ok(response)
}
