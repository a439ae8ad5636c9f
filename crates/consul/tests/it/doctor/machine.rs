//! Faults of the machine, caused with a mount namespace, strace and libfaketime.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};

use tempfile::tempdir;

use super::{at, wait_for};
use crate::process::Agent;

/// Returns the output of a command, or `None` with a message if it does not work on this machine.
fn try_tool(words: &[&str]) -> Option<String> {
    let output = Command::new(words[0]).args(&words[1..]).output();
    if !output.as_ref().is_ok_and(|it| it.status.success()) {
        testkit::skip(format!("`{}` does not work here: {output:?}", words.join(" ")));
        return None;
    }
    Some(String::from_utf8(output.unwrap().stdout).unwrap())
}

#[test]
fn a_disk_that_fills_up() {
    let dir = tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    fs::create_dir(&data).unwrap();
    let script = r#"mount -t tmpfs -o size=128m none "$0" && exec "$@""#;
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, &data];
    let Some(_) = try_tool(&wrapper) else { return };
    let agent = Agent::start_wrapped(dir.path(), &wrapper, &[]);
    wait_for(&[&at(&agent)], 1, "WARNING   disk: one has ");

    let filler = format!("/proc/{}/root{data}/filler", agent.pid());
    let error = fs::write(filler, vec![0; 128 << 20]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    wait_for(&[&at(&agent)], 2, "CRITICAL  disk: one has 0 MiB free. Free space");
}

/// Delays each sync of an agent until it is dropped.
struct SyncDelay(Child);

impl SyncDelay {
    fn start(agent: &Agent, delay: &str) -> Self {
        let mut strace = Command::new("strace");
        strace.args(["-fqq", "-o/dev/null", "-etrace=fdatasync", &format!("-p{}", agent.pid())]);
        Self(strace.arg(format!("-einject=fdatasync:delay_enter={delay}")).spawn().unwrap())
    }
}

impl Drop for SyncDelay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_disk_that_is_slow_and_then_hangs() {
    // A kernel may permit only the tracing of children.
    let Some(_) = try_tool(&["sh", "-c", "sleep 0.5 & strace -p $!; exit $?"]) else { return };
    let dir = tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let slow = SyncDelay::start(&agent, "150ms");
    wait_for(&[&at(&agent)], 1, "or more. Give the data directory a faster or less busy disk");
    drop(slow);

    let _hanging = SyncDelay::start(&agent, "600s");
    // Writes succeed until strace has attached.
    let (mut client, limit) = (agent.client(), std::time::Duration::from_secs(2));
    assert!((0..100_000).any(|_| client.request("PUT", "/v1/kv/a", b"", limit).is_err()));
    let output = wait_for(&[&at(&agent)], 2, "a write to the log of one has hung for ");
    assert!(output.contains("the disk of one hangs"), "{output}");
}

#[test]
fn a_clock_that_is_ahead_and_near_the_end_of_a_certificate() {
    // `faketime` itself would be the agent's parent, and leave it running when it is killed.
    let Some(library) = try_tool(&["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"]) else {
        return;
    };
    let preload = format!("LD_PRELOAD={}", library.trim());
    let wrapper =
        ["env", &preload, "FAKETIME=@2089-12-20 12:00:00", "FAKETIME_DONT_FAKE_MONOTONIC=1"];
    let (authority, dirs) = (testkit::Authority::new(), [(); 2].map(|()| tempdir().unwrap()));
    let files = authority.sign("one", &["server.dc1.consul"]);
    let tls = format!(
        "-hcl=cert_file = {:?}\nkey_file = {:?}\nverify_outgoing = false",
        files.certificate, files.key
    );
    let server = Agent::start_wrapped(dirs[0].path(), &wrapper, &[&tls]);
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    let output = wait_for(&[&at(&client)], 1, "WARNING   clock: the clock of one is at least ");
    assert!(output.contains("s ahead of") && output.contains("expires in 1"), "{output}");
}

#[test]
fn an_unreadable_data_directory_is_no_success() {
    // In a new user namespace, root loses its right to read everything.
    let is_root = rustix::process::geteuid().is_root();
    let [program, flag] = if is_root { ["unshare", "--user"] } else { ["env", "--"] };
    let Some(_) = try_tool(&[program, flag, "true"]) else { return };
    let dir = tempdir().unwrap();
    fs::set_permissions(&dir, Permissions::from_mode(0o000)).unwrap();
    for role in ["-hcl=server = true", "-hcl=server = false"] {
        let output = Command::new(program)
            .args([flag, env!("CARGO_BIN_EXE_consul"), "doctor", role])
            .args(["-hcl=bind_addr = \"127.0.0.1\"", "-data-dir"])
            .arg(dir.path())
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert!(text.contains("Permission denied") && text.contains("agent's user"), "{text}");
    }
    fs::set_permissions(&dir, Permissions::from_mode(0o700)).unwrap();
}
