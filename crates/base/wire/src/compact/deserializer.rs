//! A serde deserializer that reads both forms of a struct as a sequence of its fields.
//!
//! That of `rmp_serde` reads them as sequences, maps and byte strings, so it compiles each type's decoder three times,
//! with an error path for every other kind of value. `docs/internals/design-decisions.md` has the sizes.
//! The price is that tags must arrive in the order in which the fields are declared, as every encoder writes them.

use std::fmt::Display;

use rmp_serde::decode::Error as Cause;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Error as _, Unexpected, Visitor};

use crate::msgpack::{self, Decoder};

/// The maximum nesting of arrays and maps, which bounds the stack. A variant with fields is a map.
const DEPTH_MAX: u16 = 128;

/// The most bytes of a received tag that an error quotes.
const TAG_SHOWN_MAX: usize = 64;

const NIL: u8 = 0xc0;
const BIN_8: u8 = 0xc4;

/// What happens to a field whose tag its struct doesn't have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownTags {
    Refuse,
    Skip,
}

/// Decodes the first value of `bytes`, and returns what follows it.
pub(super) fn decode<'de, T: Deserialize<'de>>(
    bytes: &'de [u8],
    unknown: UnknownTags,
) -> Result<(T, Decoder<'de>), Cause> {
    let mut deserializer = Deserializer { input: Decoder::new(bytes), depth: 0, unknown };
    let value = T::deserialize(&mut deserializer).map_err(|error| *error.0)?;
    Ok((value, deserializer.input))
}

/// An error of one word, which keeps the error path of each field short.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Error(Box<Cause>);

impl Error {
    #[cold]
    fn new(cause: Cause) -> Self {
        Self(Box::new(cause))
    }
}

impl de::Error for Error {
    #[cold]
    fn custom<T: Display>(message: T) -> Self {
        Self::new(Cause::Syntax(message.to_string()))
    }
}

impl From<msgpack::DecodeError> for Error {
    #[cold]
    fn from(error: msgpack::DecodeError) -> Self {
        Self::custom(error)
    }
}

struct Deserializer<'de> {
    input: Decoder<'de>,
    depth: u16,
    unknown: UnknownTags,
}

impl<'de> Deserializer<'de> {
    /// Returns the input unless its next value is nil, which [`Decoder`] would read as a zero value.
    #[inline]
    fn not_nil(&mut self) -> Result<&mut Decoder<'de>, Error> {
        if self.input.peek() == Some(NIL) {
            return Err(Error::custom("unexpected nil"));
        }
        Ok(&mut self.input)
    }

    #[inline(never)]
    fn uint(&mut self) -> Result<u64, Error> {
        Ok(self.not_nil()?.uint()?)
    }

    #[inline(never)]
    fn bytes(&mut self) -> Result<&'de [u8], Error> {
        Ok(self.not_nil()?.bytes()?)
    }

    /// Decodes an integer of 128 bits, which is written as 16 bytes.
    fn wide(&mut self) -> Result<u128, Error> {
        if self.input.peek() != Some(BIN_8) {
            return Err(Error::custom("expected an integer of 128 bits"));
        }
        self.bytes()?.try_into().map(u128::from_be_bytes).map_err(Error::custom)
    }

    #[inline(never)]
    fn array(&mut self) -> Result<Items<'_, 'de>, Error> {
        let len = self.not_nil()?.array()?;
        self.enter(len.unwrap_or(0))
    }

    #[inline(never)]
    fn map(&mut self) -> Result<Items<'_, 'de>, Error> {
        let len = self.not_nil()?.map()?;
        self.enter(len.unwrap_or(0))
    }

    fn is_at_map(&self) -> bool {
        matches!(self.input.peek(), Some(0x80..=0x8f | 0xde | 0xdf))
    }

    /// Starts a struct whose fields have these tags, in either form.
    #[inline(never)]
    fn fields(&mut self, tags: &'static [&'static str]) -> Result<Items<'_, 'de>, Error> {
        if !self.is_at_map() {
            return self.array();
        }
        Ok(Items { tags: Some(Tags { all: tags, next: 0, found: None }), ..self.map()? })
    }

    fn enter(&mut self, len: u32) -> Result<Items<'_, 'de>, Error> {
        // Each item has at least one byte, which bounds what a visitor reserves.
        if len as usize > self.input.remaining() {
            return Err(Error::new(Cause::LengthMismatch(len)));
        }
        self.descend()?;
        Ok(Items { deserializer: self, len, remaining: len, tags: None })
    }

    fn descend(&mut self) -> Result<(), Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::new(Cause::DepthLimitExceeded));
        }
        self.depth += 1;
        Ok(())
    }

    /// Starts an enum, which is either a name or a map from one name to the variant's fields.
    #[inline(never)]
    fn variant(&mut self) -> Result<Variant<'_, 'de>, Error> {
        let has_fields = self.is_at_map();
        if has_fields {
            if let Some(len @ (0 | 2..)) = self.input.map()? {
                return Err(Error::new(Cause::LengthMismatch(len)));
            }
            self.descend()?;
        }
        Ok(Variant { deserializer: self, has_fields })
    }
}

/// Implements methods of [`de::Deserializer`] by one other method, and ignores their further arguments.
macro_rules! forward {
    ($target:ident: $($method:ident($($argument:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Deserializer<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.input.nil() {
            return visitor.visit_unit();
        }
        match self.input.peek() {
            Some(0x00..=0x7f | 0xcc..=0xcf) => self.deserialize_u64(visitor),
            Some(0xd0..=0xd3 | 0xe0..=0xff) => visitor.visit_i64(self.input.int()?),
            Some(0xca | 0xcb) => visitor.visit_f64(self.input.f64()?),
            Some(0xc2 | 0xc3) => visitor.visit_bool(self.input.bool()?),
            Some(0x80..=0x8f | 0xde | 0xdf) => self.deserialize_map(visitor),
            Some(0x90..=0x9f | 0xdc | 0xdd) => self.deserialize_seq(visitor),
            Some(0xa0..=0xbf | 0xd9..=0xdb) => {
                let bytes = self.bytes()?;
                match str::from_utf8(bytes) {
                    Ok(text) => visitor.visit_borrowed_str(text),
                    Err(_) => visitor.visit_borrowed_bytes(bytes),
                }
            }
            Some(_) | None => visitor.visit_borrowed_bytes(self.bytes()?),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.uint()?)
    }

    forward!(deserialize_u64: deserialize_u8() deserialize_u16() deserialize_u32());

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(self.wide()?)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(self.wide()?.cast_signed())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.input.nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut items = self.array()?;
        let value = visitor.visit_seq(&mut items)?;
        items.finish().map(|()| value)
    }

    forward!(deserialize_seq: deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize));

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        tags: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut items = self.fields(tags)?;
        let value = visitor.visit_seq(&mut items)?;
        items.finish().map(|()| value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut items = self.map()?;
        let value = visitor.visit_map(&mut items)?;
        items.finish().map(|()| value)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.input.nil() {
            let is_skipping = self.unknown == UnknownTags::Skip;
            if is_skipping { self.fields(&[]) } else { self.array() }?.finish()?;
        }
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let depth = self.depth;
        let value = visitor.visit_enum(self.variant()?);
        self.depth = depth;
        value
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(<&str>::deserialize(self)?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.input.skip()?;
        visitor.visit_unit()
    }
}

/// The elements of an array, or the entries of a map.
struct Items<'a, 'de> {
    deserializer: &'a mut Deserializer<'de>,
    len: u32,
    remaining: u32,
    /// Set for a struct in the tagged form.
    tags: Option<Tags>,
}

/// The progress through the fields of a tagged struct.
struct Tags {
    all: &'static [&'static str],
    /// The position of the field that is asked for next.
    next: usize,
    /// The position of the field whose tag was read and whose value follows.
    found: Option<usize>,
}

impl Items<'_, '_> {
    /// Moves to the next item. `false` at the end, and for a field that a tagged struct lacks.
    #[inline(never)]
    fn advance(&mut self) -> Result<bool, Error> {
        let Some(tags) = &mut self.tags else {
            let has_item = self.remaining > 0;
            self.remaining -= u32::from(has_item);
            return Ok(has_item);
        };
        // Between members of one release, the next tag is the expected one.
        if tags.found.is_none()
            && self.remaining > 0
            && let Some(tag) = tags.all.get(tags.next)
            && self.deserializer.input.accept_short_string(tag)
        {
            (self.remaining, tags.next) = (self.remaining - 1, tags.next + 1);
            return Ok(true);
        }
        self.search_tag()
    }

    /// Reads tags until one belongs to a field that is still to come. Returns whether that is the next field.
    #[inline(never)]
    fn search_tag(&mut self) -> Result<bool, Error> {
        let Some(tags) = &mut self.tags else { return Ok(false) };
        let (passed, ahead) = tags.all.split_at(tags.next.min(tags.all.len()));
        while tags.found.is_none() && self.remaining > 0 {
            self.remaining -= 1;
            let tag = self.deserializer.bytes()?;
            let is_tag = |it: &&str| it.as_bytes() == tag;
            tags.found = ahead.iter().position(is_tag).map(|offset| tags.next + offset);
            if tags.found.is_none() {
                let tag = tag[..tag.len().min(TAG_SHOWN_MAX)].escape_ascii();
                if passed.iter().any(is_tag) {
                    return Err(Error::custom(format_args!("field `{tag}` is out of order")));
                } else if self.deserializer.unknown == UnknownTags::Refuse {
                    return Err(Error::custom(format_args!("unknown field `{tag}`")));
                }
                self.deserializer.input.skip()?;
            }
        }
        let asked = tags.next;
        tags.next += 1;
        Ok(tags.found.take_if(|found| *found == asked).is_some())
    }

    /// Fails if items remain, so that a field without a tag is never dropped silently.
    #[inline(never)]
    fn finish(mut self) -> Result<(), Error> {
        if self.remaining > 0 {
            self.search_tag()?;
        }
        self.deserializer.depth -= 1;
        match self.remaining {
            0 => Ok(()),
            remaining => Err(Error::new(Cause::LengthMismatch(self.len - remaining))),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    /// A derived visitor takes `None` for a missing field, and goes on to the next one if that has a default.
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        if !self.advance()? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.deserializer).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        self.remaining.try_into().ok()
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.deserializer)
    }

    fn size_hint(&self) -> Option<usize> {
        de::SeqAccess::size_hint(self)
    }
}

/// A variant of an enum.
struct Variant<'a, 'de> {
    deserializer: &'a mut Deserializer<'de>,
    has_fields: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    #[inline]
    fn fields(self) -> Result<&'a mut Deserializer<'de>, Error> {
        if !self.has_fields {
            return Err(Error::invalid_type(Unexpected::UnitVariant, &"a variant with fields"));
        }
        Ok(self.deserializer)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.deserializer)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_fields { <()>::deserialize(self.deserializer) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.fields()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_seq(self.fields()?, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_struct(self.fields()?, "", fields, visitor)
    }
}

#[cfg(test)]
mod tests;
