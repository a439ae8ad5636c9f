//! The spans of calls between members, by OpenTelemetry's semantic conventions for RPC.

use futures::future::BoxFuture;
use model::Error;
use spans::{Span, SpanKind, Tracer};

use crate::{
    CallError, Envelope, Hop, Request, Response, RpcClient, RpcHandler, ServerAddress, ServerError,
};

/// Handles a member's request, in a span if its caller has one.
pub fn handle_traced(
    tracer: &Tracer,
    handler: &dyn RpcHandler,
    hop: Hop,
    request: Request,
) -> BoxFuture<'static, Result<Response, ServerError>> {
    let Some(mut span) = tracer.start_child(SpanKind::Server) else {
        return handler.handle(hop, request);
    };
    describe(&mut span, &request);
    span.instrument(handler.handle(hop, request), |span, result| {
        if let Err(error) = result {
            span.fail(server_error_type(error));
        }
    })
}

/// Sends a request, in a span if this member traces the running one.
pub(crate) fn call(
    client: &dyn RpcClient,
    server: &ServerAddress,
    hop: Hop,
    request: Request,
    mut envelope: Envelope,
) -> BoxFuture<'static, Result<Response, CallError>> {
    let Some(mut span) = Span::child(SpanKind::Client) else {
        return client.call_with_envelope(server, hop, request, envelope);
    };
    describe(&mut span, &request);
    span.add_text("server.address", server.address.ip().to_string());
    span.add_int("server.port", server.address.port().into());
    span.add_text("consul.server.node", server.node.clone());
    span.add_text("consul.server.datacenter", server.datacenter.clone());
    if let Some(parent) = &mut envelope.trace {
        *parent = span.context();
    }
    let response = client.call_with_envelope(server, hop, request, envelope);
    span.instrument(response, |span, result| match result {
        Ok(_) => {}
        Err(CallError::NotSent(_)) => span.fail("not_sent"),
        Err(CallError::OutcomeUnknown(_)) => span.fail("no_response"),
        Err(CallError::Server(error)) => span.fail(server_error_type(error)),
    })
}

fn describe(span: &mut Span, request: &Request) {
    let method = match request {
        Request::Read(request, _) => format!("consul.Read/{}", request.name()),
        Request::Write(command, _) => format!("consul.Write/{}", command.name()),
        Request::Operate(operation, _) => format!("consul.Operate/{}", operation.name()),
        Request::Ping => "consul.Operate/Ping".to_owned(),
    };
    span.add_text("rpc.system.name", "consul");
    span.add_text("rpc.method", method.clone());
    span.set_name(method);
    if matches!(request, Request::Read(_, options) if options.index > 0) {
        span.add_flag("consul.blocking");
    }
}

/// Returns the class of an error. Its message may quote keys and tokens.
fn server_error_type(error: &ServerError) -> &'static str {
    let ServerError::Failed(error) = error else { return "not_leader" };
    match error.kind() {
        Error::NoLeader => "no_leader",
        Error::NoServers => "no_servers",
        Error::NoPath => "no_path",
        Error::PermissionDenied | Error::PermissionDeniedBecause(_) => "permission_denied",
        Error::AclNotFound => "acl_not_found",
        Error::NotFound(_) => "not_found",
        Error::Invalid(_) | Error::Conflict(_) | Error::Unenrolled(_) | Error::AclsDisabled => {
            "invalid"
        }
        Error::Full(_) => "full",
        Error::Restored => "restored",
        Error::OutcomeUnknown => "outcome_unknown",
        Error::Overloaded { .. } => "rate_limited",
        Error::Unavailable(_) | Error::Busy(_) | Error::NotServing(_) | Error::Unsupported(_) => {
            "unavailable"
        }
        Error::Internal(_) | Error::Remote(_) => "internal",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_no_outage() {
        let types =
            [Error::over_budget(model::Lane::Keys, 5, 1), Error::Unavailable("down".into())]
                .map(|error| server_error_type(&ServerError::Failed(error)));
        assert_eq!(types, ["rate_limited", "unavailable"]);
    }
}
