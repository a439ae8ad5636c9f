//! `consul snapshot save` to an S3 store: throughput and peak memory for a small and a large snapshot.
//!
//! The store is a local stub that discards the data and reports success, so that its own speed and memory don't count.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, bail};

use super::Setup;
use super::kv::load_keys;
use super::process::Agent;
use super::snapshots::Run;
use super::table::Measure;

const SIZE: usize = 512;
const MEGABYTE: f64 = 1e6;

/// The number of keys of each snapshot, and the names of its measures.
const SNAPSHOTS: [(u64, [&str; 3]); 2] = [
    (200_000, ["snapshot save to S3, small", "small: sent", "small: peak memory"]),
    (1_000_000, ["snapshot save to S3, large", "large: sent", "large: peak memory"]),
];

pub(super) fn save(setup: &Setup) -> Result<Vec<Measure>> {
    let mut measures = Vec::new();
    let agent = setup.agent()?;
    for (keys, [length, throughput, memory]) in SNAPSHOTS {
        load_keys(agent.address, keys, SIZE, keys)?;
        agent.settle()?;
        let store = DiscardingStore::start()?;
        let run = save_once(setup, &agent, &store)?;
        let sent = count(store.received.load(Ordering::Relaxed)) / MEGABYTE;
        measures.extend([
            Measure::info(length, "MB", sent),
            Measure::info(throughput, "MB/s", sent / run.took.as_secs_f64()),
            Measure::at_most(memory, "MB", run.peak / MEGABYTE, 64.0),
        ]);
    }
    Ok(measures)
}

/// Converts a number of bytes without loss.
#[allow(clippy::cast_precision_loss, reason = "bytes of a few snapshots are far below 2^53")]
fn count(bytes: u64) -> f64 {
    bytes as f64
}

fn save_once(setup: &Setup, agent: &Agent, store: &DiscardingStore) -> Result<Run> {
    let mut command = Command::new(&setup.program);
    command
        .args(["snapshot", "save"])
        .arg(format!("-http-addr={}", agent.address))
        .arg("s3://bench/one.snap")
        .env("AWS_S3_ENDPOINT", format!("http://{}", store.address))
        .env("AWS_REGION", "us-east-1")
        .env("AWS_ACCESS_KEY_ID", "bench")
        .env("AWS_SECRET_ACCESS_KEY", "bench");
    Run::of(&mut command, 0)
}

/// An S3 store that discards objects.
struct DiscardingStore {
    address: SocketAddr,
    /// The total size of the received objects in bytes.
    received: Arc<AtomicU64>,
}

impl DiscardingStore {
    /// Starts the store. The thread of a connection ends with it; the listening thread ends with this program.
    fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("opening a port")?;
        let address = listener.local_addr()?;
        let received = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&received);
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let counted = Arc::clone(&counted);
                // A failed connection shows in the exit code of the measured program.
                std::thread::spawn(move || drop(serve(socket, &counted)));
            }
        });
        Ok(Self { address, received })
    }
}

/// Serves the requests of one connection.
fn serve(socket: TcpStream, received: &AtomicU64) -> Result<()> {
    let mut responses = socket.try_clone()?;
    let mut requests = BufReader::with_capacity(1 << 20, socket);
    loop {
        let mut first = String::new();
        if requests.read_line(&mut first)? == 0 {
            return Ok(());
        }
        let mut length = 0;
        loop {
            let mut line = String::new();
            if requests.read_line(&mut line)? <= 2 {
                break;
            }
            if let Some((name, value)) = line.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse()?;
            }
        }
        let body = requests.by_ref().take(length);
        let read = std::io::copy(&mut { body }, &mut std::io::sink())?;
        if read != length {
            bail!("the request ended before its announced length");
        }
        responses.write_all(respond(&first, length, received).as_bytes())?;
    }
}

/// Returns the response to a request with this request line.
fn respond(first: &str, length: u64, received: &AtomicU64) -> String {
    let ok = |body: &str| {
        let length = body.len();
        format!("HTTP/1.1 200 OK\r\netag: \"e\"\r\ncontent-length: {length}\r\n\r\n{body}")
    };
    match first.split(' ').next() {
        Some("POST") if first.contains("?uploads") => {
            ok("<InitiateMultipartUploadResult><Bucket>bench</Bucket>\
             <Key>one.snap</Key><UploadId>1</UploadId></InitiateMultipartUploadResult>")
        }
        Some("POST") => {
            ok("<CompleteMultipartUploadResult><Bucket>bench</Bucket><Key>one.snap</Key>\
             <ETag>e</ETag></CompleteMultipartUploadResult>")
        }
        // The program checks that the object is complete.
        Some("HEAD") => {
            let length = received.load(Ordering::Relaxed);
            format!(
                "HTTP/1.1 200 OK\r\netag: \"e\"\r\nlast-modified: Mon, 23 Nov 2026 00:00:00 GMT\r\ncontent-length: \
                 {length}\r\n\r\n"
            )
        }
        _ => {
            received.fetch_add(length, Ordering::Relaxed);
            ok("")
        }
    }
}
