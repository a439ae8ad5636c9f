//! The project's developer commands: checks, simulation, fuzzing, crash tests and benchmarks.
//!
//! A command is one file and one entry in `COMMANDS`. Benchmarks and drills are in the crate `drills`, and exist only on
//! Linux.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line program prints its progress and results"
)]

pub mod arguments;
pub mod cargo;

mod check;
mod cluster;
mod console;
mod development;
mod docs;
mod go;
mod package;
mod planted;
mod rounds;
mod sim;
mod steps;
mod tidy;

use std::process::ExitCode;

use anyhow::Result;
use arguments::{Arguments, UsageError};

pub use self::console::{install_packages, node};
pub use self::package::{build_for_host, built_for_host};

/// The function of a command.
pub type Run = fn(Arguments) -> Result<()>;

/// A subcommand.
struct Command {
    name: &'static str,
    /// The flags and operands that the usage shows.
    operands: &'static str,
    about: &'static str,
    run: Run,
}

/// All commands, in the order of the usage.
const COMMANDS: &[Command] = &[
    Command {
        name: "test",
        operands: "[--full]",
        about: "run all tests, and name those that were skipped for want of a tool; --full: with their largest inputs and most seeds",
        run: development::test,
    },
    Command {
        name: "lint",
        operands: "[--no-clippy]",
        about: "check format, lints, tidy rules and dependencies; change no file; --no-clippy: leave out the lints, which CI gets from its build",
        run: check::lint,
    },
    Command {
        name: "check",
        operands: "",
        about: "run lint and test, and check the doc comments",
        run: check::check,
    },
    Command { name: "fix", operands: "", about: "fix lints and format", run: check::fix },
    Command {
        name: "tidy",
        operands: "",
        about: "check the project's own rules, such as imports between crates and links in documents",
        run: check::tidy,
    },
    Command {
        name: "advisories",
        operands: "",
        about: "fetch the RustSec database, and fail if a dependency has an advisory or was yanked, or if that can't be found out; requires cargo-deny",
        run: check::advisories,
    },
    Command {
        name: "docs",
        operands: "[--serve]",
        about: "build the manual as a site with search in target/book; requires mdbook; --serve: serve it on localhost, and rebuild it after each change",
        run: docs::docs,
    },
    Command {
        name: "console",
        operands: "[TEST…] [--firefox] [--no-build] [--binary PATH]",
        about: "check the web console: types, lints, and tests in a browser; requires npm and Chromium; --firefox: use Firefox instead",
        run: console::console,
    },
    Command {
        name: "go",
        operands: "[PATTERN…] [--binary PATH]",
        about: "use a production cluster through HashiCorp's Go client: locks, watches, transactions, logins and snapshots; requires Go; PATTERN: only the tests whose names match",
        run: go::go,
    },
    Command {
        name: "package",
        operands: "[deb | rpm | tar | image]… [--target TRIPLE] [--binary PATH] [--host-binary PATH] [--output DIRECTORY] [--quick]",
        about: "make packages and the container image in target/packages; requires Debian's tools, rpmbuild and rustup's llvm-tools; --host-binary: the same release for this machine, which prints the man pages for another target; --quick: compress lightly",
        run: package::package,
    },
    Command {
        name: "release",
        operands: "--key FILE [--passphrase-file FILE] [--target TRIPLE]… [--binary PATH]… [--output DIRECTORY] [--quick]",
        about: "make the folder to upload, in target/consul-rs-VERSION: all packages, their bills of materials, checksums and an apt repository; requires what package does, apt-utils and gnupg; --key: the secret OpenPGP key that signs them; --target: a platform besides this machine's; --binary: use this program for its platform instead of building one; --quick: compress lightly",
        run: package::release::release,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "train",
        operands: "--binary PATH [--counts DIRECTORY]",
        about: "run the work whose profile guides the build of the packages, on a plain and on a production cluster; --counts: where the agents of an instrumented program must write their counts",
        run: in_drills,
    },
    Command {
        name: "sim",
        operands: "[SEED…] [--agents | --locks | --backups | --datacenters | --overload | --operator | --history | --restores | --capacity | --subscriptions | --year | --liveness | --unattended | --crowd [--size AGENTS]] [--seeds N | --cpu-minutes M] [--from SEED] [--seconds S] [--all | --ci [--binary PATH]]",
        about: "simulate whole clusters: the given seeds with their traces, or N new seeds, or as many as take M minutes of CPU (default 6); --from: begin at this seed; --all: share M (default 675) among all scenarios; --ci: the seeds of CI, with --binary in a simulation that is already built; --agents: clusters with client agents, --locks: with clients that take locks, --backups: with snapshot agents, --datacenters: three datacenters, --overload: bulk writers beside sessions, --operator: disasters and their repair, --history: journals, undo and continuous backup, --capacity: a flood of small servers, --subscriptions: the lists that agents keep, --year: a year of two secure datacenters, --liveness: progress beside permanent faults, --unattended: servers that found and recover by themselves, --crowd: large clusters of agents, with times",
        run: sim::sim,
    },
    Command {
        name: "planted",
        operands: "[NAME…] [--seeds N]",
        about: "activate deliberate bugs one by one and check that each is caught",
        run: planted::planted,
    },
    Command {
        name: "sim-crates",
        operands: "[SEED…] [--seeds N] [--release]",
        about: "run the simulations of single crates with the given seeds, or with N seeds (default 1000)",
        run: rounds::sim_crates,
    },
    Command {
        name: "crash",
        operands: "[--rounds N] [--restore-rounds N] [--seed S]",
        about: "kill agents with SIGKILL under write load (default 200 rounds) and during restores (default 100)",
        run: rounds::crash,
    },
    Command {
        name: "cluster",
        operands: "[--rounds N] [--seed S]",
        about: "run clusters of real processes under random faults (default 20 rounds), and the whole transcripts of several datacenters",
        run: cluster::cluster,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "rolling",
        operands: "PREVIOUS OLDER [--roll | --full-stop] [--binary PATH]",
        about: "upgrade from the binaries of two releases; --roll: only roll a production cluster of the previous release here and back under writes, finish the upgrade, and restore its points; --full-stop: only upgrade a cluster of the older release with a full stop",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "takeover",
        operands: "HASHICORP_BINARY [--in-place] [--rounds N] [--kills] [--large] [--tls] [--auto-encrypt] [--our-client] [--role primary|secondary] [--clients N] [--seed S] [--jobs N] [--binary PATH]",
        about: "take a datacenter over from HashiCorp's servers and hand it back, under writes, locks, watches and DNS lookups (default 20 rounds); --in-place: on the same hosts, under a supervisor; --kills: kill the command or a server at a random moment; --large: with 3,000 nodes and 100,000 keys; --role: beside another datacenter of HashiCorp's; --jobs: rounds at once",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "mixed-pool",
        operands: "HASHICORP_BINARY [--minutes M] [--size N] [--seed S] [--binary PATH]",
        about: "run N client agents of HashiCorp's and N of ours (default 50) in one gossip pool under kills, pauses and partitions (default 10 minutes), and check that they agree and report no healthy member as failed",
        run: in_drills,
    },
    Command {
        name: "fuzz",
        operands: "[TARGET…] [--seconds N]",
        about: "run fuzz targets for N seconds each (default 60); requires cargo-fuzz",
        run: rounds::fuzz,
    },
    Command {
        name: "compat",
        operands: "",
        about: "run the tests against transcripts and snapshot files of Consul 0.7.1",
        run: rounds::compat,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "bench",
        operands: "[NAME…] [--runs N] [--quick] [--no-build] [--binary PATH] [--original PATH] [--list] | --page [requests | plain | spread | failover | applications | sizes]… [--peer PATH]… [--quick] [--binary PATH]",
        about: "run benchmarks and print a table of targets and measured values; --page: measure this program beside each peer (HashiCorp's Consul, etcd, or a folder with ZooKeeper's jars), and write the page of benchmarks and the README's figures; with parts, the other figures stay",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "soak",
        operands: "[--minutes M] [--seed S] [--binary PATH]",
        about: "run a production cluster with backups, logins, churn and a fault a minute (default 120 minutes), and check that memory, open files, tasks and disks stop growing",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "drill",
        operands: "[--disasters N | --stores | --way-back] [--seed S] [--binary PATH]",
        about: "set up a production cluster with the manual's commands, and under constant writes lose all its servers and rebuild them from an S3 server (default 20 times), or let each of three stores fail, or rebuild one of two datacenters from a stale store and go back; requires rclone and curl, and for --stores FUSE and SeaweedFS",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "unnoticed",
        operands: "[EVENT… | --ci] [--binary PATH]",
        about: "check that applications' lookups, heartbeats and locks go on through restarts, outages, a rebuild and a restore; --ci: the short form among the tests, without limits of time",
        run: in_drills,
    },
    #[cfg(target_os = "linux")]
    Command {
        name: "applications",
        operands: "[EVENT…] [--binary PATH]",
        about: "take Patroni, HAProxy, a Spring application and a job under `consul lock` through changed settings, a failover, restores, restarts, an outage, a rebuild and a replacement of all servers, and judge what their users see; requires Debian's patroni, python3-consul, postgresql and haproxy, and Java and Maven",
        run: in_drills,
    },
];

/// Replaces this process with the program of the crate `drills`, which gets the same arguments.
#[cfg(target_os = "linux")]
fn in_drills(_: Arguments) -> Result<()> {
    use std::os::unix::process::CommandExt as _;

    let mut drills = cargo::drills();
    drills.args(std::env::args_os().skip(1));
    Err(anyhow::Error::new(drills.current_dir(std::env::current_dir()?).exec())
        .context("starting cargo"))
}

/// Runs the command that the arguments of this process name. `own` has the functions of those that the caller implements.
pub fn main(own: &[(&str, Run)]) -> ExitCode {
    let mut words = std::env::args().skip(1);
    let Some(name) = words.next() else {
        eprint!("{}", usage());
        return ExitCode::from(2);
    };
    if matches!(name.as_str(), "help" | "-h" | "--help") {
        print!("{}", usage());
        return ExitCode::SUCCESS;
    }
    let Some(command) = COMMANDS.iter().find(|command| command.name == name) else {
        eprintln!("unknown command {name:?}\n");
        eprint!("{}", usage());
        return ExitCode::from(2);
    };
    let arguments = Arguments::new(words);
    if arguments.is_help_requested() {
        println!("usage: cargo xtask {} {}\n\n{}", command.name, command.operands, command.about);
        return ExitCode::SUCCESS;
    }
    let run = own.iter().find(|(other, _)| *other == name).map_or(command.run, |(_, run)| *run);
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<UsageError>() => {
            eprintln!("{error}\n\nusage: cargo xtask {} {}", command.name, command.operands);
            ExitCode::from(2)
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn usage() -> String {
    let mut text = String::from("usage: cargo xtask <command>\n\n");
    for Command { name, operands, about, .. } in COMMANDS {
        let call = format!("{name} {operands}");
        text.push_str(&format!("  {}\n      {about}\n", call.trim_end()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_names_every_command_once() {
        let text = usage();
        for command in COMMANDS {
            let lines = text.lines().filter(|line| line.split(' ').nth(2) == Some(command.name));
            assert_eq!(lines.count(), 1, "{}", command.name);
        }
    }
}
