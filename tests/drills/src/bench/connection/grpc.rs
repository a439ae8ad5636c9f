//! A client of gRPC with one call at a time: `doc/PROTOCOL-HTTP2.md` in gRPC's repository, over HTTP/2 (RFC 9113) with
//! HPACK (RFC 7541).
//!
//! The crate `h2` needs an executor, and this generator is one loop over epoll that shares its cores with the servers.
//! The client counts no windows, since a request is far below the server's 64 KiB, and a connection receives less than
//! [`WINDOW`]. It decodes no headers, since a call that fails has no message.

use anyhow::{Result, bail, ensure};

use super::length_of;

/// The types of frames, and their flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const FRAME_HEADER: usize = 9;
const PAYLOAD_MAX: usize = 16_384;
const WINDOW: u32 = 1 << 30;

/// A message begins with the flag of compression and its length.
const MESSAGE_PREFIX: usize = 5;

/// `:method POST` and `:scheme http` in HPACK's static table.
const POST_HTTP: [u8; 2] = [0x80 | 3, 0x80 | 6];

/// The four newest entries of HPACK's dynamic table, the oldest first.
const LAST_HEADERS: [u8; 4] = [0x80 | 65, 0x80 | 64, 0x80 | 63, 0x80 | 62];

#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    calls: u32,
    /// The method of the last call.
    path: &'static str,
    is_streaming: bool,
    /// The beginning of a frame.
    input: Vec<u8>,
    /// What has arrived of the next message.
    message: Vec<u8>,
    /// Frames that go out with the next request.
    acknowledgements: Vec<u8>,
}

/// Returns the connection preface (RFC 9113, section 3.4). The server responds with its settings.
pub(super) fn greeting() -> Vec<u8> {
    let mut out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frame(&mut out, SETTINGS, 0, 0, b"");
    frame(&mut out, WINDOW_UPDATE, 0, 0, &WINDOW.to_be_bytes());
    out
}

impl Client {
    /// Appends the acknowledgements of the server's settings and pings.
    pub(super) fn acknowledge(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.acknowledgements);
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    /// Appends a call that stays open. Each message of the server is then a response.
    pub(super) fn open_stream(&mut self, path: &'static str, message: &[u8], out: &mut Vec<u8>) {
        self.is_streaming = true;
        self.call(path, message, out);
    }

    /// Appends a call.
    pub(super) fn call(&mut self, path: &'static str, message: &[u8], out: &mut Vec<u8>) {
        let stream = self.calls * 2 + 1;
        self.calls += 1;
        let mut headers = POST_HTTP.to_vec();
        if self.path == path {
            headers.extend(LAST_HEADERS);
        } else {
            self.path = path;
            new_header(&mut headers, ":path", path);
            new_header(&mut headers, ":authority", "localhost");
            new_header(&mut headers, "content-type", "application/grpc");
            new_header(&mut headers, "te", "trailers");
        }
        frame(out, HEADERS, END_HEADERS, stream, &headers);
        let body = [&[0][..], &length_of(message), message].concat();
        let mut pieces = body.chunks(PAYLOAD_MAX).peekable();
        while let Some(piece) = pieces.next() {
            let is_end = pieces.peek().is_none() && !self.is_streaming;
            frame(out, DATA, if is_end { END_STREAM } else { 0 }, stream, piece);
        }
    }

    /// Adds received bytes, and returns the message once the response is complete.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut input = std::mem::take(&mut self.input);
        input.extend(bytes);
        let (mut start, mut response) = (0, None);
        while let Some(&[high, middle, low, kind, flags]) = input[start..].first_chunk() {
            let end = start + FRAME_HEADER + u32::from_be_bytes([0, high, middle, low]) as usize;
            let Some(payload) = input.get(start + FRAME_HEADER..end) else { break };
            response = self.take_frame(kind, flags, payload)?.or(response);
            start = end;
        }
        input.drain(..start);
        self.input = input;
        Ok(response)
    }

    fn take_frame(&mut self, kind: u8, flags: u8, payload: &[u8]) -> Result<Option<Vec<u8>>> {
        match kind {
            SETTINGS if flags & ACK == 0 => {
                frame(&mut self.acknowledgements, SETTINGS, ACK, 0, b"");
                if self.calls == 0 {
                    return Ok(Some(Vec::new()));
                }
            }
            PING if flags & ACK == 0 => frame(&mut self.acknowledgements, PING, ACK, 0, payload),
            DATA => {
                self.message.extend(payload);
                if self.is_streaming {
                    return Ok(self.take_message());
                }
            }
            HEADERS if flags & END_STREAM != 0 => {
                let message = self.take_message();
                ensure!(message.is_some(), "the call {} has ended without a message", self.path);
                return Ok(message);
            }
            RST_STREAM | GOAWAY => {
                bail!("the server has aborted the call {}: {}", self.path, payload.escape_ascii())
            }
            _ => {}
        }
        Ok(None)
    }

    fn take_message(&mut self) -> Option<Vec<u8>> {
        let &[_, length @ ..] = self.message.first_chunk::<MESSAGE_PREFIX>()?;
        let end = MESSAGE_PREFIX + u32::from_be_bytes(length) as usize;
        let message = self.message.get(MESSAGE_PREFIX..end)?.to_vec();
        self.message.drain(..end);
        Some(message)
    }
}

/// Appends a header that enters the dynamic table (RFC 7541, section 6.2.1).
fn new_header(out: &mut Vec<u8>, name: &str, value: &str) {
    out.push(0x40);
    for text in [name, value] {
        assert!(text.len() < 127, "the length of {text} needs several bytes");
        out.push(length_of(text.as_bytes())[3]);
        out.extend(text.as_bytes());
    }
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend(&length_of(payload)[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}

#[cfg(test)]
mod tests {
    use super::super::tests::hex;
    use super::*;

    // What etcd 3.4.16 has sent, with a line for each frame.
    const PUT_RESPONSE: &str = "
        000004 08 00 00000000 0000000b
        000008 06 00 00000000 02041010090e0707
        00000e 01 04 00000001 885f8b1d75d0620d263d4c4d6564
        000021 00 00 00000001 00 0000001c 0a1a08b298eaf1948386fccd0110cdd2918bd2b881cf8e0118022002
        000018 01 05 00000001 40889acac8b21234da8f013040899acac8b5254207317f00";
    const REFUSAL: &str = "
        000020 01 05 00000005 88c07f0001337f00972a49220b6772d9714ea5f4a190a5474a95d87ee690b27f";
    const WATCH_CREATED: &str = "
        000002 01 04 00000007 88c2
        000023 00 00 00000007 00 0000001e 0a1a08b298eaf1948386fccd0110cdd2918bd2b881cf8e01180220021801";

    #[test]
    fn a_header_is_that_of_appendix_c_2_1_of_hpack() {
        let mut out = Vec::new();
        new_header(&mut out, "custom-key", "custom-header");
        assert_eq!(out, hex("400a 6375 7374 6f6d 2d6b 6579 0d63 7573 746f 6d2d 6865 6164 6572"));
    }

    #[test]
    fn a_second_call_has_the_next_stream_and_refers_to_the_headers_of_the_first() {
        let (mut client, mut out) = (Client::default(), Vec::new());
        client.call("/a/B", b"", &mut Vec::new());
        client.call("/a/B", b"\x07", &mut out);
        let frames = "000006 01 04 00000003 8386c1c0bfbe  000006 00 01 00000003 00 00000001 07";
        assert_eq!(out, hex(frames));
    }

    #[test]
    fn a_response_is_complete_at_its_last_byte_however_it_is_cut() {
        for (capture, is_streaming, length) in
            [(PUT_RESPONSE, false, 28), (WATCH_CREATED, true, 30)]
        {
            let bytes = hex(capture);
            for cut in 0..bytes.len() {
                let mut client = Client { calls: 1, is_streaming, ..Client::default() };
                assert_eq!(client.decode(&bytes[..cut]).unwrap(), None);
                let message = client.decode(&bytes[cut..]).unwrap().unwrap();
                assert_eq!((message.len(), &message[..2]), (length, &[0x0a, 0x1a][..]));
            }
        }
    }

    #[test]
    fn a_ping_is_acknowledged_and_a_refusal_is_an_error() {
        let (mut client, mut out) = (Client::default(), Vec::new());
        client.decode(&hex(PUT_RESPONSE)).unwrap();
        client.acknowledge(&mut out);
        assert_eq!(out, hex("000008 06 01 00000000 02041010090e0707"));
        assert!(client.decode(&hex(REFUSAL)).is_err());
    }
}
