//! The requests that a mock server reads.

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

/// A received request.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The request line and the headers as received, each with its line end.
    pub head: String,
    /// The body, without the framing of chunks.
    pub body: Vec<u8>,
}

impl Request {
    /// Returns the method and the target, as in `GET /v1/kv/a?stale=`.
    pub fn line(&self) -> String {
        format!("{} {}", self.method, self.target)
    }

    /// Returns the names and values of the headers.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let headers = self.head.lines().skip(1).filter_map(|line| line.split_once(':'));
        headers.map(|(name, value)| (name, value.trim()))
    }

    /// Returns the value of a header, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        let found = self.headers().find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map_or("", |(_, value)| value)
    }

    /// Returns a body that is text.
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    /// Reads the next request; `None` if the client closes the connection.
    pub(super) async fn read(input: &mut (impl AsyncBufRead + Unpin)) -> Option<Self> {
        let head = read_through(input, "\r\n\r\n").await? + "\r\n";
        let mut words = head.split(' ').map(str::to_owned);
        let mut request =
            Self { method: words.next()?, target: words.next()?, head, body: Vec::new() };
        if request.header("transfer-encoding").is_empty() {
            request.body = vec![0; request.header("content-length").parse().unwrap_or(0)];
            input.read_exact(&mut request.body).await.ok()?;
            return Some(request);
        }
        loop {
            let size = usize::from_str_radix(&read_through(input, "\r\n").await?, 16).unwrap();
            let mut chunk = vec![0; size + 2];
            input.read_exact(&mut chunk).await.ok()?;
            if size == 0 {
                return Some(request);
            }
            request.body.extend_from_slice(&chunk[..size]);
        }
    }
}

/// Reads lines through `end`, and returns the text before it.
async fn read_through(input: &mut (impl AsyncBufRead + Unpin), end: &str) -> Option<String> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end.as_bytes()) {
        if input.read_until(b'\n', &mut bytes).await.ok()? == 0 {
            return None;
        }
    }
    bytes.truncate(bytes.len() - end.len());
    String::from_utf8(bytes).ok()
}
