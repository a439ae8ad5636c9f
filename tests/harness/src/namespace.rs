//! Runs a test or a drill in namespaces of its own, where it may use the default ports and configure the network.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::process::{Process, command, output};
use crate::wait::or_panic;

/// Set when the program has re-executed itself inside the namespaces.
const INSIDE: &str = "HARNESS_INSIDE";

/// A script that makes `ip netns` usable.
const PREPARE: &str = "mount -t tmpfs none /run; mkdir /run/netns; ip link set lo up";

/// The longest time of a test. Its own waits fail much earlier.
const TEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Returns the command for new namespaces. With the PID namespace, all their processes end with this one.
fn unshare() -> Command {
    let mut unshare = command("setpriv");
    unshare.args(["--pdeathsig", "KILL", "--", "unshare"]);
    unshare.args(["-rnm", "--pid", "--kill-child", "--mount-proc"]);
    unshare
}

/// Returns this program in new namespaces.
fn this_program() -> Result<Command> {
    let mut unshare = unshare();
    unshare.arg(std::env::current_exe().context("finding this program")?).env(INSIDE, "1");
    Ok(unshare)
}

/// Runs a shell script that stops at its first failing command.
///
/// # Errors
/// If it fails, with its standard error.
pub fn sh(script: &str) -> Result<()> {
    run(&mut command("sh"), script)
}

fn run(shell: &mut Command, script: &str) -> Result<()> {
    let ended = output(shell.args(["-ec", script]))?;
    ensure!(ended.code == 0, "{script}: {}", ended.err.trim());
    Ok(())
}

/// Returns whether this process is the one inside of the namespaces.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Returns true inside of the namespaces. Outside, it runs this program again in new ones, and then returns false.
///
/// # Errors
/// If that run fails.
pub fn enter() -> Result<bool> {
    if is_inside() {
        return sh(PREPARE).map(|()| true);
    }
    let status =
        this_program()?.args(std::env::args_os().skip(1)).status().context("running unshare")?;
    ensure!(status.success(), "the drill has ended with {status}");
    Ok(false)
}

/// Re-executes the current test as root of new namespaces, and calls `test` there.
///
/// # Errors
/// If the script `probe` fails, which tries the kernel features that the test needs in namespaces that are then discarded.
///
/// # Panics
/// If the test fails.
#[allow(clippy::print_stdout, reason = "the output explains why a test has failed")]
pub fn run_test(probe: &str, test: impl FnOnce()) -> Result<()> {
    if is_inside() {
        or_panic(sh(PREPARE));
        test();
        return Ok(());
    }
    run(unshare().arg("sh"), &format!("{PREPARE}\n{probe}"))?;
    let thread = std::thread::current();
    let name = thread.name().expect("the thread of a test has its name");
    let log = tempfile::NamedTempFile::new().expect("creating a temporary file");
    let mut again = or_panic(this_program());
    let mut process =
        Process::start(again.args(["--exact", name, "--nocapture"]), log.path().to_owned());
    or_panic(process.wait(TEST_TIMEOUT));
    let report = process.log();
    println!("{report}");
    // The status would also be 0 if the name matched no test.
    assert!(report.contains("ok. 1 passed"), "the test has failed in its namespaces");
    Ok(())
}

/// Returns the command that runs a program in the network namespace of this file.
pub fn command_in(file: &Path) -> Vec<String> {
    vec!["nsenter".to_owned(), format!("--net={}", file.display())]
}

/// Opens a socket in the network namespace of this file. A thread of its own does so, since entering one changes the thread.
#[cfg(target_os = "linux")]
pub(crate) fn within<T: Send>(
    file: &Path,
    open: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    use std::os::fd::AsFd as _;

    let work = || {
        rustix::thread::move_into_link_name_space(std::fs::File::open(file)?.as_fd(), None)?;
        open()
    };
    let opened = std::thread::scope(|scope| scope.spawn(work).join());
    opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn within<T>(_: &Path, _: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Routes between network namespaces, so that it can cut them off from each other. It reaches all of them at any time.
///
/// Loopback addresses won't do: an agent's outgoing connections don't carry its own address.
#[derive(Debug, Default)]
pub struct Router {
    rules: Vec<String>,
}

impl Router {
    /// The script that makes this namespace a router.
    const SETUP: &str =
        "ip addr replace 10.99.0.1/32 dev lo; echo 1 > /proc/sys/net/ipv4/ip_forward";

    /// Returns a script that fails if the kernel cannot be such a router.
    pub fn probe() -> String {
        format!("{}\n{}\nip rule add to 10.99.1.1 blackhole", Self::SETUP, host_script("probe"))
    }

    /// Makes this namespace a router.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn start() -> Result<Self> {
        sh(Self::SETUP).map(|()| Self::default())
    }

    /// Creates the namespace of a host, and returns its file.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn add_host(&self, name: &str) -> Result<PathBuf> {
        sh(&host_script(name))?;
        Ok(Path::new("/run/netns").join(name))
    }

    /// Gives a host an address. Its first one is that of its outgoing connections.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn add_address(&self, name: &str, address: std::net::Ipv4Addr) -> Result<()> {
        sh(&format!(
            "ip -n {name} addr add {address}/32 dev eth0; ip route add {address} dev to-{name}"
        ))
    }

    /// Discards the packets from one network to another, without an ICMP error.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn discard(&mut self, from: &str, to: &str) -> Result<()> {
        self.discard_all(BTreeSet::from([format!("from {from} to {to}")]))
    }

    /// Discards the packets that match one of these selectors of `ip rule`, all within a few milliseconds.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn discard_all(&mut self, selectors: BTreeSet<String>) -> Result<()> {
        change_rules("add", &selectors).map(|()| self.rules.extend(selectors))
    }

    /// Forwards all packets again.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn heal(&mut self) -> Result<()> {
        change_rules("del", &std::mem::take(&mut self.rules))
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // Each rule slows the routing of all other clusters. None of them has these addresses, so a failure does no more harm.
        if !self.rules.is_empty() {
            let _ = self.heal();
        }
    }
}

fn change_rules<'a>(verb: &str, selectors: impl IntoIterator<Item = &'a String>) -> Result<()> {
    let lines = selectors.into_iter().map(|selector| format!("rule {verb} {selector} blackhole\n"));
    sh(&format!("printf '{}' | ip -batch -", String::from_iter(lines)))
}

/// Segmentation offload is off, so that a test can forward single packets through raw sockets.
fn host_script(name: &str) -> String {
    format!(
        "ip netns add {name}
         ip link add to-{name} up type veth peer name eth0 gso_max_segs 1 netns {name}
         ip -n {name} link set lo up
         ip -n {name} link set eth0 up
         ip -n {name} route add default via 10.99.0.1 dev eth0 onlink"
    )
}
