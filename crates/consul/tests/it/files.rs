//! A low limit on open files, and output to a full disk.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use crate::process::Agent;

/// Opens an RPC connection and sends a ping (`docs/internals/rpc.md`). Returns `None` if the agent closes the connection.
fn call(address: SocketAddr) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&[4, 1, 6, 0, 0, 0, 0, 0, 0, 0, 0]).ok()?;
    let mut pong = [0; 9];
    stream.read_exact(&mut pong).ok()?;
    assert_eq!(pong, [7, 0, 0, 0, 0, 0, 0, 0, 0]);
    Some(stream)
}

#[test]
fn connections_leave_file_descriptors_for_the_log() {
    let dir = tempfile::tempdir().unwrap();
    // 256 descriptors are reserved; half of the others are for RPC, of which one address gets a quarter.
    let agent = Agent::start_with_file_limit(dir.path(), 256 + 64);
    let calls: Vec<_> = (0..20).filter_map(|_| call(agent.rpc_address)).collect();
    assert_eq!(calls.len(), 8, "{}", agent.log());
    agent.request_ok("PUT", "/v1/kv/key", b"value");
}

#[test]
fn a_result_that_cannot_be_written_is_a_failure() {
    let mut version = crate::process::program();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let output = version.arg("version").stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(output.stderr, b"Error writing to standard output: no space left on device\n");
}
