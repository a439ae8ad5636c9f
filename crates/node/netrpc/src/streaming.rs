//! The gRPC service with which HashiCorp's clients from 1.10 on watch the health of a service.

mod events;
mod grpc;
mod protobuf;
mod request;
mod subscription;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::grpc::{Code, Responder, Status};
pub use self::protobuf::ProtobufError;
pub use self::request::SubscribeRequest;
use crate::transport::{FIRST_REQUEST_TIMEOUT, IDLE_TIMEOUT, StateAccess};

/// The only method.
const SUBSCRIBE: &str = "/subscribe.StateChangeSubscription/Subscribe";

/// The number of streams of a connection.
const STREAMS_MAX: u32 = 16_384;

/// The largest request, and the largest list of headers.
const REQUEST_MAX: u32 = 8 << 10;

/// The bytes of a stream that wait for the socket.
const SEND_BUFFER_SIZE: usize = 8 << 10;

/// The streams of a connection that hold encoded events at a time. The others wait with their rows, which they share.
const SENDERS_MAX: usize = 8;

/// The time between two pings, and that in which the peer must answer one.
const PING_INTERVAL: Duration = Duration::from_secs(45);

/// Serves a connection until it ends, and returns the reason.
pub(crate) async fn serve(io: impl AsyncRead + AsyncWrite + Unpin, state: StateAccess) -> String {
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(REQUEST_MAX)
        .max_send_buffer_size(SEND_BUFFER_SIZE)
        .handshake(io);
    let mut connection = match timeout(FIRST_REQUEST_TIMEOUT, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return error.to_string(),
        Err(_) => return "timed out waiting for the HTTP/2 preface".to_owned(),
    };
    let pings = connection.ping_pong().expect("nothing else takes the pings");
    let mut silence = std::pin::pin!(until_silent(pings));
    let (state, turns) = (Arc::new(state), Arc::new(Semaphore::new(SENDERS_MAX)));
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            accepted = connection.accept() => match accepted {
                Some(Ok((request, response))) => {
                    let stream = serve_stream(request, response, Arc::clone(&state), Arc::clone(&turns));
                    let stream = rpc::with_source(rpc::Source::Address(state.caller), stream);
                    streams.spawn(scheduler::profile::label("rpc", stream));
                }
                Some(Err(error)) => return error.to_string(),
                None => return "closed by the peer".to_owned(),
            },
            Some(ended) = streams.join_next() => {
                if let Err(error) = ended {
                    tracing::error!("the task of a gRPC stream panicked: {error}");
                }
            }
            () = sleep(IDLE_TIMEOUT), if streams.is_empty() => return "idle for too long".to_owned(),
            () = &mut silence => return "no data from the peer".to_owned(),
        }
    }
}

/// Completes when the peer has not answered a ping.
async fn until_silent(mut pings: PingPong) {
    loop {
        sleep(PING_INTERVAL).await;
        if !matches!(timeout(PING_INTERVAL, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

fn serve_stream(
    request: http::Request<RecvStream>,
    response: SendResponse<Bytes>,
    state: Arc<StateAccess>,
    turns: Arc<Semaphore>,
) -> impl Future<Output = ()> {
    let is_subscribe = request.uri().path() == SUBSCRIBE;
    let body = request.into_body();
    async move {
        let Some(mut responder) = Responder::new(response, turns) else { return };
        let status = if is_subscribe {
            let Err(status) = subscribe(body, &mut responder, &state).await;
            status
        } else {
            Status::new(Code::Unimplemented, "this server has only the method Subscribe")
        };
        responder.finish(&status);
    }
}

async fn subscribe(
    body: RecvStream,
    responder: &mut Responder,
    state: &StateAccess,
) -> Result<!, Status> {
    // As large as a request may be, since it is not read yet.
    let permit = state.admission.admit(REQUEST_MAX as usize, false)?;
    let message = timeout(FIRST_REQUEST_TIMEOUT, grpc::receive(body, REQUEST_MAX as usize)).await;
    let message = message.map_err(|_| Status::invalid("timed out waiting for the request"))??;
    drop(permit);
    let _permit = state.admission.admit(message.len(), false)?;
    let request = SubscribeRequest::decode(&message).map_err(Status::invalid)?;
    drop(message);
    subscription::run(&request, responder, state).await
}
