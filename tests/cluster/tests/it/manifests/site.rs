//! Containers of the image, each with its own network, processes and root directory.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::namespace::Router;
use harness::{Process, TIMEOUT, output, retry};

/// The router's address, which all containers reach.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);

/// The least time between two starts of a container.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Fills `$root` like the image, which has no programs but these.
const IMAGE: &str = r#"
    mount -t tmpfs none "$root"; cd "$root"
    mkdir -p usr dev proc etc tmp image consul/data consul/config
    for it in bin lib lib64; do [ ! -e /$it ] || { mkdir $it; mount --rbind /$it $it; }; done
    for it in usr dev; do mount --rbind /$it $it; done
    mount -t proc none proc
    mount --bind "$root/../etc" etc
    mkdir -p etc/ssl; mount --bind /etc/ssl etc/ssl
    ln -s /usr/bin/dash image/dash; : > image/consul; mount --bind "$program" image/consul
"#;

/// What a manifest says about a container.
#[derive(Debug, Clone, Default)]
pub(super) struct Spec {
    /// The arguments of the image's entry point.
    pub(super) args: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    /// The name of each volume, its path in the container, and whether it is read-only.
    pub(super) mounts: Vec<(String, String, bool)>,
    pub(super) is_read_only: bool,
    /// Whether it is started again after a success too.
    pub(super) always_restarts: bool,
}

struct Container {
    spec: Spec,
    address: Ipv4Addr,
    process: Process,
    started: Instant,
}

pub(super) struct Site {
    containers: BTreeMap<String, Container>,
    dir: tempfile::TempDir,
    router: Router,
    addresses: u8,
    /// The directory of each volume.
    volumes: BTreeMap<String, PathBuf>,
    /// The token of the commands that [`Self::until`] runs.
    pub(super) token: String,
}

impl Site {
    /// Calls `test` in namespaces of its own, unless this machine can't make containers.
    pub(super) fn run(test: fn(Self)) {
        if !["curl", "dash", "chroot", "nsenter"].iter().all(|it| cluster::tool(it).is_some()) {
            return;
        }
        cluster::in_namespaces(&Router::probe(), || {
            let dir = tempfile::tempdir().unwrap();
            ["root", "etc"].iter().for_each(|it| fs::create_dir(dir.path().join(it)).unwrap());
            fs::write(dir.path().join("etc/host.conf"), "multi on\n").unwrap();
            fs::write(dir.path().join("etc/nsswitch.conf"), "hosts: files\n").unwrap();
            let (containers, volumes, token) = Default::default();
            let router = Router::start().unwrap();
            test(Self { containers, dir, router, addresses: 0, volumes, token });
        });
    }

    /// Returns the address of a new network namespace.
    pub(super) fn new_address(&mut self) -> Ipv4Addr {
        self.addresses += 1;
        let address = Ipv4Addr::new(10, 99, 1, self.addresses);
        self.router.add_host(&address.to_string()).unwrap();
        self.router.add_address(&address.to_string(), address).unwrap();
        address
    }

    /// Replaces what names resolve to.
    pub(super) fn set_names(&self, names: impl IntoIterator<Item = (Ipv4Addr, String)>) {
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        names.into_iter().for_each(|(ip, name)| writeln!(hosts, "{ip} {name}").unwrap());
        let new = self.dir.path().join("etc/new");
        fs::write(&new, hosts).unwrap();
        fs::rename(&new, new.with_file_name("hosts")).unwrap();
    }

    /// Returns the directory of a volume, which is empty at first.
    pub(super) fn volume(&mut self, name: &str) -> &Path {
        let new = || tempfile::tempdir_in(&self.dir).unwrap().keep();
        self.volumes.entry(name.to_owned()).or_insert_with(new)
    }

    pub(super) fn lose_volume(&mut self, name: &str) {
        self.volumes.remove(name).unwrap();
    }

    pub(super) fn start(&mut self, name: &str, spec: Spec, address: Ipv4Addr) {
        let mut script = IMAGE.to_owned();
        for (volume, path, is_read_only) in &spec.mounts {
            let (from, mode) = (self.volume(volume), if *is_read_only { "ro" } else { "rw" });
            writeln!(
                script,
                "mkdir -p .{path}; mount --bind -o {mode} '{}' .{path}",
                from.display()
            )
            .unwrap();
        }
        if spec.is_read_only {
            script += "mount -o remount,bind,ro \"$root\"\n";
        }
        script +=
            r#"exec chroot . /usr/bin/env -u root -u program PATH=/image consul _entrypoint "$@""#;
        let mut command = harness::command("nsenter");
        command.arg(format!("--net=/run/netns/{address}"));
        command.args(["unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", &script, "-"]);
        command.args(&spec.args).env_clear().envs(spec.env.clone());
        command.env("PATH", "/usr/bin:/usr/sbin").env("program", cluster::program());
        command.env("root", self.dir.path().join("root"));
        let process = Process::start(&mut command, self.dir.path().join(format!("{name}.log")));
        let container = Container { spec, address, process, started: Instant::now() };
        self.containers.insert(name.to_owned(), container);
    }

    /// Returns a shell in a container.
    fn shell(&self, name: &str, script: &str) -> Command {
        let id = self.containers[name].process.id();
        let mut command = harness::command("nsenter");
        command.args([format!("--net=/proc/{id}/ns/net"), format!("--mount=/proc/{id}/ns/mnt")]);
        command.arg(format!("--pid=/proc/{id}/ns/pid_for_children")).arg("chroot");
        command.arg(self.dir.path().join("root"));
        command.args(["/usr/bin/env", "PATH=/image", "dash", "-ec", script]).env_clear();
        command.env("PATH", "/usr/bin:/usr/sbin").env("CONSUL_HTTP_TOKEN", &self.token);
        command
    }

    /// Ends a container as its runtime does, with SIGTERM.
    pub(super) fn stop(&mut self, name: &str) {
        // The end of the container may end this shell too.
        output(&mut self.shell(name, "kill 1")).unwrap();
        let status = self.containers.remove(name).unwrap().process.wait(TIMEOUT).unwrap();
        assert!(status.code().is_some(), "{name}: {status}");
    }

    /// Ends a container as the loss of its machine does.
    pub(super) fn kill(&mut self, name: &str) {
        self.containers.remove(name).unwrap();
    }

    /// Repeats a command until it succeeds, and returns its output. Meanwhile it restarts the containers that end.
    pub(super) fn until_succeeds(
        &mut self,
        what: &str,
        command: impl Fn(&Self) -> Command,
    ) -> String {
        let outcome = retry(2 * TIMEOUT, what, || {
            self.restart_ended();
            let ended = output(&mut command(self)).unwrap();
            if ended.code == 0 {
                return Ok(ended.out.trim().to_owned());
            }
            // Each attempt starts processes, which compete with the agents.
            std::thread::park_timeout(Duration::from_millis(200));
            Err(ended.out + &ended.err)
        });
        outcome.unwrap_or_else(|error| {
            for name in self.containers.keys() {
                let log = fs::read_to_string(self.dir.path().join(format!("{name}.log")));
                println!("--- {name}\n{}", log.unwrap());
            }
            panic!("{error:#}")
        })
    }

    /// Like [`Self::until_succeeds`], for a script in a container.
    pub(super) fn until(&mut self, name: &str, script: &str) -> String {
        self.until_succeeds(script, |site| site.shell(name, script))
    }

    fn restart_ended(&mut self) {
        let ended = self.containers.extract_if(.., |_, it| {
            let restarts =
                |status: std::process::ExitStatus| it.spec.always_restarts || !status.success();
            it.started.elapsed() > RESTART_DELAY && it.process.status().is_some_and(restarts)
        });
        for (name, container) in Vec::from_iter(ended) {
            self.start(&name, container.spec, container.address);
        }
    }
}
