//! The former codec, which exists only to be compared with the present one.

#![allow(dead_code, unused_imports, unreachable_pub, reason = "it is an unchanged copy")]

/// Implements [`Fields`](value::Fields) from the paths of fields and their keys. `..field` is an embedded struct.
macro_rules! fields {
    ($type:ty { $($($path:ident).+ = $key:literal,)* $(..$($embedded:ident).+,)* }) => {
        impl $crate::former::value::Fields for $type {
            fn field_count(&self) -> usize {
                <[&str]>::len(&[$($key),*])
                    $(+ $crate::former::value::Fields::field_count(&self.$($embedded).+))*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn encode_fields(&self, out: &mut wire::msgpack::Encoder<'_>) {
                $($crate::former::Value::encode(&self.$($path).+, out.raw($key.as_bytes()));)*
                $($crate::former::value::Fields::encode_fields(&self.$($embedded).+, out);)*
            }

            #[allow(unused_variables, reason = "a struct may have no fields")]
            fn decode_field(
                &mut self,
                key: &[u8],
                input: &mut $crate::former::Reader<'_>,
            ) -> Result<bool, $crate::former::DecodeError> {
                $(if key == $key.as_bytes() {
                    self.$($path).+ = $crate::former::Value::decode(input)?;
                    return Ok(true);
                })*
                $(if $crate::former::value::Fields::decode_field(&mut self.$($embedded).+, key, input)? {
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

        impl $crate::former::Value for $type {
            fn encode(&self, out: &mut wire::msgpack::Encoder<'_>) {
                $crate::former::value::encode_struct(self, out);
            }

            fn decode(input: &mut $crate::former::Reader<'_>) -> Result<Self, $crate::former::DecodeError> {
                $crate::former::value::decode_struct(input)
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
        impl $crate::former::Value for $type {
            fn encode(&self, out: &mut wire::msgpack::Encoder<'_>) {
                <$record>::from(self).encode(out);
            }

            fn decode(input: &mut $crate::former::Reader<'_>) -> Result<Self, $crate::former::DecodeError> {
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
#[cfg(test)]
mod comparison;
pub mod coordinate;
pub mod event;
#[doc(hidden)]
pub mod fuzzing;
pub mod health;
pub mod kv;
pub mod operator;
mod options;
pub mod query;
pub mod session;
mod time;
pub mod trust;
pub mod txn;
mod value;

pub use options::{DatacenterRequest, Empty, QueryOptions, Source, WriteRequest};
pub use time::Time;
pub(crate) use value::non_empty;
pub use value::{DecodeError, Reader, Value, decode, encode};
