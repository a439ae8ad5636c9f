//! `consul snapshot agent`. The process is in `daemon::snapshot_agent`.

use daemon::snapshot_agent::{self, Arguments};

use crate::backups::storage::{FILES, FileFlags, KEY_FLAGS};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, Status};

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "snapshot agent",
    arguments: &[],
    summary: "Save snapshots periodically and rotate them",
    about: "Save the state of the cluster periodically to a directory or to cloud storage, verify each snapshot by \
            restoring it into a temporary store, and delete old snapshots.\n\n\
            For high availability, run two or three instances, each next to a Consul agent. They elect a leader, which \
            saves the snapshots; if it fails, another takes over. With -interval=0, save one snapshot and exit, for cron \
            and systemd timers.\n\n\
            With -continuous, also upload the changes between snapshots within seconds, so that 'consul snapshot restore \
            -at' can restore any point.\n\n\
            Flags override configuration files, which override environment variables. Several destinations require a \
            configuration file. SIGINT and SIGTERM stop the agent gracefully; SIGHUP reloads the configuration.",
    example: "consul snapshot agent -local-path=/var/backups/consul -retain=48 -retain-daily=30\n\
              consul snapshot agent -aws-s3-region=eu-west-1 -aws-s3-bucket=backups -encrypt-to=age1...\n\
              consul snapshot agent -continuous -aws-s3-region=eu-west-1 -aws-s3-bucket=backups\n\
              consul snapshot agent -config-dir=/etc/consul-snapshot.d\n\
              consul snapshot agent -interval=0 -local-path=/var/backups/consul",
    flags: &[FILES, &KEY_FLAGS],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if let Some(argument) = parsed.arguments.first() {
        let count = parsed.arguments.len();
        return Err(Failure::new(format!(
            "==> Too many arguments (expected 0, got {count}): {argument:?} is not a flag"
        )));
    }
    let files = FileFlags::read(parsed);
    let flags = parsed.given_flags().collect();
    let arguments = Arguments { flags, sources: files.sources(), env: &console.env };
    let status = snapshot_agent::run(&arguments, console.stdout, console.stderr);
    status.map(Status).map_err(|problem| {
        let failure = Failure::new(format!("==> {problem:#}"));
        failure.of_service(console, |_| arguments.are_invalid())
    })
}
