//! Executes the commands of a guide in `docs/`, in order, in one directory.
//!
//! A block `sh run` must succeed, `sh run=2` must exit with that status, `sh run=until` is repeated until it succeeds,
//! and `sh run=starts` keeps running in the background. A comment `<!-- run: … -->` prepares the next step.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use manual::Item;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::ports::free_ports;
use crate::process::TIMEOUT;

/// How to run a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunMode {
    Status(i32),
    Until,
    Background,
}

/// A step of the guide.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Run(RunMode, String),
    /// Kill all servers and delete their data.
    LoseServers,
    /// Copy a file of the repository to this name.
    CopyFile(String, String),
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Parses the steps of a page.
fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for item in manual::items(page) {
        if let Item::Line(line) = item
            && let Some(remark) = line.strip_prefix("<!-- run: ")
        {
            let remark = remark.strip_suffix(" -->").expect("the end of a remark");
            steps.push(match remark.strip_prefix("put ").and_then(|it| it.split_once(" as ")) {
                Some((file, name)) => Step::CopyFile(file.to_owned(), name.to_owned()),
                None if remark == "the servers are lost" => Step::LoseServers,
                None => panic!("unknown remark {remark:?}"),
            });
        }
        let Item::Block { info, code } = item else { continue };
        let Some(info) = info.strip_prefix("sh run") else {
            continue;
        };
        let way = match info {
            "" => RunMode::Status(0),
            "=until" => RunMode::Until,
            "=starts" => RunMode::Background,
            status => RunMode::Status(status[1..].parse().expect("a status")),
        };
        let script: Vec<&str> =
            code.lines().map(|line| line.strip_prefix("$ ").unwrap_or(line)).collect();
        steps.push(Step::Run(way, script.join("\n")));
    }
    steps
}

/// The directory in which the guide is executed. Dropping it kills the background processes.
struct Sandbox {
    folder: tempfile::TempDir,
    address: String,
    ports: [u16; 5],
    started: Vec<Child>,
}

impl Sandbox {
    /// Creates a directory with a wrapper of `consul` whose agents listen on free ports.
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let all @ [http, server, serf_lan, serf_wan, dns] = free_ports();
        let ports = serde_json::json!({
            "bind_addr": "127.0.0.1",
            "ports": {"http": http, "server": server, "serf_lan": serf_lan, "serf_wan": serf_wan, "dns": dns},
        });
        fs::create_dir(folder.path().join(".bin")).unwrap();
        let settings = folder.path().join(".bin/ports.json");
        fs::write(&settings, ports.to_string()).unwrap();
        let program = folder.path().join(".bin/consul");
        let script = format!(
            "#!/bin/sh\nreal='{}'\ncase \"$1\" in\nagent) exec \"$real\" \"$@\" -config-file='{}' ;;\n*) exec \"$real\" \"$@\" ;;\nesac\n",
            env!("CARGO_BIN_EXE_consul"),
            settings.display()
        );
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        Self { folder, address: format!("127.0.0.1:{http}"), ports: all, started: Vec::new() }
    }

    fn shell(&self, script: &str) -> Command {
        let mut path = self.folder.path().join(".bin").into_os_string();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut shell = harness::command("sh");
        shell
            .args(["-eu", "-c", script])
            .current_dir(self.folder.path())
            .env("PATH", path)
            .env("CONSUL_HTTP_ADDR", &self.address)
            .stdin(Stdio::null());
        shell
    }

    fn run(&mut self, way: RunMode, script: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if way == RunMode::Background {
                let log =
                    File::create(self.folder.path().join(format!(".log-{}", self.started.len())))
                        .unwrap();
                // In a process group of its own, so that the shell can be killed with its children.
                let child = self
                    .shell(script)
                    .process_group(0)
                    .stderr(log.try_clone().unwrap())
                    .stdout(log)
                    .spawn();
                self.started.push(child.unwrap());
                return;
            }
            let output = self.shell(script).output().unwrap();
            let expected = if let RunMode::Status(status) = way { status } else { 0 };
            if output.status.code() == Some(expected) {
                return;
            }
            let is_over = way != RunMode::Until || Instant::now() > deadline;
            assert!(
                !is_over,
                "{script}\nended with {}\n{}{}\n{}",
                output.status,
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr),
                self.logs()
            );
            // There is no event for another process becoming ready, so poll.
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }
    }

    fn logs(&self) -> String {
        let log = |number| fs::read_to_string(self.folder.path().join(format!(".log-{number}")));
        (0..self.started.len()).map(|number| log(number).unwrap_or_default()).collect()
    }

    fn end_all(&mut self) {
        for mut child in std::mem::take(&mut self.started) {
            // This fails if the process has exited already.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            let _ = child.wait();
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.end_all();
    }
}

#[test]
fn the_commands_of_the_migration_guide_work() {
    run_guide("docs/coming-from-consul/migrate.md", 8);
}

fn is_free(port: &u16) -> bool {
    let address = ("127.0.0.1", *port);
    std::net::TcpListener::bind(address).is_ok() && std::net::UdpSocket::bind(address).is_ok()
}

fn run_guide(path: &str, steps_min: usize) {
    let page = fs::read_to_string(root().join(path)).unwrap();
    let mut left = VecDeque::from(steps(&page));
    assert!(left.len() > steps_min, "the page has too few steps: {left:?}");
    let mut dir = Sandbox::new();
    while let Some(step) = left.pop_front() {
        match step {
            Step::Run(way, script) => dir.run(way, &script),
            Step::LoseServers => {
                dir.end_all();
                // Only the shell was waited for, and the agent may end later.
                harness::wait_for("the agent's ports are free", || dir.ports.iter().all(is_free));
                fs::remove_dir_all(dir.folder.path().join("data")).unwrap();
            }
            Step::CopyFile(file, name) => {
                let target = dir.folder.path().join(name);
                fs::create_dir_all(target.parent().unwrap()).unwrap();
                fs::copy(root().join(file), target).unwrap();
            }
        }
    }
}

#[test]
fn parses_the_steps_of_a_page() {
    let page = "a\n```sh run=2\n$ x \\\n  y\n$ z\n```\n```sh\nnot this\n```\n<!-- run: put a as b -->\n<!-- run: the servers are lost -->\n```sh run=until\n$ u\n```\n";
    let expected = [
        Step::Run(RunMode::Status(2), "x \\\n  y\nz".to_owned()),
        Step::CopyFile("a".to_owned(), "b".to_owned()),
        Step::LoseServers,
        Step::Run(RunMode::Until, "u".to_owned()),
    ];
    assert_eq!(steps(page), expected);
}

#[test]
fn service_units_have_valid_command_lines() {
    let dir = Sandbox::new();
    for file in [
        "systemd/consul-snapshot.service",
        "systemd/consul-snapshot-once.service",
        "cron/consul-snapshot",
        "systemd/consul.service",
    ] {
        let text = fs::read_to_string(root().join("packaging").join(file)).unwrap();
        let at =
            text.find("/usr/local/bin/consul ").unwrap_or_else(|| panic!("{file} calls no consul"));
        let call = &text[at + "/usr/local/bin/".len()..];
        let end = call.find(['\n', '>']).unwrap_or(call.len());
        let call = call[..end].trim_end_matches(" 2");
        // The only error is the missing directory.
        let asked = call
            .replace("/etc/consul-snapshot.d", "missing")
            .replace("/etc/consul.d", "missing")
            .replace("/var/lib/consul", "data");
        let output = dir.shell(&asked).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr);
        assert!(text.contains("missing") && !text.contains("flag provided"), "{file}: {text}");
    }
}
