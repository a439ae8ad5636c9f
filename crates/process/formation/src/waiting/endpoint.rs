//! The HTTP API of a server that waits: `consul operator recover`, and for all else the reason.

use bodies::agent::Readiness;
use bodies::recovery::{RecoveryPlan, RecoveryRequest};
use http_server::{Method, Request, Response, Service, ServiceResponse, StatusCode};
use locks::watch;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};

/// The most bytes of a request's body.
const BODY_MAX: usize = 64 << 10;

/// A person's request, on its way to the main thread.
pub(super) struct Order {
    pub(super) request: RecoveryRequest,
    pub(super) reply: oneshot::Sender<Result<RecoveryPlan, String>>,
}

/// Returns the handler of all requests.
pub(super) fn service(
    reason: watch::Receiver<String>,
    orders: mpsc::Sender<Order>,
) -> impl Service {
    move |request: Request| {
        if request.method() == Method::PUT && request.path() == b"/v1/operator/recovery" {
            return ServiceResponse::deferred(recover(request, orders.clone()));
        }
        let text = format!("this server waits for a cluster: {}", *reason.borrow());
        if request.path() == b"/v1/agent/ready" {
            return json(
                StatusCode::SERVICE_UNAVAILABLE,
                &Readiness { ready: false, reason: text },
            )
            .into();
        }
        Response::text(StatusCode::SERVICE_UNAVAILABLE, text).into()
    }
}

async fn recover(request: Request, orders: mpsc::Sender<Order>) -> Response {
    let body = request.into_body().collect(BODY_MAX).await;
    // The decoder's error could quote a key.
    let Some(request) = body.ok().and_then(|body| serde_json::from_slice(&body).ok()) else {
        return Response::text(
            StatusCode::BAD_REQUEST,
            "expected a request for a recovery in JSON",
        );
    };
    let (reply, response) = oneshot::channel();
    if orders.try_send(Order { request, reply }).is_err() {
        return Response::text(StatusCode::CONFLICT, "another request for a recovery is waiting");
    }
    match response.await {
        Ok(Ok(plan)) => json(StatusCode::OK, &plan),
        Ok(Err(cause)) => Response::text(StatusCode::CONFLICT, cause),
        Err(_) => Response::text(StatusCode::CONFLICT, "this server has a cluster now"),
    }
}

fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("a response has only plain fields");
    Response::new(status).with_header("Content-Type", "application/json").with_body(body)
}
