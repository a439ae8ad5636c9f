//! Upper limits of the machine, measured in the same run: append with fdatasync, and a minimal HTTP server.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use super::connection::request;
use super::load::{Until, run};
use super::process::cpu_of;
use super::table::median;

/// Returns the median time of an append with its fdatasync, in microseconds.
///
/// The space is preallocated and zeroed, as that of the log is, so that only data has to be written.
pub(crate) fn append_and_sync(folder: &Path, count: usize) -> Result<f64> {
    let record = [7; 512];
    let file = tempfile::NamedTempFile::new_in(folder).context("creating a file")?;
    let file = file.as_file();
    file.write_all_at(&vec![0; count * record.len()], 0).context("preparing the file")?;
    file.sync_all().context("preparing the file")?;
    let mut times = Vec::with_capacity(count);
    for at in 0..count {
        let start = Instant::now();
        file.write_all_at(&record, (at * record.len()) as u64).context("appending")?;
        file.sync_data().context("syncing")?;
        times.push(start.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(times))
}

/// Measures the CPU time per request of a minimal HTTP server under the same load, in microseconds.
pub(crate) fn echo(connections: usize, time: Duration, path: &str, body: usize) -> Result<f64> {
    let echo = Echo::start(body)?;
    let report =
        run(echo.address, connections, Until::Time(time), |_, out| request(out, "GET", path, b""));
    let cpu = echo.finish()?;
    Ok(cpu.as_secs_f64() * 1e6 / report?.requests as f64)
}

/// A minimal HTTP server in its own thread.
struct Echo {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<Duration>>,
}

impl Echo {
    fn start(body: usize) -> Result<Self> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("binding the echo server")?;
        let address = listener.local_addr()?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || serve(&listener, body, &stopped));
        Ok(Self { address, stop, thread })
    }

    /// Stops the server and returns the CPU time that it has used.
    fn finish(self) -> Result<Duration> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow::anyhow!("the echo server panicked"))?
    }
}

/// Answers every request with the same body until `stop` is set, and returns the CPU time of this thread.
fn serve(listener: &TcpListener, body: usize, stop: &AtomicBool) -> Result<Duration> {
    const LISTENER: u64 = u64::MAX;
    let mut answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nX-Consul-Index: 12345\r\nX-Consul-Knownleader: true\r\nX-Consul-Lastcontact: 0\r\nContent-Length: {body}\r\n\r\n"
    )
    .into_bytes();
    answer.resize(answer.len() + body, b'x');
    listener.set_nonblocking(true)?;
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    epoll::add(&epoll, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    let mut streams: Vec<Option<TcpStream>> = Vec::new();
    let mut events = Vec::with_capacity(1024);
    let mut scratch = [0; 16 * 1024];
    let timeout = Duration::from_millis(50).try_into().context("a timeout")?;
    while !stop.load(Ordering::Relaxed) {
        epoll::wait(&epoll, rustix::buffer::spare_capacity(&mut events), Some(&timeout))?;
        for event in events.drain(..) {
            if event.data.u64() == LISTENER {
                while let Ok((stream, _)) = listener.accept() {
                    stream.set_nodelay(true)?;
                    stream.set_nonblocking(true)?;
                    epoll::add(
                        &epoll,
                        &stream,
                        EventData::new_u64(streams.len() as u64),
                        EventFlags::IN,
                    )?;
                    streams.push(Some(stream));
                }
                continue;
            }
            let slot = &mut streams[usize::try_from(event.data.u64())?];
            let Some(stream) = slot else { continue };
            // The load generator sends each request in one piece and waits for the response.
            let alive = match stream.read(&mut scratch) {
                Ok(0) => false,
                Ok(_) => stream.write_all(&answer).is_ok(),
                Err(error) => error.kind() == ErrorKind::WouldBlock,
            };
            if !alive {
                *slot = None;
            }
        }
    }
    let thread = std::fs::read_link("/proc/thread-self").context("finding this thread")?;
    cpu_of(&format!("/proc/{}/stat", thread.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_generator_counts_what_the_echo_server_answers() {
        let echo = Echo::start(100).unwrap();
        let report =
            run(echo.address, 8, Until::Count(200), |_, out| request(out, "GET", "/", b""))
                .unwrap();
        echo.finish().unwrap();
        assert_eq!(report.requests, 200);
        assert_eq!(report.latencies.len(), 200);
        assert!(report.latencies.is_sorted());
        assert!(report.gap <= report.took);
    }

    #[test]
    fn a_sync_takes_time() {
        let folder = tempfile::tempdir().unwrap();
        assert!(append_and_sync(folder.path(), 3).unwrap() > 0.0);
    }
}
