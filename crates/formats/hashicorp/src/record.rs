//! Declarations of the structs that only the RPC has. Where a type of `model` has the right shape, the declaration only
//! names its fields.

use crate::{DecodeError, Reader, Writer};

/// The fields of a struct in a body, which another struct may embed.
pub trait Fields {
    /// Returns their number.
    fn field_count(&self) -> usize;

    /// Writes their keys and values.
    fn encode_fields(&self, out: &mut Writer<'_>);

    /// Reads the value of this key, and returns `false` if it has no such field.
    fn decode_field(&mut self, key: &[u8], input: &mut Reader<'_>) -> Result<bool, DecodeError>;
}

/// Writes the fields as a struct.
pub fn encode_struct(fields: &impl Fields, out: &mut Writer<'_>) {
    out.encoder.map_len(fields.field_count());
    fields.encode_fields(out);
}

/// Reads a struct into the fields, and skips unknown keys.
pub fn decode_struct(fields: &mut dyn Fields, input: &mut Reader<'_>) -> Result<(), DecodeError> {
    for _ in 0..input.decoder.map()?.unwrap_or(0) {
        let key = input.string()?;
        if !fields.decode_field(key, input)? {
            input.skip()?;
        }
    }
    Ok(())
}

/// Implements [`Fields`] from the paths of fields and their keys. `..field` is an embedded struct.
#[macro_export]
macro_rules! fields {
    ($type:ty { $($($path:ident).+ = $key:literal,)* $(..$($embedded:ident).+,)* }) => {
        impl $crate::record::Fields for $type {
            fn field_count(&self) -> usize {
                <[&str]>::len(&[$($key),*])
                    $(+ $crate::record::Fields::field_count(&self.$($embedded).+))*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn encode_fields(&self, out: &mut $crate::Writer<'_>) {
                $($crate::Encode::encode(&self.$($path).+, out.key($key));)*
                $($crate::record::Fields::encode_fields(&self.$($embedded).+, out);)*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn decode_field(
                &mut self,
                key: &[u8],
                input: &mut $crate::Reader<'_>,
            ) -> Result<bool, $crate::DecodeError> {
                $(if key == $key.as_bytes() {
                    self.$($path).+ = $crate::Decode::decode(input)?;
                    return Ok(true);
                })*
                $(if $crate::record::Fields::decode_field(&mut self.$($embedded).+, key, input)? {
                    return Ok(true);
                })*
                Ok(false)
            }
        }
    };
}

/// Like [`fields!`](crate::fields), for types that are values of their own.
#[macro_export]
macro_rules! objects {
    ($($type:ty { $($body:tt)* })*) => {$(
        $crate::fields!($type { $($body)* });

        impl $crate::Encode for $type {
            fn encode(&self, out: &mut $crate::Writer<'_>) {
                $crate::record::encode_struct(self, out);
            }
        }

        impl $crate::Decode for $type {
            fn decode(input: &mut $crate::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                let mut fields = Self::default();
                $crate::record::decode_struct(&mut fields, input)?;
                Ok(fields)
            }
        }
    )*};
}

/// Declares structs with their encoders and decoders.
#[macro_export]
macro_rules! records {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($field:ident: $type:ty = $key:literal,)* $(..$embedded:ident: $inner:ty,)* }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq)]
        pub struct $name {
            $(#[doc = concat!("`", $key, "`.")] pub $field: $type,)*
            $(#[doc = "An embedded struct."] pub $embedded: $inner,)*
        }

        /// Omits the fields, since most requests have a token.
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }

        $crate::objects!($name { $($field = $key,)* $(..$embedded,)* });
    )*};
}
