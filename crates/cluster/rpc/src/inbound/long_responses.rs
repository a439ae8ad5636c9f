//! Responses that are longer than a frame. They are encoded and freed off the event loop, as the peer takes them.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use protocol::Pieces;
use scheduler::{DropInBackground, Priority, offload};

use crate::frame::{Kind, PARTIAL_MAX, PAYLOAD_MAX};
use crate::frame_io::SendQueue;

/// The long responses of a connection. The first [`PARTIAL_MAX`] are sent in turn, and the others wait unencoded.
#[derive(Default)]
pub(super) struct LongResponses(VecDeque<(Call, Piece)>);

/// The call that a response belongs to.
#[derive(Clone, Copy)]
pub(super) struct Call {
    pub(super) id: u32,
    pub(super) is_blocking: bool,
}

/// The unsent rest of a response.
struct Piece {
    bytes: Bytes,
    /// Encodes the following piece, once it is polled.
    next: Option<BoxFuture<'static, Self>>,
}

impl LongResponses {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the number of responses to blocking queries, or to other calls.
    pub(super) fn count(&self, is_blocking: bool) -> usize {
        self.0.iter().filter(|(call, _)| call.is_blocking == is_blocking).count()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, call: Call, encoder: Pieces) {
        let next = Some(encode_piece(DropInBackground::new(encoder)));
        self.0.push_back((call, Piece { bytes: Bytes::new(), next }));
    }

    /// Queues one frame if any is encoded. Otherwise the task is woken when one is.
    pub(super) fn queue_frame(&mut self, cx: &mut Context<'_>, queue: &mut SendQueue) {
        let mut started = self.0.iter_mut().take(PARTIAL_MAX);
        let position = started.position(|(_, piece)| piece.poll_fill(cx).is_ready());
        let Some((call, mut piece)) = position.and_then(|position| self.0.remove(position)) else {
            return;
        };
        let payload = piece.bytes.split_to(piece.bytes.len().min(PAYLOAD_MAX));
        if piece.bytes.is_empty() && piece.next.is_none() {
            queue.push_frame(Kind::Response, call.id, &payload);
        } else {
            queue.push_frame(Kind::ResponsePart, call.id, &payload);
            self.0.insert((PARTIAL_MAX - 1).min(self.0.len()), (call, piece));
        }
    }
}

impl Piece {
    /// Ready when there are bytes to send.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.bytes.is_empty()
            && let Some(next) = &mut self.next
        {
            *self = ready!(next.poll_unpin(cx));
        }
        Poll::Ready(())
    }
}

fn encode_piece(mut encoder: DropInBackground<Pieces>) -> BoxFuture<'static, Piece> {
    Box::pin(offload(Priority::Low, move || {
        let (bytes, is_last) = encoder.next_piece().expect("a measured reply can be encoded");
        Piece { bytes: Bytes::from(bytes), next: (!is_last).then(|| encode_piece(encoder)) }
    }))
}
