//! The request of a subscription.

use model::{Index, Text};

use super::protobuf::{ProtobufError, Value, next_field};

/// What a client subscribes to.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SubscribeRequest {
    pub(super) topic: u64,
    pub(super) service: Text,
    pub(super) token: Text,
    /// The index of what the client has; 0 if it has nothing.
    pub(super) index: Index,
    pub(super) datacenter: Text,
    pub(super) peer: Text,
}

impl std::fmt::Debug for SubscribeRequest {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SubscribeRequest").field("service", &self.service).finish_non_exhaustive()
    }
}

impl SubscribeRequest {
    /// Decodes it, and skips unknown fields.
    ///
    /// # Errors
    /// If the bytes are no message.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, ProtobufError> {
        let mut request = Self::default();
        let mut subject = None;
        while let Some(field) = next_field(&mut bytes)? {
            match field {
                (1, Value::Number(topic)) => request.topic = topic,
                (2, Value::Delimited(text)) => request.service = text.into(),
                (3, Value::Delimited(text)) => request.token = text.into(),
                (4, Value::Number(index)) => request.index = index,
                (5, Value::Delimited(text)) => request.datacenter = text.into(),
                (8, Value::Delimited(text)) => request.peer = text.into(),
                (10, Value::Delimited(message)) => subject = Some(message),
                _ => {}
            }
        }
        // Clients from 1.13 on name the service here.
        let mut subject = subject.unwrap_or_default();
        while let Some(field) = next_field(&mut subject)? {
            match field {
                (1, Value::Delimited(text)) => request.service = text.into(),
                (4, Value::Delimited(text)) => request.peer = text.into(),
                _ => {}
            }
        }
        Ok(request)
    }
}
