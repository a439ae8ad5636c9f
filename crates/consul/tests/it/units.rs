//! The command lines of the shipped systemd units and of the cron job.

use std::fs;
use std::path::Path;

use crate::process::program;

#[test]
fn service_units_have_valid_command_lines() {
    let dir = tempfile::tempdir().unwrap();
    for file in [
        "systemd/consul-snapshot.service",
        "systemd/consul-snapshot-once.service",
        "systemd/consul-rehearsal.service",
        "cron/consul-snapshot",
        "systemd/consul.service",
    ] {
        let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
        let text = fs::read_to_string(packaging.join(file)).unwrap();
        let (_, call) = text.split_once("/usr/local/bin/consul ").expect(file);
        let end = call.find(['\n', '>']).unwrap_or(call.len());
        // The only error is the missing directory.
        let arguments = call[..end]
            .trim_end_matches(" 2")
            .replace("/etc/consul-snapshot.d", "missing")
            .replace("-identity=- ${STORE}", "missing")
            .replace("/etc/consul.d", "missing")
            .replace("/var/lib/consul", "data");
        let output =
            program().args(arguments.split_whitespace()).current_dir(&dir).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains("missing") && !text.contains("flag provided"), "{file}: {text}");
    }
}
