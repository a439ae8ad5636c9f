//! A received message. A long one is joined, decoded and freed off the event loop.

use std::mem::take;

use protocol::{DecodeError, Reply, ReplyValue, ServerError};
use scheduler::{DropInBackground, Priority, drop_in_background, offload};

use crate::frame::PAYLOAD_MAX;

/// The bytes of a message, in segments, because growing a single buffer may copy all of it.
#[derive(Debug, Default)]
pub(crate) struct Message {
    full: Vec<Vec<u8>>,
    last: Vec<u8>,
    len: usize,
}

impl Message {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Appends bytes, in a new segment if the last one has reached `segment_size`.
    pub(crate) fn append(&mut self, bytes: &[u8], segment_size: usize) {
        if self.last.len() >= segment_size {
            self.full.push(std::mem::replace(&mut self.last, Vec::with_capacity(segment_size)));
        }
        self.last.extend_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Joins the segments. A single one is not copied.
    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        if self.full.is_empty() {
            return take(&mut self.last);
        }
        let mut bytes = Vec::with_capacity(self.len);
        for segment in take(&mut self.full) {
            bytes.extend_from_slice(&segment);
        }
        bytes.extend_from_slice(&self.last);
        bytes
    }

    /// Decodes a reply; off the event loop if it is longer than a frame.
    pub(crate) async fn decode<T: ReplyValue>(self) -> Result<Result<T, ServerError>, DecodeError> {
        if self.len <= PAYLOAD_MAX {
            return Reply::decode(&self.into_vec());
        }
        // The caller may be cancelled while the value is on its way back.
        let work = move || DropInBackground::new(Some(Reply::decode(&self.into_vec())));
        // Boxed, so that the futures of small calls don't grow.
        let mut decoded = Box::pin(offload(Priority::Low, work)).await;
        decoded.take().expect("the value is taken once")
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        if !self.full.is_empty() {
            drop_in_background(take(&mut self.full));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use wire::compact;

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(from = "String")]
    struct Probe(String, bool);

    impl ReplyValue for Probe {}

    impl From<String> for Probe {
        fn from(text: String) -> Self {
            Self(text, scheduler::is_offloaded())
        }
    }

    #[tokio::test]
    async fn only_long_messages_are_decoded_off_the_event_loop() {
        for (count, is_long) in [(1, false), (PAYLOAD_MAX, true)] {
            let text = "abc".repeat(count);
            let mut message = Message::default();
            for part in compact::to_vec(&Ok::<_, ()>(&text)).unwrap().chunks(1000) {
                message.append(part, 4000);
            }
            let Probe(decoded, was_offloaded) = message.decode().await.unwrap().unwrap();
            assert_eq!((decoded, was_offloaded), (text, is_long));
        }
    }
}
