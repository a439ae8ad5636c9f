//! Reads the requests of our own endpoints, which derive `Deserialize`, by the rules of all other requests.
//!
//! Unlike `serde_json`, those rules ignore the case of a field's name, take `null` as the default, let the last of two
//! equal fields win, and name the field in an error.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::{fmt, vec};

use serde::de::value::SeqDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};

use super::{DecodeError, Reader, decode};

/// Decodes the next value as a type of the crate `bodies`.
pub(crate) fn deserialize<T: DeserializeOwned>(reader: &mut Reader<'_>) -> Result<T, DecodeError> {
    deserialize_bounded(reader, usize::MAX)
}

/// Like [`deserialize`], with at most `entries_max` entries in each list and map.
pub(crate) fn deserialize_bounded<T: DeserializeOwned>(
    reader: &mut Reader<'_>,
    entries_max: usize,
) -> Result<T, DecodeError> {
    T::deserialize(Source { json: reader.raw()?, entries_max })
}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Value(message.to_string())
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        Self::UnknownField(known).in_field(name)
    }
}

impl From<bodies::InvalidField> for DecodeError {
    fn from(bodies::InvalidField { field, expected }: bodies::InvalidField) -> Self {
        Self::Value(format!("expected {expected}")).in_field(field)
    }
}

/// One value whose syntax is valid.
#[derive(Clone, Copy)]
struct Source<'a> {
    json: &'a [u8],
    entries_max: usize,
}

/// A member of an object.
struct Member<'a> {
    /// The name that the type gets: that of its field, if the spelling differs only in case.
    key: Cow<'a, str>,
    /// The name in the request.
    name: Cow<'a, str>,
    value: Source<'a>,
}

impl<'a> Source<'a> {
    /// Returns the next value of a reader within this one.
    fn part(self, reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self { json: reader.raw()?, ..self })
    }

    fn check_room(self, entries: usize) -> Result<(), DecodeError> {
        if entries < self.entries_max {
            return Ok(());
        }
        Err(DecodeError::Value(format!("expected at most {} entries", self.entries_max)))
    }

    fn elements(self) -> Result<Vec<Self>, DecodeError> {
        let mut elements = Vec::new();
        let add = |reader: &mut Reader<'a>| {
            self.check_room(elements.len())?;
            elements.push(self.part(reader)?);
            Ok(())
        };
        decode(self.json, |reader| reader.list(add))?;
        Ok(elements)
    }

    fn entries(self) -> Result<Members<'a>, DecodeError> {
        let mut entries = Vec::new();
        let add = |reader: &mut Reader<'a>, name: &Cow<'a, str>| {
            self.check_room(entries.len())?;
            entries.push(Member {
                key: name.clone(),
                name: name.clone(),
                value: self.part(reader)?,
            });
            Ok(())
        };
        decode(self.json, |reader| reader.members(add))?;
        Ok(Members::new(entries))
    }

    /// Returns the last member for each field. The last unknown one stands for all, which a type refuses or skips.
    fn fields(self, known: &'static [&'static str]) -> Result<Members<'a>, DecodeError> {
        let mut fields = BTreeMap::new();
        let add = |reader: &mut Reader<'a>, name: &Cow<'a, str>| {
            let field = known.iter().copied().find(|field| field.eq_ignore_ascii_case(name));
            let key = field.map_or_else(|| name.clone(), Cow::Borrowed);
            fields.insert(field, Member { key, name: name.clone(), value: self.part(reader)? });
            Ok(())
        };
        decode(self.json, |reader| reader.members(add))?;
        Ok(Members::new(fields.into_values().collect()))
    }
}

impl<'a> IntoDeserializer<'a, DecodeError> for Source<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> de::Deserializer<'a> for Source<'a> {
    type Error = DecodeError;

    /// Reads a value of any type with `serde_json`, which refuses more than 128 levels.
    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let mut deserializer = serde_json::Deserializer::from_slice(self.json);
        deserializer.deserialize_any(visitor).map_err(de::Error::custom)
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.json.trim_ascii() == b"null" {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_bool(decode(self.json, Reader::bool)?.unwrap_or_default())
    }

    fn deserialize_u64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_u64(decode(self.json, Reader::u64)?.unwrap_or_default())
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_str(&decode(self.json, Reader::string)?.unwrap_or_default())
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(SeqDeserializer::new(self.elements()?.into_iter()))
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.entries()?)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.fields(fields)?)
    }

    // No request has these types.
    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i8 i16 i32 i64 i128 u8 u16 u32 u128 f32 f64 char str bytes byte_buf
        unit unit_struct newtype_struct tuple tuple_struct enum identifier
    }
}

/// The members of an object, as a type reads them.
struct Members<'a> {
    rest: vec::IntoIter<Member<'a>>,
    /// The member whose key was read last.
    current: Option<Member<'a>>,
}

impl<'a> Members<'a> {
    fn new(members: Vec<Member<'a>>) -> Self {
        Self { rest: members.into_iter(), current: None }
    }
}

impl<'a> MapAccess<'a> for Members<'a> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'a>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DecodeError> {
        self.current = self.rest.next();
        let Some(member) = &self.current else { return Ok(None) };
        seed.deserialize((*member.key).into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DecodeError> {
        let member = self.current.take().expect("a type reads a key before its value");
        seed.deserialize(member.value).map_err(|error| error.in_field(&member.name))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
    struct Strict {
        name: String,
        is_on: Option<bool>,
        parts: Vec<Lenient>,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Lenient {
        size: u64,
        counts: BTreeMap<String, u64>,
    }

    fn read(body: &str) -> Result<Strict, String> {
        let result = decode(body.as_bytes(), |reader| deserialize_bounded(reader, 2));
        result.map_err(|error| error.to_string())
    }

    #[test]
    fn a_body_is_read_like_those_of_consul() {
        let body = r#"{"NAME":"a","ison":false,"parts":[{"size":2.9,"x":[],"y":1,"Counts":{"K":1}},null]} rest"#;
        let parts = vec![Lenient { size: 2, counts: [("K".into(), 1)].into() }, Lenient::default()];
        assert_eq!(read(body), Ok(Strict { name: "a".into(), is_on: Some(false), parts }));
        for body in ["null", "\u{feff}{}", r#"{"Name":"a","name":null,"IsOn": null,"Parts":null}"#]
        {
            assert_eq!(read(body), Ok(Strict::default()), "{body}");
        }
    }

    #[test]
    fn an_error_names_the_field_and_the_cause() {
        for (body, expected) in [
            ("", "EOF"),
            ("[]", "expected an object, found a list"),
            (r#"{"Name":x}"#, "unexpected 'x' at byte 8"),
            (r#"{"Nmae":"a"}"#, r#"field "Nmae": expected Name, IsOn or Parts"#),
            (
                r#"{"parts":[{"Size":"1"}]}"#,
                r#"field "parts.Size": expected a number, found a string"#,
            ),
            (r#"{"Parts":[{},{},{}]}"#, r#"field "Parts": expected at most 2 entries"#),
            (
                r#"{"Parts":[{"Counts":{"a":1,"b":1,"c":1}}]}"#,
                r#"field "Parts.Counts": expected at most 2 entries"#,
            ),
        ] {
            assert_eq!(read(body), Err(expected.to_owned()), "{body}");
        }
    }
}
