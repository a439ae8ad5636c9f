//! `/v1/agent/`: the services and checks of the agent, and maintenance mode.
//!
//! These endpoints change the local state of the agent, which anti-entropy writes to the catalog. After a 200 response
//! the catalog may still lack the change.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::checks::OUTPUT_BYTES_DEFAULT;
use agent::definition::{Status, Timing};
use agent::local::{LocalError, LocalState, RegisterOptions, ServiceSync, Subject};
use bodies::agent::ServiceReport;
use http_server::{Response, StatusCode};
use model::{Service, Text};

use crate::call::{Call, ResponseFuture, collect_json, decode_body, json, mark_filtered};
use crate::endpoints::agent::definition::{read_check, read_service};
use crate::endpoints::agent::origin;
use crate::endpoints::catalog::{EncodeRow, RowFormat};
use crate::error::{bad_request, cluster_error, internal_error, not_found};
use crate::json::{Decode, Object, Serialized, decode, table};

impl Call<'_> {
    /// The local state of the agent, with the permissions of the request's token, which is the author of changes.
    pub(crate) fn local(
        &self,
    ) -> impl Future<Output = Result<LocalState, Response>> + Send + use<> {
        let (local, authorization) = (self.api.agent.local().clone(), self.authorization());
        let token = self.request_token();
        async move { Ok(local.authorized_as(authorization.await?).requested_by(token)) }
    }

    /// Like [`Self::local`], for a request that concerns only the id in the path. It doesn't wait for silent servers.
    pub(super) fn local_for(
        &self,
        subject: fn(&LocalState, &Text) -> Option<Subject>,
    ) -> impl Future<Output = Result<LocalState, Response>> + Send + use<> {
        let (agent, id) = (self.api.agent.clone(), Text::from(self.path_param));
        let (token, author) = (self.token(), self.request_token());
        async move {
            let resolved = agent.acl().resolve_for(&token, subject(agent.local(), &id)).await;
            let authorization = resolved.map_err(|error| cluster_error(&error))?;
            Ok(agent.local().authorized_as(authorization).requested_by(author))
        }
    }

    /// Like [`Self::local_for`], for a read of the services with this name.
    pub(super) fn local_for_name(
        &self,
        name: Text,
    ) -> impl Future<Output = Result<LocalState, Response>> + Send + use<> {
        let (agent, token) = (self.api.agent.clone(), self.token());
        async move {
            let resolved = agent.acl().resolve_for(&token, Some(Subject::Service(name))).await;
            Ok(agent.local().authorized_as(resolved.map_err(|error| cluster_error(&error))?))
        }
    }
}

/// A service in the responses of the agent.
pub(super) struct AgentService(pub(super) Arc<Service>);

impl EncodeRow for AgentService {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        self.0.write_fields(o, format);
        o.field("Datacenter", &format.datacenter);
    }
}

/// Returns the services by id.
pub(crate) fn services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (local, pretty, format) = (call.local(), call.pretty(), call.row_format());
    let selection = call.selection(filter::catalog::service);
    Ok(ResponseFuture::new(async move {
        let (mut services, is_filtered) = local.await?.visible_services();
        services.values_mut().for_each(|service| *service = service.with_family_tags());
        let services = selection.compile().await?.apply_to_map(services).await?.into_iter();
        let services = BTreeMap::from_iter(services.map(|(id, it)| (id, AgentService(it))));
        Ok(mark_filtered(json(&format.show(&services), pretty), is_filtered))
    }))
}

/// Returns the checks by id.
pub(crate) fn checks(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (local, pretty, format) = (call.local(), call.pretty(), call.row_format());
    let selection = call.selection(filter::catalog::check);
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        let ((checks, is_filtered), mut timings) = (local.visible_checks(), local.timings());
        let checks = selection.compile().await?.apply_to_map(checks).await?;
        let timed = |(id, check)| {
            let timing = timings.remove(&id);
            (id, TimedCheck(check, timing))
        };
        let checks: BTreeMap<Text, _> = checks.into_iter().map(timed).collect();
        Ok(mark_filtered(json(&format.show(&checks), pretty), is_filtered))
    }))
}

/// A check of this agent, with how it runs.
struct TimedCheck(Arc<model::Check>, Option<Timing>);

impl EncodeRow for TimedCheck {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        self.0.write_fields(o, format);
        if let Some(Timing { interval, timeout }) = self.1 {
            let shown = |span| gocompat::GoDuration::from(span).to_string();
            o.field("Interval", &shown(interval)).field("Timeout", &shown(timeout));
        }
    }
}

/// Registers a service, or replaces the definition of an existing one.
pub(crate) fn register_service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token) = (call.api.clone(), call.request_token());
    let (local, verify_origin) = (call.local(), origin::verifier(&call));
    let options = RegisterOptions {
        replaces_checks: call.query.is_on("replace-existing-checks"),
        resets_changed_checks: call.query.is_on("reset-changed-checks"),
    };
    let (reports, pretty) = (call.query.is_on("report"), call.pretty());
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let service = decode_body(&body, read_service)?;
        drop(body);
        let service = service.definition(token)?;
        verify_origin(&service.checks)?;
        let local = local.await?;
        let Service { id, name, .. } = &service.service;
        let id = if id.is_empty() { name.clone() } else { id.clone() };
        let response = to_response(local.register_service_with(service, options).await)?;
        Ok(if reports { report(&local.service_sync(&id), pretty) } else { response })
    }))
}

/// Returns the response to a request with `?report`.
fn report(sync: &ServiceSync, pretty: bool) -> Response {
    let error = match sync {
        ServiceSync::Rejected(error) => Some(error.to_string()),
        ServiceSync::Accepted | ServiceSync::Pending => None,
    };
    json(&Serialized(ServiceReport { accepted: *sync == ServiceSync::Accepted, error }), pretty)
}

/// Registers a check, or replaces the definition of an existing one.
pub(crate) fn register_check(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token) = (call.api.clone(), call.request_token());
    let (local, verify_origin) = (call.local(), origin::verifier(&call));
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let check = decode_body(&body, read_check)?;
        drop(body);
        let check = check.definition(token)?;
        verify_origin(std::slice::from_ref(&check))?;
        to_response(local.await?.register_check(check).await)
    }))
}

/// Deregisters a service and its checks.
pub(crate) fn deregister_service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.path_param);
    let local = call.local_for(LocalState::subject_of_service);
    let (reports, pretty) = (call.query.is_on("report"), call.pretty());
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        local.require_service(&id).map_err(refusal)?;
        let response = to_response(local.deregister_service(id.clone()).await)?;
        Ok(if reports { report(&local.service_sync(&id), pretty) } else { response })
    }))
}

/// Deregisters a check.
pub(crate) fn deregister_check(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.path_param);
    let local = call.local_for(LocalState::subject_of_check);
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        local.require_check(&id).map_err(refusal)?;
        to_response(local.deregister_check(id).await)
    }))
}

/// Sets a TTL check to passing.
pub(crate) fn pass(call: Call<'_>) -> Result<ResponseFuture, Response> {
    update_ttl_check(&call, Status::Passing)
}

/// Sets a TTL check to warning.
pub(crate) fn warn(call: Call<'_>) -> Result<ResponseFuture, Response> {
    update_ttl_check(&call, Status::Warning)
}

/// Sets a TTL check to critical.
pub(crate) fn fail(call: Call<'_>) -> Result<ResponseFuture, Response> {
    update_ttl_check(&call, Status::Critical)
}

fn update_ttl_check(call: &Call<'_>, status: Status) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.path_param);
    let note = Text::from(call.query.get("note").unwrap_or_default());
    let local = call.local_for(LocalState::subject_of_check);
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        local.require_check(&id).map_err(refusal)?;
        to_response(local.update_ttl(id, status, note).await)
    }))
}

/// Sets status and output of a TTL check from the body.
pub(crate) fn update(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, id) = (call.api.clone(), Text::from(call.path_param));
    let local = call.local_for(LocalState::subject_of_check);
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let CheckUpdate { status, output } = decode_body(&body, CheckUpdate::read)?;
        drop(body);
        let Some(status) = Status::from_name(&status) else {
            return Err(bad_request(format!("Invalid check status: '{status}'")));
        };
        let local = local.await?;
        local.require_check(&id).map_err(refusal)?;
        let output = truncate_output(output, local.output_max(&id).unwrap_or(OUTPUT_BYTES_DEFAULT));
        to_response(local.update_ttl(id, status, output).await)
    }))
}

/// Enables or disables maintenance mode of the node.
pub(crate) fn node_maintenance(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (enable, reason, token) = read_maintenance(&call)?;
    let local = call.local();
    Ok(ResponseFuture::new(async move {
        to_response(local.await?.node_maintenance(reason, enable, token).await)
    }))
}

/// Enables or disables maintenance mode of a service.
pub(crate) fn service_maintenance(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.required_path_param("Missing service ID")?);
    let (enable, reason, token) = read_maintenance(&call)?;
    let local = call.local_for(LocalState::subject_of_service);
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        local.require_service(&id).map_err(refusal)?;
        to_response(local.service_maintenance(id, reason, enable, token).await)
    }))
}

/// Parses `?enable` and `?reason`, and returns them with the token of the request.
fn read_maintenance(call: &Call<'_>) -> Result<(bool, Option<Text>, Text), Response> {
    let Some(enable) = call.query.get("enable") else {
        return Err(bad_request("Missing value for enable"));
    };
    let enable = match enable {
        b"1" | b"t" | b"T" | b"TRUE" | b"true" | b"True" => true,
        b"0" | b"f" | b"F" | b"FALSE" | b"false" | b"False" => false,
        other => {
            let other = String::from_utf8_lossy(other);
            return Err(bad_request(format!("Invalid value for enable: {other:?}")));
        }
    };
    let reason = call.query.non_empty("reason").map(Text::from);
    Ok((enable, reason, call.request_token()))
}

fn to_response(outcome: Result<(), LocalError>) -> Result<Response, Response> {
    outcome.map(|()| Response::new(StatusCode::OK)).map_err(refusal)
}

fn refusal(error: LocalError) -> Response {
    match error {
        // Clients match this text to decide whether to register again.
        LocalError::Unknown { kind, id } => not_found(format!(
            "Unknown {kind} ID {}. Ensure that the {kind} ID is passed, not the {kind} name.",
            gocompat::go_quoted(&id)
        )),
        LocalError::UnknownService(_) | LocalError::UnknownServiceOfCheck(_) => {
            not_found(error.to_string())
        }
        LocalError::Denied(error) => cluster_error(&error),
        LocalError::Full(text) => Response::text(StatusCode::INSUFFICIENT_STORAGE, text),
        error => internal_error(error.to_string()),
    }
}

/// The body of an update of a TTL check.
#[derive(Default)]
struct CheckUpdate {
    status: Text,
    output: Text,
}

table!(Decode for CheckUpdate {
    status = "Status",
    output = "Output",
});

/// Truncates the output to `max` bytes and appends its original size.
fn truncate_output(output: Text, max: usize) -> Text {
    let Some((truncated, _)) = output.split_at_checked(max).filter(|(_, rest)| !rest.is_empty())
    else {
        return output;
    };
    let size = output.len();
    let note = format!(" ... (captured {max} of {size} bytes)");
    Text::from([truncated, note.as_bytes()].concat())
}

pub(crate) fn fuzz(bytes: &[u8]) {
    if let Ok(update) = decode(bytes, CheckUpdate::read) {
        let _ = truncate_output(update.output, OUTPUT_BYTES_DEFAULT);
    }
}
