//! The result of a call, in each format.

use std::io;

use model::ReadResponse;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::compact::{self, DecodeError, EncodeError};

use crate::format::receive;
use crate::format1::errors::{generalize, recognize};
use crate::format2::Failure;
use crate::{Format, Response, ServerError};

/// A result that is ready to be encoded in one format.
#[derive(Debug)]
pub struct Reply<T = Response> {
    pub(crate) result: Result<T, SentError>,
    pub(crate) format: Format,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum SentError {
    One(ServerError),
    Two(Failure),
}

/// What a successful call returns.
pub trait ReplyValue: Serialize + DeserializeOwned + Send + 'static {
    /// Rewrites it as this format expresses it.
    fn before_sending(&mut self, _format: Format) {}

    /// Undoes [`Self::before_sending`].
    fn after_receiving(&mut self, _format: Format) {}
}

impl ReplyValue for Response {
    /// An error within a response has one of the kinds that every release has.
    fn before_sending(&mut self, _: Format) {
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
    /// Prepares a result for a member that reads this format.
    pub fn new(mut result: Result<T, ServerError>, format: Format) -> Self {
        if let Ok(value) = &mut result {
            value.before_sending(format);
        }
        let result = result.map_err(|error| match format {
            Format::One => SentError::One(error.map(generalize)),
            Format::Two => SentError::Two(error.into()),
        });
        Self { result, format }
    }

    /// Appends the encoding to `out`. Without `out`, it only measures the reply.
    ///
    /// # Errors
    /// As soon as the encoding exceeds `size_max` bytes.
    pub fn write(&self, out: Option<&mut Vec<u8>>, size_max: usize) -> Result<(), EncodeError> {
        let mut out = BoundedWriter { out, remaining: size_max };
        match self.format {
            Format::One => compact::write(&mut out, &self.result),
            Format::Two => compact::write_tagged(&mut out, &self.result),
        }
    }

    /// Decodes a result.
    ///
    /// # Errors
    /// If the bytes are no result of this type.
    pub fn decode(bytes: &[u8], format: Format) -> Result<Result<T, ServerError>, DecodeError> {
        let mut result = match format {
            Format::One => {
                receive::<Result<T, ServerError>>(bytes)?.map_err(|it| it.map(recognize))
            }
            Format::Two => receive::<Result<T, Failure>>(bytes)?.map_err(ServerError::from),
        };
        if let Ok(value) = &mut result {
            value.after_receiving(format);
        }
        Ok(result)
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
