//! One call of `Status.Peers`, on a connection of its own.

use std::net::SocketAddr;
use std::time::Duration;

use rpc::{Dialer, HashicorpProtocol};
use tls::Tls;
use wire::msgpack::{DecodeError, Decoder};

use crate::framing::{CallHeader, EMPTY_BODY, Splitter};
use crate::reader::{self, Reader};

/// The timeout of the whole call.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The largest response.
const RESPONSE_MAX: usize = 64 << 10;

/// Returns the `ip:port` of the Raft peers that a HashiCorp server of `datacenter` knows. It needs no token and no leader.
///
/// # Errors
/// The reason, if the server doesn't answer within three seconds or answers with an error.
pub async fn peers(
    address: SocketAddr,
    tls: Option<Tls>,
    datacenter: &str,
) -> Result<Vec<String>, String> {
    let dialer = Dialer { tls, datacenter: datacenter.to_owned(), timeout: TIMEOUT };
    let call = async {
        let mut stream = dialer.dial(address, datacenter).await?;
        let header = CallHeader::request("Status.Peers", 1);
        let request = [&[HashicorpProtocol::Calls.byte()], &header[..], &EMPTY_BODY].concat();
        reader::write(&mut stream, &request).await?;
        let splitter = Splitter::new(CallHeader::VALUES, RESPONSE_MAX);
        Reader::new(stream, &[]).message(splitter, None).await
    };
    let message = tokio::time::timeout(TIMEOUT, Box::pin(call)).await;
    let message = message.map_err(|_| format!("no response within {TIMEOUT:?}"))??;
    let (header, body) = CallHeader::split(&message).map_err(|error| error.to_string())?;
    if !header.error.is_empty() {
        return Err(header.error);
    }
    decode_peers(&body).map_err(|error| format!("invalid response: {error}"))
}

fn decode_peers(body: &[u8]) -> Result<Vec<String>, DecodeError> {
    let mut decoder = Decoder::new(body);
    let mut peers = Vec::new();
    for _ in 0..decoder.array()?.unwrap_or(0) {
        peers.push(String::from_utf8_lossy(decoder.bytes()?).into_owned());
    }
    Ok(peers)
}
