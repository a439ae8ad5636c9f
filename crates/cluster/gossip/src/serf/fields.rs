//! The MessagePack maps of memberlist and Serf.
//!
//! A key has the same type in all messages, so one decoder reads them all. As in Go, absent keys are zero.

use std::net::{IpAddr, SocketAddr};

use wire::msgpack::{Decoder, Encoder};

use crate::error::DecodeError;

macro_rules! fields {
    ($($field:ident $key:literal: $type:ty = $read:ident,)*) => {
        /// The scalar values of a map.
        #[derive(Debug, Default)]
        pub(super) struct Fields<'a> {
            $(pub(super) $field: $type,)*
        }

        impl<'a> Fields<'a> {
            /// Reads a map, and passes the values of other keys to `other`, which returns whether it has read one.
            pub(super) fn read_with(
                decoder: &mut Decoder<'a>,
                mut other: impl FnMut(&[u8], &mut Decoder<'a>) -> Result<bool, DecodeError>,
            ) -> Result<Self, DecodeError> {
                let mut fields = Self::default();
                for _ in 0..decoder.map()?.unwrap_or_default() {
                    match decoder.raw()? {
                        $($key => fields.$field = decoder.$read()?,)*
                        key if other(key, decoder)? => {}
                        _ => decoder.skip()?,
                    }
                }
                Ok(fields)
            }
        }
    };
}

fields! {
    address b"Addr": &'a [u8] = bytes,
    age b"Age": u64 = uint,
    coalesce b"CC": bool = bool,
    error b"Error": &'a [u8] = bytes,
    flags b"Flags": u64 = uint,
    from b"From": &'a [u8] = bytes,
    id b"ID": u64 = uint,
    incarnation b"Incarnation": u64 = uint,
    ip b"IP": &'a [u8] = bytes,
    key b"Key": &'a [u8] = bytes,
    ltime b"LTime": u64 = uint,
    message b"Message": &'a [u8] = bytes,
    meta b"Meta": &'a [u8] = bytes,
    nack b"Nack": bool = bool,
    name b"Name": &'a [u8] = bytes,
    node b"Node": &'a [u8] = bytes,
    offset b"Offset": u64 = uint,
    payload b"Payload": &'a [u8] = bytes,
    port b"Port": u64 = uint,
    prune b"Prune": bool = bool,
    result b"Result": bool = bool,
    sequence b"SeqNo": u64 = uint,
    source_address b"SourceAddr": &'a [u8] = bytes,
    source_port b"SourcePort": u64 = uint,
    state b"State": u64 = uint,
    target b"Target": &'a [u8] = bytes,
    total b"Total": u64 = uint,
    versions b"Vsn": &'a [u8] = bytes,
}

impl<'a> Fields<'a> {
    pub(super) fn read(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Self::read_with(decoder, |_, _| Ok(false))
    }
}

pub(super) fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T, DecodeError> {
    T::try_from(number).map_err(|_| DecodeError::Value)
}

pub(super) fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError::Value)
}

/// Reads an address of 4 or 16 bytes. Go may write one of IPv4 in 16.
pub(super) fn address(ip: &[u8], port: u64) -> Result<SocketAddr, DecodeError> {
    let ip = <[u8; 4]>::try_from(ip)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from));
    Ok(SocketAddr::new(ip.map_err(|_| DecodeError::Value)?.to_canonical(), narrow(port)?))
}

/// Calls `each` for the values of an array.
pub(super) fn each<'a>(
    decoder: &mut Decoder<'a>,
    mut each: impl FnMut(&mut Decoder<'a>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    (0..decoder.array()?.unwrap_or_default()).try_for_each(|_| each(decoder))
}

/// A value to write.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u64),
    Float(f64),
    Flag(bool),
    Raw(&'a [u8]),
    Text(&'a str),
    Ip(IpAddr),
    Nested(&'a dyn Fn(&mut Encoder<'_>)),
}

pub(super) fn write(out: &mut Encoder<'_>, fields: &[(&str, Value<'_>)]) {
    out.map_len(fields.len());
    for (key, value) in fields {
        out.raw(key.as_bytes());
        match *value {
            Value::Number(number) => out.uint(number),
            Value::Float(number) => out.f64(number),
            Value::Flag(flag) => out.bool(flag),
            Value::Raw(bytes) => out.raw(bytes),
            Value::Text(text) => out.raw(text.as_bytes()),
            Value::Ip(IpAddr::V4(ip)) => out.raw(&ip.octets()),
            Value::Ip(IpAddr::V6(ip)) => out.raw(&ip.octets()),
            Value::Nested(nested) => {
                nested(out);
                continue;
            }
        };
    }
}

/// Returns the bytes of a type, followed by a map.
pub(super) fn encode(kind: &[u8], fields: &[(&str, Value<'_>)]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.extend_from_slice(kind);
    write(&mut Encoder::new(&mut bytes), fields);
    bytes
}
