//! The encodings of Go's basic types, lists, maps and structs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{Secret, Text, TokenId, Uuid, parse_typed_uuid};
use wire::msgpack::{Decoder, Encoder};

/// How many bytes of lists and maps one byte of input may become. A nil of one byte stands for a whole struct.
const GROWTH_MAX: usize = 16;

/// The bytes that any input may become.
const ALLOWANCE: usize = 64 << 10;

/// Why a body can't be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// It is not MessagePack, or a value has another type.
    #[error("{0}")]
    Format(#[from] wire::msgpack::DecodeError),
    /// A value is invalid. The text doesn't quote it, since it may be a secret.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// Its lists would take far more memory than it has bytes.
    #[error("too many empty elements")]
    TooManyElements,
}

/// A body that is being decoded.
#[derive(Debug)]
pub struct Reader<'a> {
    pub(super) decoder: Decoder<'a>,
    bytes_left: usize,
}

impl Reader<'_> {
    /// Accounts for the memory of one more element.
    fn charge<T>(&mut self) -> Result<(), DecodeError> {
        let left = self.bytes_left.checked_sub(size_of::<T>());
        self.bytes_left = left.ok_or(DecodeError::TooManyElements)?;
        Ok(())
    }
}

/// A type with a MessagePack form.
pub trait Value: Sized {
    /// Appends it.
    fn encode(&self, out: &mut Encoder<'_>);

    /// Reads it; nil is the zero value.
    ///
    /// # Errors
    /// If the next value has another type, or is invalid.
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Encodes a body.
pub fn encode(value: &impl Value) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    value.encode(&mut Encoder::new(&mut bytes));
    bytes
}

/// Decodes a body.
///
/// # Errors
/// Unless the bytes are exactly one value of this type.
pub fn decode<T: Value>(bytes: &[u8]) -> Result<T, DecodeError> {
    let bytes_left = bytes.len().saturating_mul(GROWTH_MAX).saturating_add(ALLOWANCE);
    let mut input = Reader { decoder: Decoder::new(bytes), bytes_left };
    let value = T::decode(&mut input)?;
    input.decoder.finish()?;
    Ok(value)
}

/// The fields of a struct, which another struct may embed.
pub(super) trait Fields {
    fn field_count(&self) -> usize;

    /// Writes all fields, also those that are zero: Go's clients decode the response of a retry into that of the first try.
    fn encode_fields(&self, out: &mut Encoder<'_>);

    /// Reads the value of this key, and returns `false` if it has no such field.
    fn decode_field(&mut self, key: &[u8], input: &mut Reader<'_>) -> Result<bool, DecodeError>;
}

pub(super) fn encode_struct(fields: &impl Fields, out: &mut Encoder<'_>) {
    fields.encode_fields(out.map_len(fields.field_count()));
}

pub(super) fn decode_struct<T: Fields + Default>(input: &mut Reader<'_>) -> Result<T, DecodeError> {
    let mut fields = T::default();
    for _ in 0..input.decoder.map()?.unwrap_or(0) {
        let key = input.decoder.bytes()?;
        if !fields.decode_field(key, input)? {
            input.decoder.skip()?;
        }
    }
    Ok(fields)
}

macro_rules! scalars {
    ($($type:ty: |$it:ident, $out:ident| $encode:expr, |$input:ident| $decode:expr;)*) => {$(
        impl Value for $type {
            fn encode(&self, $out: &mut Encoder<'_>) {
                let $it = self;
                $encode;
            }

            fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let $input = &mut input.decoder;
                Ok($decode)
            }
        }
    )*};
}

scalars! {
    bool: |it, out| out.bool(*it), |input| input.bool()?;
    u64: |it, out| out.uint(*it), |input| input.uint()?;
    i64: |it, out| out.int(*it), |input| input.int()?;
    f64: |it, out| out.f64(*it), |input| input.f64()?;
    // Negative counts and durations are zero.
    usize: |it, out| out.uint(*it as u64), |input| input.int()?.try_into().unwrap_or(0);
    Duration: |it, out| out.int(it.as_nanos().try_into().unwrap_or(i64::MAX)),
        |input| Duration::from_nanos(input.int()?.try_into().unwrap_or(0));
    Text: |it, out| out.raw(it), |input| input.bytes()?.into();
    TokenId: |it, out| out.raw(&it.0), |input| TokenId(input.bytes()?.into());
    Secret: |it, out| out.raw(&it.0), |input| Secret(input.bytes()?.into());
    String: |it, out| out.raw(it.as_bytes()), |input| String::from_utf8_lossy(input.bytes()?).into();
    model::TokenKind: |it, out| out.raw(it.name()), |input| Text::from(input.bytes()?).into();
}

/// The nil id is the empty string.
impl Value for Uuid {
    fn encode(&self, out: &mut Encoder<'_>) {
        let mut buffer = Self::encode_buffer();
        let text = if self.is_nil() { "" } else { self.hyphenated().encode_lower(&mut buffer) };
        out.raw(text.as_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.decoder.bytes()? {
            b"" => Ok(Self::nil()),
            text => parse_typed_uuid(text).ok_or(DecodeError::Invalid("UUID")),
        }
    }
}

/// A pointer, or a list or map for which nil differs from empty.
impl<T: Value> Value for Option<T> {
    fn encode(&self, out: &mut Encoder<'_>) {
        match self {
            Some(value) => value.encode(out),
            None => _ = out.nil(),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if input.decoder.nil() { Ok(None) } else { T::decode(input).map(Some) }
    }
}

impl<T: Value> Value for Box<T> {
    fn encode(&self, out: &mut Encoder<'_>) {
        T::encode(self, out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.charge::<T>()?;
        T::decode(input).map(Self::new)
    }
}

impl<T: Value> Value for Arc<T> {
    fn encode(&self, out: &mut Encoder<'_>) {
        T::encode(self, out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.charge::<T>()?;
        T::decode(input).map(Self::new)
    }
}

impl<T: Value> Value for Vec<T> {
    fn encode(&self, out: &mut Encoder<'_>) {
        out.array_len(self.len());
        self.iter().for_each(|element| element.encode(out));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut list = Self::new();
        for _ in 0..input.decoder.array()?.unwrap_or(0) {
            input.charge::<T>()?;
            list.push(T::decode(input)?);
        }
        Ok(list)
    }
}

impl<K: Value + Ord, T: Value> Value for BTreeMap<K, T> {
    fn encode(&self, out: &mut Encoder<'_>) {
        out.map_len(self.len());
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut map = Self::new();
        for _ in 0..input.decoder.map()?.unwrap_or(0) {
            input.charge::<(K, T)>()?;
            map.insert(K::decode(input)?, T::decode(input)?);
        }
        Ok(map)
    }
}

/// Returns nil for an empty list or map, where clients tell them apart and `model` doesn't.
pub(crate) fn non_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}
