//! Writes values in either form.

use wire::msgpack::Encoder;

use crate::form::Form;

/// A type that can be written.
pub trait Encode {
    /// Appends it.
    fn encode(&self, out: &mut Writer<'_>);

    /// Returns whether it is unset or empty. Only types that are ever omitted, or written as nil, implement it.
    fn is_unset(&self) -> bool {
        false
    }
}

/// Encodes the body of a call.
pub fn encode(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    value.encode(&mut Writer::new(&mut bytes, Form::Rpc));
    bytes
}

/// Appends the object of a snapshot's record.
pub fn encode_record(out: &mut Vec<u8>, value: &dyn Encode) {
    value.encode(&mut Writer::new(out, Form::Snapshot));
}

/// A body or a record that is being encoded.
#[derive(Debug)]
pub struct Writer<'a> {
    pub(crate) encoder: Encoder<'a>,
    pub(crate) form: Form,
}

impl<'a> Writer<'a> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, form: Form) -> Self {
        Self { encoder: Encoder::new(out), form }
    }

    /// Writes the key of a field.
    #[inline]
    pub fn key(&mut self, key: &str) -> &mut Self {
        self.encoder.raw(key.as_bytes());
        self
    }

    /// Writes a struct that has no table. The `optional` keys are omitted if their values are unset.
    pub fn object(&mut self, fields: &[(&str, &dyn Encode)], optional: &[&str]) {
        let written =
            fields.iter().filter(|(key, value)| !(optional.contains(key) && value.is_unset()));
        self.encoder.map_len(written.clone().count());
        for (key, value) in written {
            value.encode(self.key(key));
        }
    }
}
