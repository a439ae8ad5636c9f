//! Ports that no other test takes, even while the agent that listens on them is down.
//!
//! Tests run in many processes. Each locks a block of ports until it ends. All blocks are below the range from which the
//! kernel serves connections and listeners on port 0.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;

use locks::Mutex;

const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_SIZE: u16 = 100;

/// The ports of one user of a directory of locks.
struct Reservation {
    locks: Vec<File>,
    unused: Range<u16>,
}

impl Reservation {
    const fn new() -> Self {
        Self { locks: Vec::new(), unused: 0..0 }
    }

    /// Returns a port that is free for TCP and UDP, and that it has never returned.
    fn take(&mut self, directory: &Path) -> u16 {
        let is_free = |port: &u16| {
            let address = (Ipv4Addr::LOCALHOST, *port);
            TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
        };
        loop {
            if let Some(port) = self.unused.find(is_free) {
                return port;
            }
            self.lock_block(directory);
        }
    }

    fn lock_block(&mut self, directory: &Path) {
        fs::create_dir_all(directory).unwrap();
        let blocks = PORTS.step_by(BLOCK_SIZE.into());
        let count = blocks.len();
        // Each process begins elsewhere, so that the port of an ended test rests, and two checkouts rarely meet.
        let skipped = std::process::id() as usize % count;
        let locked = blocks.cycle().skip(skipped).take(count).find_map(|first| {
            let file = File::create(directory.join(first.to_string())).unwrap();
            file.try_lock().is_ok().then_some((file, first))
        });
        let (file, first) = locked.expect("a block of ports that no test holds");
        self.locks.push(file);
        self.unused = first..first + BLOCK_SIZE;
    }
}

/// Returns ports that are free for TCP and UDP, and reserves them until this process ends.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    static RESERVATION: Mutex<Reservation> = Mutex::new(Reservation::new());
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ports");
    let mut reservation = RESERVATION.lock();
    [(); N].map(|()| reservation.take(&directory))
}

#[test]
fn two_reservations_share_no_block() {
    let directory = tempfile::tempdir().unwrap();
    let mut reservations = [Reservation::new(), Reservation::new()];
    let mut seen = std::collections::BTreeSet::new();
    for turn in 0..4 {
        let reservation = &mut reservations[turn % 2];
        reservation.lock_block(directory.path());
        assert!(reservation.unused.clone().all(|port| seen.insert(port)));
    }
}
