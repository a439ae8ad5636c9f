//! The requests, responses and rows of HashiCorp's RPC, and their conversions to and from `model`.
//!
//! A struct is a map with the names of its fields as keys. Unknown keys are skipped and missing ones are zero, so one
//! declaration serves all releases, in both directions. Where a type of `model` has the right shape, the declaration only
//! names its fields.
//!
//! serde doesn't fit: Go's strings needn't be UTF-8, nil differs from empty, and the old MessagePack has no `str 8`.

/// Implements [`Fields`](value::Fields) from the paths of fields and their keys. `..field` is an embedded struct.
macro_rules! fields {
    ($type:ty { $($($path:ident).+ = $key:literal,)* $(..$($embedded:ident).+,)* }) => {
        impl $crate::codec::value::Fields for $type {
            fn field_count(&self) -> usize {
                <[&str]>::len(&[$($key),*])
                    $(+ $crate::codec::value::Fields::field_count(&self.$($embedded).+))*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn encode_fields(&self, out: &mut wire::msgpack::Encoder<'_>) {
                $($crate::codec::Value::encode(&self.$($path).+, out.raw($key.as_bytes()));)*
                $($crate::codec::value::Fields::encode_fields(&self.$($embedded).+, out);)*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn decode_field(
                &mut self,
                key: &[u8],
                input: &mut $crate::codec::Reader<'_>,
            ) -> Result<bool, $crate::codec::DecodeError> {
                $(if key == $key.as_bytes() {
                    self.$($path).+ = $crate::codec::Value::decode(input)?;
                    return Ok(true);
                })*
                $(if $crate::codec::value::Fields::decode_field(&mut self.$($embedded).+, key, input)? {
                    return Ok(true);
                })*
                Ok(false)
            }
        }
    };
}

/// Like [`fields!`], for types that are values of their own.
macro_rules! objects {
    ($($type:ty { $($body:tt)* })*) => {$(
        fields!($type { $($body)* });

        impl $crate::codec::Value for $type {
            fn encode(&self, out: &mut wire::msgpack::Encoder<'_>) {
                $crate::codec::value::encode_struct(self, out);
            }

            fn decode(input: &mut $crate::codec::Reader<'_>) -> Result<Self, $crate::codec::DecodeError> {
                $crate::codec::value::decode_struct(input)
            }
        }
    )*};
}

/// Declares structs with their encoders and decoders.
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

        objects!($name { $($field = $key,)* $(..$embedded,)* });
    )*};
}

/// Makes types of `model` values, through the records that they convert to and from.
macro_rules! converted {
    ($($type:ty => $record:ty,)*) => {$(
        impl $crate::codec::Value for $type {
            fn encode(&self, out: &mut wire::msgpack::Encoder<'_>) {
                <$record>::from(self).encode(out);
            }

            fn decode(input: &mut $crate::codec::Reader<'_>) -> Result<Self, $crate::codec::DecodeError> {
                <$record>::decode(input).map(Self::from)
            }
        }
    )*};
}

pub mod acl;
pub mod acl_authorize;
pub mod acl_legacy;
pub mod acl_login;
pub mod catalog;
pub mod coordinate;
mod error;
pub mod event;
#[doc(hidden)]
pub mod fuzzing;
pub mod health;
pub mod kv;
pub mod operator;
mod options;
pub mod query;
pub mod session;
#[cfg(test)]
pub(crate) mod tests;
mod time;
pub mod trust;
pub mod txn;
mod value;

pub use error::error_text;
pub use options::{DatacenterRequest, Empty, QueryOptions, Source, WriteRequest};
pub use time::Time;
pub(crate) use value::non_empty;
pub use value::{DecodeError, Reader, Value, decode, encode};
