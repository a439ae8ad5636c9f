//! The result of a call.

use std::io;

use model::ReadResponse;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::compact::{self, DecodeError, EncodeError};

use crate::failure::{Failure, generalize};
use crate::format::receive;
use crate::{Response, ServerError};

/// A result that is ready to be encoded.
#[derive(Debug)]
pub struct Reply<T = Response> {
    pub(crate) result: Result<T, Failure>,
}

/// What a successful call returns.
pub trait ReplyValue: Serialize + DeserializeOwned + Send + 'static {
    /// Rewrites it so that every receiver decodes it.
    fn before_sending(&mut self) {}
}

impl ReplyValue for Response {
    /// An error within a response has one of the kinds that every release has.
    fn before_sending(&mut self) {
        use ReadResponse as R;
        if let Self::Read(read) = self
            && let R::QueryGet(Err(error))
            | R::QueryExecute(Err(error))
            | R::QueryExecuteRemote(Err(error))
            | R::QueryExplain(Err(error))
            | R::MatchingServices(Err(error)) = &mut read.response
        {
            *error = generalize(error.clone());
        }
    }
}

impl<T: ReplyValue> Reply<T> {
    /// Prepares a result.
    pub fn new(mut result: Result<T, ServerError>) -> Self {
        if let Ok(value) = &mut result {
            value.before_sending();
        }
        Self { result: result.map_err(Failure::from) }
    }

    /// Appends the encoding to `out`. Without `out`, it only measures the reply.
    ///
    /// # Errors
    /// As soon as the encoding exceeds `size_max` bytes.
    pub fn write(&self, out: Option<&mut Vec<u8>>, size_max: usize) -> Result<(), EncodeError> {
        compact::write_tagged(&mut BoundedWriter { out, remaining: size_max }, &self.result)
    }

    /// Decodes a result.
    ///
    /// # Errors
    /// If the bytes are no result of this type.
    pub fn decode(bytes: &[u8]) -> Result<Result<T, ServerError>, DecodeError> {
        Ok(receive::<Result<T, Failure>>(bytes)?.map_err(ServerError::from))
    }
}

/// The only writer of replies, since each type of writer adds a copy of all their encoders to the program.
struct BoundedWriter<'a> {
    out: Option<&'a mut Vec<u8>>,
    remaining: usize,
}

impl io::Write for BoundedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remaining = self.remaining.checked_sub(bytes.len()).ok_or(io::ErrorKind::WriteZero)?;
        if let Some(out) = &mut self.out {
            out.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
