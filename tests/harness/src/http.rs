//! A small blocking HTTP/1.1 client with keep-alive and a timeout for each request.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

/// A connection to an HTTP server.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    /// Received bytes that no response has used yet.
    buffer: Vec<u8>,
    deadline: Instant,
    /// The header with the token of all requests, or nothing.
    token_header: String,
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header. The case of the name doesn't matter.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let found = headers.find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// The value of `X-Consul-Index`, or 0 without one.
    pub fn index(&self) -> u64 {
        let text = self.header("x-consul-index").unwrap_or_default();
        text.parse().unwrap_or(0)
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON, or null if it isn't JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }
}

/// Sends a request on a new connection and reads the response.
///
/// # Errors
/// If no complete response arrives within the timeout.
pub fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
    timeout: Duration,
) -> Result<Response> {
    Client::connect(address)?.request(method, path, body, timeout)
}

impl Client {
    /// Connects to a server.
    ///
    /// # Errors
    /// If the connection can't be established.
    pub fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            buffer: Vec::new(),
            deadline: Instant::now(),
            token_header: String::new(),
        })
    }

    /// Sends a token with all requests.
    #[must_use]
    pub fn with_token(self, token: Option<&str>) -> Self {
        let token_header = token.map(|token| format!("X-Consul-Token: {token}\r\n"));
        Self { token_header: token_header.unwrap_or_default(), ..self }
    }

    /// Sends a request and reads the response. After an error the connection can't be used again.
    ///
    /// # Errors
    /// If no complete response arrives within the timeout. The server may have handled the request all the same.
    pub fn request(
        &mut self,
        method: &str,
        path: &str,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Response> {
        self.deadline = Instant::now() + timeout;
        self.stream.set_write_timeout(Some(timeout))?;
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{}Content-Length: {}\r\n\r\n",
            self.token_header,
            body.len()
        );
        let mut request = head.into_bytes();
        request.extend_from_slice(body);
        self.stream.write_all(&request)?;
        let mut answer = self.read_head()?;
        let is_chunked = answer
            .header("transfer-encoding")
            .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"));
        answer.body = if is_chunked {
            self.read_chunks()?
        } else {
            let length = answer.header("content-length").unwrap_or("0");
            let length = length.parse().map_err(invalid_data)?;
            self.read_exact(length)?
        };
        Ok(answer)
    }

    fn read_head(&mut self) -> Result<Response> {
        let status = self.read_line()?;
        let status = status.split(' ').nth(1).unwrap_or_default();
        let status = status.parse().map_err(invalid_data)?;
        let mut headers = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                return Ok(Response { status, headers, body: Vec::new() });
            }
            let (name, value) = line.split_once(':').ok_or_else(|| invalid_data(&line))?;
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
    }

    fn read_chunks(&mut self) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let size = usize::from_str_radix(&self.read_line()?, 16).map_err(invalid_data)?;
            body.extend(self.read_exact(size)?);
            self.read_line()?;
            if size == 0 {
                return Ok(body);
            }
        }
    }

    /// Reads a line and returns it without its CR LF.
    fn read_line(&mut self) -> Result<String> {
        let mut searched = 0;
        loop {
            let mut pairs = self.buffer[searched..].windows(2);
            if let Some(end) = pairs.position(|pair| pair == b"\r\n") {
                let mut line = self.read_exact(searched + end + 2)?;
                line.truncate(searched + end);
                return String::from_utf8(line).map_err(invalid_data);
            }
            searched = self.buffer.len().saturating_sub(1);
            self.fill_buffer()?;
        }
    }

    fn read_exact(&mut self, length: usize) -> Result<Vec<u8>> {
        while self.buffer.len() < length {
            self.fill_buffer()?;
        }
        let rest = self.buffer.split_off(length);
        Ok(std::mem::replace(&mut self.buffer, rest))
    }

    fn fill_buffer(&mut self) -> Result<()> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        // A timeout of zero is an error; the minimum lets an expired deadline fail in `read`.
        self.stream.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        let mut scratch = [0; 64 * 1024];
        match self.stream.read(&mut scratch)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            n => {
                self.buffer.extend_from_slice(&scratch[..n]);
                Ok(())
            }
        }
    }
}

fn invalid_data(reason: impl ToString) -> Error {
    Error::new(ErrorKind::InvalidData, reason.to_string())
}
