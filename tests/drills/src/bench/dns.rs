//! DNS lookups of a service over UDP.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::Setup;
use super::process::{Agent, cpu_of};
use super::table::Measure;

/// The number of outstanding queries.
const WINDOW: usize = 32;

/// After this time a response counts as lost.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The labels of a service's name.
const WEB: [&str; 3] = ["web", "service", "consul"];

pub(crate) const A: u8 = 1;

pub(super) fn few(setup: &Setup) -> Result<Vec<Measure>> {
    let (agent, names) = Agent::start_with_dns(setup)?;
    for at in 1..=3 {
        let body = format!(
            r#"{{"Node":"node-{at:04}","Address":"10.1.0.{at}",
                "Service":{{"ID":"web","Service":"web","Port":8080}},
                "Check":{{"CheckID":"service:web","Name":"web","Status":"passing","ServiceID":"web"}}}}"#
        );
        agent.put("/v1/catalog/register", body.as_bytes())?;
    }
    let question = question(&WEB, A);
    let ceiling = echo(&question, setup.time / 2)?;
    load(names, &question, setup.time / 8)?;
    let before = agent.cpu()?;
    let per_second = load(names, &question, setup.time)?;
    let answered = per_second * setup.time.as_secs_f64();
    let cpu = (agent.cpu()? - before).as_secs_f64() * 1e6 / answered;
    Ok(vec![Measure::at_most("DNS A, 3 instances: CPU", "µs", cpu, 15.0).with_ceiling(ceiling)])
}

/// Encodes a query for one name and record type.
pub(crate) fn question(labels: &[&str], kind: u8) -> Vec<u8> {
    let mut bytes = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in labels {
        bytes.push(u8::try_from(label.len()).unwrap_or(0));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend_from_slice(&[0, 0, kind, 0, 1]);
    bytes
}

/// Keeps [`WINDOW`] queries outstanding for `time`, and returns the responses per second.
pub(crate) fn load(address: SocketAddr, question: &[u8], time: Duration) -> Result<f64> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).context("binding the load")?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut question = question.to_vec();
    let mut answer = [0; 2048];
    let mut next = 0_u16;
    let mut send = |socket: &UdpSocket| {
        next = next.wrapping_add(1);
        question[..2].copy_from_slice(&next.to_be_bytes());
        socket.send(&question).context("sending a query")
    };
    for _ in 0..WINDOW {
        send(&socket)?;
    }
    let start = Instant::now();
    let mut answered = 0_u64;
    while start.elapsed() < time {
        match socket.recv(&mut answer) {
            // The echo thread returns the query itself, a server a response without an error.
            Ok(length) if length >= 12 && answer[3] & 0xf == 0 => {
                answered += 1;
                send(&socket)?;
            }
            Ok(length) => {
                bail!("invalid response of {length} bytes: {:?}", &answer[..length.min(12)])
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!("no response within {TIMEOUT:?}")
            }
            // A wait with a timeout ends when the process is stopped and continued.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error).context("waiting for a response"),
        }
    }
    Ok(answered as f64 / start.elapsed().as_secs_f64())
}

/// Measures a thread that only echoes datagrams: CPU time per query in microseconds.
fn echo(question: &[u8], time: Duration) -> Result<f64> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).context("binding the echo")?;
    let address = socket.local_addr()?;
    socket.set_read_timeout(Some(Duration::from_millis(50)))?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let thread = std::thread::spawn(move || -> Result<Duration> {
        let mut buffer = [0; 2048];
        while !stopped.load(Ordering::Relaxed) {
            if let Ok((length, peer)) = socket.recv_from(&mut buffer) {
                socket.send_to(&buffer[..length], peer)?;
            }
        }
        let thread = std::fs::read_link("/proc/thread-self").context("finding this thread")?;
        cpu_of(&format!("/proc/{}/stat", thread.display()))
    });
    let per_second = load(address, question, time);
    stop.store(true, Ordering::Relaxed);
    let cpu = thread.join().map_err(|_| anyhow::anyhow!("the echo panicked"))??;
    let answered = per_second? * time.as_secs_f64();
    Ok(cpu.as_secs_f64() * 1e6 / answered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_counts_responses() {
        let cpu = echo(&question(&WEB, A), Duration::from_millis(100)).unwrap();
        assert!(cpu.is_finite(), "no response was counted");
    }
}
