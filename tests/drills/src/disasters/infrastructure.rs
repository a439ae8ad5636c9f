//! The machines of the drill, each in a network namespace, and the S3 server that they share.

use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::http::Response;
use harness::namespace::Router;
use harness::{Agent, AgentSpec, Ports, Process, TIMEOUT, output, retry};
use tempfile::TempDir;
use xtask::cargo::root;

/// The S3 server listens at the router's address.
pub(super) const S3: &str = "10.99.0.1:9000";

/// The store of the manual.
pub(super) const STORE: &str = "s3://bucket/prod";

/// The name that resolves to all servers of the first datacenter.
const SERVERS: &str = "consul.example.internal";

/// The access keys of the S3 servers, each of which is also its secret.
pub(super) const KEYS: [&str; 2] = ["drill", "renewed"];

pub(super) struct Infrastructure {
    router: Router,
    _s3: Process,
    scratch: TempDir,
}

impl Infrastructure {
    /// Starts `rclone serve s3`, which serves each directory below its root as a bucket.
    pub(super) fn start(program: &Path, address: &str) -> Result<Self> {
        let router = Router::start()?;
        std::fs::create_dir_all(root().join("target"))?;
        let scratch = TempDir::with_prefix_in("drill-", root().join("target"))?;
        for folder in ["bin", "s3/bucket", "s3/probe"] {
            std::fs::create_dir_all(scratch.path().join(folder))?;
        }
        std::os::unix::fs::symlink(program.canonicalize()?, scratch.path().join("bin/consul"))?;
        std::fs::write(scratch.path().join("hosts"), "127.0.0.1 localhost\n")?;
        let mut rclone = harness::command("rclone");
        rclone.args(["serve", "s3", "--log-level=ERROR", &format!("--addr={address}")]);
        rclone.args(KEYS.map(|it| format!("--auth-key={it},{it}"))).arg(scratch.path().join("s3"));
        let required = "rclone 1.65 or later is required";
        let s3 = Process::try_start(&mut rclone, scratch.path().join("rclone.log"));
        let s3 = s3.context(required)?;
        retry(TIMEOUT, "the S3 server", || TcpStream::connect(address))
            .with_context(|| format!("{required}: {}", s3.log()))?;
        let infrastructure = Self { router, _s3: s3, scratch };
        infrastructure.write_credentials([KEYS[0]; 2]).map(|()| infrastructure)
    }

    pub(super) fn path(&self) -> &Path {
        self.scratch.path()
    }

    /// Writes the credentials file that all machines share, with the keys of the profiles `default` and `south`.
    pub(super) fn write_credentials(&self, keys: [&str; 2]) -> Result<()> {
        let profile = |(name, key)| {
            format!("[{name}]\naws_access_key_id={key}\naws_secret_access_key={key}\n")
        };
        let text = String::from_iter(["default", "south"].into_iter().zip(keys).map(profile));
        std::fs::write(self.path().join("next"), text)?;
        Ok(std::fs::rename(self.path().join("next"), self.path().join("credentials"))?)
    }

    /// Moves the logs, the disks and the bucket to where they outlast the drill.
    pub(super) fn keep(&self) -> PathBuf {
        let kept = self.scratch.path().with_extension("failed");
        let moved = std::fs::rename(self.scratch.path(), &kept);
        moved.map_or_else(|_| self.scratch.path().to_owned(), |()| kept)
    }

    /// Returns an empty machine for the cluster after this many disasters. Only `s1` has the address of its predecessor.
    pub(super) fn machine(&self, name: &str, disasters: usize) -> Result<Agent> {
        let number = ["s1", "s2", "s3", "web1", "dc2-s1"].iter().position(|it| *it == name);
        let number = number.with_context(|| format!("the manual has a new machine, {name}"))?;
        let network = if number == 0 { 1 } else { disasters + 1 };
        let address = Ipv4Addr::new(10, 99, network.try_into()?, (number + 1).try_into()?);
        let host = format!("{name}-{network}");
        let namespace = Path::new("/run/netns").join(&host);
        if !namespace.exists() {
            self.router.add_host(&host)?;
            self.router.add_address(&host, address)?;
        }
        self.point_name(name, address)?;
        let home = self.scratch.path().join(format!("cluster-{disasters}/{name}"));
        std::fs::create_dir_all(home.join("config"))?;
        let variables = super::terminal::variables(&home);
        let lines = variables.map(|(name, value)| format!("{name}='{value}'\n"));
        std::fs::write(home.join("config/consul.env"), lines.concat())?;
        let shared = self.path().join("servers.hcl");
        if name != "web1" && shared.exists() {
            std::fs::copy(shared, home.join("config/stores.hcl"))?;
        }
        let program = self.scratch.path().join("bin/consul");
        let spec = AgentSpec::new(program, name, address, Ports::DEFAULT);
        let spec = AgentSpec { namespace: Some(namespace), is_server: name != "web1", ..spec };
        Ok(Agent::in_dir(&home, spec))
    }

    /// Lets a name resolve to this address on all machines. The file is changed in place, since they have mounted it.
    pub(super) fn point_name(&self, name: &str, address: impl std::fmt::Display) -> Result<()> {
        let (path, ending) = (self.scratch.path().join("hosts"), format!(" {name}\n"));
        let hosts = std::fs::read_to_string(&path)?;
        let others =
            String::from_iter(hosts.split_inclusive('\n').filter(|it| !it.ends_with(&ending)));
        let mut own = format!("{address}{ending}");
        if matches!(name, "s1" | "s2" | "s3") {
            own += &format!("{address} {SERVERS} #{ending}");
        }
        Ok(std::fs::write(path, others + &own)?)
    }
}

/// Sends a small upload to an S3 server, and returns its seconds.
pub(super) fn put(url: &str, content: &str) -> Result<f64> {
    let mut curl = harness::command("curl");
    curl.args(["-fsS", "--noproxy", "*", "-XPUT", "-d", content, "-o/dev/null", "-w%{time_total}"]);
    curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", &format!("-u{0}:{0}", KEYS[0])]);
    let ended =
        output(curl.args(["-Hx-amz-content-sha256: UNSIGNED-PAYLOAD", url]).env("LC_ALL", "C"))?;
    ensure!(ended.code == 0, "an upload with curl: {}", ended.err);
    Ok(ended.out.parse()?)
}

/// Waits until an agent takes a write.
pub(super) fn wait_until_writable(machine: &Agent, token: &str) -> Result<()> {
    let what = format!("a write through {}", machine.spec.name);
    let written = retry(TIMEOUT, &what, || request(&machine.spec, token, "PUT", "/v1/kv/ready"));
    written.map(drop).with_context(|| machine.log())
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
