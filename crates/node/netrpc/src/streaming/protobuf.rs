//! The wire format of Protocol Buffers.
//!
//! One small message is read, and rows are written straight from the model. `prost` would need a copy of each row in a type of its own.

/// The wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

/// The bytes are no message of Protocol Buffers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid protobuf message")]
pub struct ProtobufError;

/// The value of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Number(u64),
    /// A string or a message.
    Delimited(&'a [u8]),
    /// Of no field that is read.
    Fixed,
}

/// Takes the next field, with its number, from the front of `input`.
pub(super) fn next_field<'a>(
    input: &mut &'a [u8],
) -> Result<Option<(u64, Value<'a>)>, ProtobufError> {
    if input.is_empty() {
        return Ok(None);
    }
    let key = varint(input)?;
    let value = match key & 7 {
        VARINT => Value::Number(varint(input)?),
        DELIMITED => Value::Delimited(varint(input).and_then(|length| take(input, length))?),
        FIXED_64 => take(input, 8).map(|_| Value::Fixed)?,
        FIXED_32 => take(input, 4).map(|_| Value::Fixed)?,
        _ => return Err(ProtobufError),
    };
    Ok(Some((key >> 3, value)))
}

fn take<'a>(input: &mut &'a [u8], length: u64) -> Result<&'a [u8], ProtobufError> {
    usize::try_from(length).ok().and_then(|it| input.split_off(..it)).ok_or(ProtobufError)
}

fn varint(input: &mut &[u8]) -> Result<u64, ProtobufError> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = input.split_off_first().ok_or(ProtobufError)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(ProtobufError)
}

/// Appends fields to a message. Zero and empty values are left out.
pub(super) struct Writer<'a>(pub(super) &'a mut Vec<u8>);

impl Writer<'_> {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
    }

    pub(super) fn number(&mut self, field: u64, value: impl Into<u64>) -> &mut Self {
        let value = value.into();
        if value != 0 {
            self.varint(field << 3 | VARINT);
            self.varint(value);
        }
        self
    }

    pub(super) fn signed(&mut self, field: u64, value: i64) -> &mut Self {
        self.number(field, value.cast_unsigned())
    }

    pub(super) fn text(&mut self, field: u64, text: &[u8]) -> &mut Self {
        if text.is_empty() { self } else { self.texts(field, [&text]) }
    }

    /// Writes a repeated string. Invalid UTF-8 is replaced, since it would make the client reject the message.
    pub(super) fn texts<'t, T: AsRef<[u8]> + 't>(
        &mut self,
        field: u64,
        texts: impl IntoIterator<Item = &'t T>,
    ) -> &mut Self {
        for text in texts {
            let text = String::from_utf8_lossy(text.as_ref());
            self.varint(field << 3 | DELIMITED);
            self.varint(text.len() as u64);
            self.0.extend_from_slice(text.as_bytes());
        }
        self
    }

    /// Writes a message, also an empty one.
    pub(super) fn message(&mut self, field: u64, write: impl FnOnce(&mut Self)) -> &mut Self {
        self.varint(field << 3 | DELIMITED);
        let start = self.0.len();
        write(self);
        let end = self.0.len();
        self.varint((end - start) as u64);
        let length_size = self.0.len() - end;
        self.0[start..].rotate_right(length_size);
        self
    }
}
