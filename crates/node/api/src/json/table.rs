//! Tables that declare each key of an object once, for the encoder and the decoder.
//!
//! ```text
//! table!(Encode, Decode for ServiceIdentity {
//!     name = "ServiceName",
//!     datacenters = "Datacenters" write(omit_empty),
//! });
//! ```
//!
//! The head names the traits: [`Encode`] or only [`EncodeFields`], and [`Decode`]. Keys are written in the order of the
//! rows. The type of a field decides its JSON, unless the row names a function:
//!
//! | row | meaning |
//! | --- | --- |
//! | `path = "Key" read(f)` | `f(reader)` returns the value, as [`ignore`] does |
//! | `path = "Key" write(f)` | `f(object, key, &value)` writes the field or leaves it out, as [`omit_empty`] does |
//! | `..path` | the keys of a field with a table of its own follow |
//! | `_ => f` | `f(reader, name)` gets the unknown keys, which are otherwise skipped |
//!
//! Objects whose keys are computed, or depend on the format of the response, use [`object`](super::object) and
//! [`Reader::object`] directly.

use model::{Text, Uuid, parse_uuid};

use super::decode::{DecodeError, Reader};
use super::encode::{Encode, Object};

/// A value that can be decoded from JSON. `null` is its default.
pub(crate) trait Decode: Default {
    /// Replaces the value by the next one of the reader.
    fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError>;

    /// Returns the next value of the reader.
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut value = Self::default();
        value.decode(reader).map(|()| value)
    }
}

/// The decoding half of a table.
pub(crate) trait DecodeFields {
    /// Decodes or skips the value of a key. The name is in lower case.
    fn decode_field(&mut self, reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError>;
}

/// The encoding half of a table.
pub(crate) trait EncodeFields {
    /// Writes the fields into an object, which may have further ones.
    fn encode_fields(&self, o: &mut Object<'_>);
}

/// Implements the traits in its head from rows; see the [module](self).
macro_rules! table {
    ($encode:ident, Decode for $type:ty { $($rows:tt)* }) => {
        table!($encode for $type { $($rows)* });
        table!(Decode for $type { $($rows)* });
    };
    (Encode for $type:ty { $($rows:tt)* }) => {
        table!(EncodeFields for $type { $($rows)* });

        impl $crate::json::Encode for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $crate::json::object(out, |o| $crate::json::EncodeFields::encode_fields(self, o));
            }
        }
    };
    (EncodeFields for $type:ty {
        $($($path:ident).+ = $key:literal $(read($read:ident))? $(write($write:ident))?,)*
        $(..$embedded:ident,)?
        $(_ => $unknown:ident,)?
    }) => {
        impl $crate::json::EncodeFields for $type {
            fn encode_fields(&self, o: &mut $crate::json::Object<'_>) {
                $(table!(@write o, $key, self.$($path).+ $(, $write)?);)*
                $($crate::json::EncodeFields::encode_fields(&self.$embedded, o);)?
            }
        }
    };
    (Decode for $type:ty {
        $($($path:ident).+ = $key:literal $(read($read:ident))? $(write($write:ident))?,)*
        $(..$embedded:ident,)?
        $(_ => $unknown:ident,)?
    }) => {
        impl $crate::json::DecodeFields for $type {
            fn decode_field(
                &mut self,
                reader: &mut $crate::json::Reader<'_>,
                name: &[u8],
            ) -> Result<(), $crate::json::DecodeError> {
                $(if name.eq_ignore_ascii_case($key.as_bytes()) {
                    return table!(@read reader, self.$($path).+ $(, $read)?);
                })*
                table!(@other reader, name $(, in self.$embedded)? $(, $unknown)?)
            }
        }
    };
    (@write $o:ident, $key:literal, $field:expr) => { $o.field($key, &$field) };
    (@write $o:ident, $key:literal, $field:expr, $write:ident) => { $write($o, $key, &$field) };
    (@read $reader:ident, $field:expr) => { $crate::json::Decode::decode(&mut $field, $reader) };
    (@read $reader:ident, $field:expr, $read:ident) => { $read($reader).map(|it| $field = it) };
    (@other $reader:ident, $name:ident) => { $reader.skip() };
    (@other $reader:ident, $name:ident, $unknown:ident) => { $unknown($reader, $name) };
    (@other $reader:ident, $name:ident, in $embedded:expr) => {
        $crate::json::DecodeFields::decode_field(&mut $embedded, $reader, $name)
    };
}
pub(crate) use table;

/// Skips a key that only responses have.
pub(crate) fn ignore<T: Default>(reader: &mut Reader<'_>) -> Result<T, DecodeError> {
    reader.skip().map(|()| T::default())
}

/// Leaves out a key that the encoder writes elsewhere, or only in some responses.
pub(crate) fn omit<T>(_: &mut Object<'_>, _: &'static str, _: &T) {}

/// Writes a text or a list unless it is empty.
pub(crate) fn omit_empty<T>(o: &mut Object<'_>, key: &'static str, value: &T)
where
    T: Encode + Default + PartialEq,
{
    if *value != T::default() {
        o.field(key, value);
    }
}

impl<T: DecodeFields + Default> Decode for T {
    fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        *self = Self::default();
        decode_object(self, reader)
    }
}

/// Is not generic, so that all tables share one copy of the parser.
fn decode_object(to: &mut dyn DecodeFields, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    reader.object(|reader, name| to.decode_field(reader, name)).map(drop)
}

macro_rules! values {
    ($($type:ty => $method:ident,)*) => { $(
        impl Decode for $type {
            fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
                reader.$method().map(|value| *self = value.unwrap_or_default())
            }
        }

        impl Decode for Option<$type> {
            fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
                reader.$method().map(|value| *self = value)
            }
        }
    )* };
}

values! {
    bool => bool,
    i64 => i64,
    u64 => u64,
    f64 => f64,
    Text => text,
    Vec<Text> => texts,
}

/// An empty string or `null` leaves the id as it is.
impl Decode for Uuid {
    fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        if let Some(text) = reader.text()?.filter(|text| !text.is_empty()) {
            let invalid = || DecodeError::Value("not a valid UUID".to_owned());
            *self = parse_uuid(&text).ok_or_else(invalid)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{decode, render};

    #[derive(Default)]
    struct Outer {
        name: Text,
        index: u64,
        child: Inner,
        embedded: Inner,
    }

    #[derive(Default)]
    struct Inner {
        port: i64,
        tags: Vec<Text>,
    }

    table!(Encode, Decode for Outer {
        name = "Name",
        index = "Index" read(ignore),
        child = "Child",
        ..embedded,
    });

    table!(Encode, Decode for Inner {
        port = "Port",
        tags = "Tags" write(omit_empty),
        _ => refuse,
    });

    fn refuse(_: &mut Reader<'_>, _: &[u8]) -> Result<(), DecodeError> {
        Err(DecodeError::Value("unknown".to_owned()))
    }

    #[test]
    fn one_table_serves_both_directions() {
        let empty = r#"{"Name":"","Index":0,"Child":{"Port":0},"Port":0}"#;
        for (body, expected) in [
            (
                r#"{"tags":["a"],"PORT":1,"child":{"Port":2},"Name":"x"}"#,
                r#"{"Name":"x","Index":0,"Child":{"Port":2},"Port":1,"Tags":["a"]}"#,
            ),
            ("null", empty),
            (r#"{"Index":"any value"}"#, empty),
            // The last of several values wins as a whole.
            (r#"{"Name":"x","Name":null,"Child":{"Port":2},"Child":{}}"#, empty),
            (r#"{"Other":1}"#, r#"field "Other": unknown"#),
            (
                r#"{"Child":{"port":"1"}}"#,
                r#"field "Child.port": expected a number, found a string"#,
            ),
        ] {
            let text = match decode(body.as_bytes(), Outer::read) {
                Ok(value) => String::from_utf8(render(&value, false)).unwrap(),
                Err(error) => error.to_string(),
            };
            assert_eq!(text, expected, "{body}");
        }
    }
}
