//! Network namespaces that this process routes between, so that it can cut them off from each other.
//!
//! Loopback addresses won't do: an agent's outgoing connections don't carry its own address.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use super::namespace::shell;

pub(super) const RACKS: u8 = 5;

/// The namespace of 10.32.`number`.0/24. This process reaches it during partitions too.
#[derive(Debug)]
pub(super) struct Rack {
    number: u8,
    /// Keeps the namespace until its input is closed.
    holder: Child,
}

impl Rack {
    pub(super) fn create(number: u8) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; exec cat"]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut rack = Self { number, holder: holder.context("running unshare")? };
        let output = rack.holder.stdout.as_mut().context("the output of unshare")?;
        output.read_exact(&mut [0]).context("creating a network namespace")?;
        shell(&format!(
            "echo 1 > /proc/sys/net/ipv4/ip_forward
            ip link add rack{number} type veth peer name eth0 netns {}
            ip address add 10.32.{number}.1/24 dev rack{number}; ip link set rack{number} up",
            rack.host()
        ))?;
        rack.run(&format!(
            "ip link set lo up; ip address add 10.32.{number}.2/24 dev eth0; ip link set eth0 up
            ip route add default via 10.32.{number}.1"
        ))?;
        Ok(rack)
    }

    /// Returns a process in the namespace.
    pub(super) fn host(&self) -> u32 {
        self.holder.id()
    }

    /// Adds the address of the agent at this position, and returns it.
    pub(super) fn add_address(&self, position: u8) -> Result<Ipv4Addr> {
        let ip = Ipv4Addr::new(10, 32, self.number, 10 + position);
        self.run(&format!("ip address add {ip}/24 dev eth0")).map(|()| ip)
    }

    fn run(&self, script: &str) -> Result<()> {
        shell(&format!("nsenter --net=/proc/{}/ns/net sh -ec '{script}'", self.host()))
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.holder.wait();
    }
}

/// Starts or ends dropping all packets between these racks and the others.
pub(super) fn set_cut(racks: &[u8], is_cut: bool) -> Result<()> {
    let verb = if is_cut { "add" } else { "del" };
    let mut script = String::new();
    for inner in racks {
        for outer in (0..RACKS).filter(|it| !racks.contains(it)) {
            for (from, to) in [(*inner, outer), (outer, *inner)] {
                script += &format!(
                    "ip rule {verb} from 10.32.{from}.0/24 to 10.32.{to}.0/24 blackhole\n"
                );
            }
        }
    }
    shell(&script)
}
