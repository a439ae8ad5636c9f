//! The messages of a call: a header and a body, two MessagePack values without a length.

use bytes::{Buf as _, Bytes};
use model::Text;
use wire::msgpack::{DecodeError, DecodeErrorKind, Decoder, Encoder};

/// The longest name of a method. Responses and logs repeat it.
const METHOD_MAX: usize = 128;

/// The body of a response with an error, and of a request without arguments: an empty map.
pub(crate) const EMPTY_BODY: Bytes = Bytes::from_static(&[0x80]);

/// Why bytes are no message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// They are not MessagePack, or not a header.
    #[error(transparent)]
    Invalid(#[from] DecodeError),
    /// The message is longer than this limit.
    #[error("the message has more than {0} bytes")]
    TooLong(usize),
    /// The name of the method is too long, or not ASCII.
    #[error("invalid method name")]
    Method,
}

/// Collects consecutive MessagePack values from the pieces in which they arrive.
///
/// It resumes where the last piece ended, so its work is linear. Between messages it has no buffer.
#[derive(Debug)]
pub struct Splitter {
    buffer: Vec<u8>,
    /// The end of the last complete scalar, or start of a container.
    scanned: usize,
    /// The number of values that are still to begin, nested ones included.
    missing: u64,
    values: u8,
    size_max: usize,
}

impl Splitter {
    /// Creates a splitter for messages of so many values, and at most `size_max` bytes.
    pub fn new(values: u8, size_max: usize) -> Self {
        Self { buffer: Vec::new(), scanned: 0, missing: values.into(), values, size_max }
    }

    /// Returns the number of bytes of the incomplete message.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Takes bytes from the front of `input`, up to the end of a message. Returns the message if it is complete.
    ///
    /// # Errors
    /// If the message is invalid or too long. The splitter is of no use afterwards.
    pub fn push(&mut self, input: &mut &[u8]) -> Result<Option<Bytes>, FramingError> {
        let before = self.buffer.len();
        let count = input.len().min(self.size_max - before);
        self.buffer.extend_from_slice(&input[..count]);
        self.scan()?;
        if self.missing > 0 {
            *input = &input[count..];
            let is_full = self.buffer.len() == self.size_max;
            return if is_full { Err(FramingError::TooLong(self.size_max)) } else { Ok(None) };
        }
        *input = &input[self.scanned - before..];
        self.buffer.truncate(self.scanned);
        let complete = std::mem::replace(self, Self::new(self.values, self.size_max));
        Ok(Some(complete.buffer.into()))
    }

    fn scan(&mut self) -> Result<(), DecodeError> {
        let start = self.scanned;
        let mut decoder = Decoder::new(&self.buffer[start..]);
        let outcome = decoder.skip_values(&mut self.missing);
        self.scanned += decoder.position();
        match outcome {
            Err(error) if error.problem != DecodeErrorKind::Eof => {
                Err(DecodeError { offset: start + error.offset, ..error })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// The header of a request or response.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CallHeader {
    /// The method, such as `KVS.Get`.
    pub method: Text,
    /// The number that the response repeats.
    pub sequence: u64,
    /// The error of a response; empty if there is none.
    pub error: String,
}

impl CallHeader {
    /// The number of values in a message: the header and the body.
    pub const VALUES: u8 = 2;

    /// Splits a message into its header and its body.
    ///
    /// # Errors
    /// If the message doesn't start with a header.
    pub fn split(mut message: Bytes) -> Result<(Self, Bytes), FramingError> {
        let mut header = Self::default();
        let mut decoder = Decoder::new(&message);
        decoder.fields(&["ServiceMethod", "Seq", "Error"], |decoder, field| {
            match field {
                0 => {
                    let name = decoder.bytes()?;
                    if name.len() > METHOD_MAX || !name.iter().all(u8::is_ascii_graphic) {
                        return Err(FramingError::Method);
                    }
                    header.method = name.into();
                }
                1 => header.sequence = decoder.uint()?,
                _ => header.error = String::from_utf8_lossy(decoder.bytes()?).into_owned(),
            }
            Ok(())
        })?;
        message.advance(decoder.position());
        Ok((header, message))
    }

    /// Encodes the header of a request.
    pub fn request(method: &str, sequence: u64) -> Bytes {
        let mut out = Vec::with_capacity(64);
        let mut encoder = Encoder::new(&mut out);
        encoder.map_len(2).raw(b"Seq").uint(sequence);
        encoder.raw(b"ServiceMethod").raw(method.as_bytes());
        out.into()
    }

    /// Returns the response to this request, from the encoded body or the text of an error.
    pub fn respond(self, result: Result<Vec<u8>, String>) -> Response {
        let (body, error) = match result {
            Ok(body) => (body, String::new()),
            // An empty text would mean success.
            Err(error) if error.is_empty() => (EMPTY_BODY.to_vec(), "unknown error".to_owned()),
            Err(error) => (EMPTY_BODY.to_vec(), error),
        };
        Response { header: Self { error, ..self }, body }
    }

    /// Appends it as the header of a response.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut encoder = Encoder::new(out);
        encoder.map_len(3).raw(b"Error").raw(self.error.as_bytes()).raw(b"Seq").uint(self.sequence);
        encoder.raw(b"ServiceMethod").raw(&self.method);
    }
}

/// The response to a call.
#[derive(Debug)]
pub struct Response {
    /// Its header.
    pub header: CallHeader,
    /// Its encoded body.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the whole message.
    pub fn into_bytes(mut self) -> Vec<u8> {
        let mut header = Vec::new();
        self.header.encode(&mut header);
        self.body.splice(..0, header);
        self.body
    }
}

#[cfg(test)]
mod tests;
