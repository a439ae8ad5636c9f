//! Transcripts of shell sessions on the hosts of several datacenters.
//!
//! Each host is a network namespace behind a router, and its agent has the default ports. The name
//! of a host decides its role: `a1` to `a8` are the servers of dc1 at 10.99.1.1 to 10.99.1.8, `ac`
//! is its client agent at 10.99.1.9, `b1` is a server of dc2 at 10.99.2.1, and so on. The first
//! server bootstraps its datacenter, and the other agents join it.
//!
//! | line | meaning |
//! | --- | --- |
//! | `# text` | a comment |
//! | `a1$ COMMAND` | runs on the host, with the functions of `prelude.sh`; the next lines are its output |
//! | `a1$ COMMAND  # eventually` | is repeated until its output matches |
//! | `a1$ COMMAND  # within 2 s` | its requests may take that long in total |
//! | `...` in output | any text, also of several lines |
//! | `[exit 1]` in output | a status other than 0 |
//! | `! set a1 a2 JSON` | adds settings for the next start |
//! | `! start a1 a2 [JSON]` | starts or restarts agents, and waits until they know a leader |
//! | `! kill a1`, `! wipe a1` | kills agents; `wipe` also deletes their data |
//! | `! certify a1 NAME` | gives the agent a TLS certificate for that name |
//! | `! drop dc1 <> dc2`, `! drop dc1 > b2` | discards packets in both directions, or in one |
//! | `! delay 40 dc1 <> dc2` | delays packets by that many milliseconds |
//! | `! heal` | ends all drops and delays |
//! | `! slow` | the rest runs only in `cargo xtask cluster` |
//!
//! All commands run in one directory, in which `a1/agent.log` is the log of `a1`.

mod delay;
mod hosts;
mod router;
mod transcript;

use std::time::{Duration, Instant};

use self::hosts::Hosts;
use self::transcript::{Exchange, Step, Timing};
use crate::{TIMEOUT, in_namespaces, tool};

pub use self::transcript::transcript_of_page;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The time limits of a run.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// How long a command is repeated.
    eventually: Duration,
    /// What is added to each `within`, for other load on the machine.
    slack: Duration,
}

/// For a machine that is busy with other tests. A request that waits for a TCP timeout still fails.
const SHARED: Limits = Limits { eventually: TIMEOUT, slack: Duration::from_secs(3) };

/// For the optimized program on an idle machine, with time for WAN gossip to detect failures.
const FULL: Limits =
    Limits { eventually: Duration::from_secs(120), slack: Duration::from_millis(50) };

/// Runs a transcript as the current test, or skips it if namespaces or programs are missing.
///
/// # Panics
/// If an output differs from the transcript, or comes too late.
pub fn run_transcript(text: &str) {
    let steps = transcript::parse(text);
    if ["curl", "dig", "jq"].iter().all(|name| tool(name).is_some()) {
        in_namespaces(&harness::namespace::Router::probe(), || run_steps(&steps));
    }
}

#[allow(clippy::print_stdout, reason = "a failed test shows what it printed")]
fn run_steps(steps: &[Step]) {
    let is_full = std::env::var_os("CLUSTER_FULL").is_some();
    let mut limits = if is_full { FULL } else { SHARED };
    let mut hosts = Hosts::new();
    let mut failures = 0;
    for step in steps {
        match step {
            Step::Slow if is_full => {}
            Step::Slow => break,
            Step::Directive(directive) => hosts.apply(directive),
            Step::Exchange(exchange) => {
                let Exchange { line, host, command, .. } = exchange;
                match check(&mut hosts, exchange, limits) {
                    Ok(_) if exchange.timing == Timing::Once => {}
                    Ok(took) => println!("{:6.2} s  {host}$ {command}", took.as_secs_f64()),
                    Err(reason) => {
                        println!("FAILED at line {line}: {host}$ {command}\n{reason}\n");
                        failures += 1;
                        // Later steps may depend on this one, and would each wait in vain.
                        limits.eventually = (limits.eventually / 2).max(Duration::from_secs(3));
                    }
                }
            }
        }
    }
    assert!(failures == 0, "{failures} commands failed\n{}", hosts.logs());
}

/// Runs a command, and returns the time until its output matched, or that of its requests.
fn check(hosts: &mut Hosts, exchange: &Exchange, limits: Limits) -> Result<Duration, String> {
    let start = Instant::now();
    loop {
        let output = hosts.run(&exchange.host, &exchange.command);
        let took = match exchange.timing {
            Timing::Within(_) => hosts.waited(),
            Timing::Once | Timing::Eventually => start.elapsed(),
        };
        match (transcript::matches(&exchange.output, &output), exchange.timing) {
            (true, Timing::Within(limit)) if took > limit + limits.slack => {
                return Err(format!("took {took:.2?}"));
            }
            (true, _) => return Ok(took),
            (false, Timing::Eventually) if took < limits.eventually => {
                std::thread::park_timeout(RETRY_INTERVAL);
            }
            (false, _) => return Err(format!("expected:\n{}actual:\n{output}", exchange.output)),
        }
    }
}
