//! `/v1/agent/service/:id` and `/v1/agent/health/service/`: single services of the agent and their health.
//!
//! The agent answers from its own state, so load balancers can use them while no server is reachable.

use agent::definition::Status;
use agent::local::{LocalState, ServiceHealth};
use http_server::{Response, StatusCode};
use model::{Service, Text};

use super::services::AgentService;
use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::catalog::{EncodeRow, RowFormat, content_hash};
use crate::error::{cluster_error, not_found};
use crate::json::Object;

/// Returns a service. With `?hash`, it waits until the service has another hash.
pub(crate) fn service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.required_path_param("Missing service ID")?);
    let known = call.query.non_empty("hash").map(Text::from);
    let wait = call.bounded_wait(call.index_and_wait()?.1);
    let (pretty, format) = (call.pretty(), call.row_format());
    // The token may lose its permission during the wait, so it is resolved again.
    let [before, after] = [(); 2].map(|()| call.local_for(LocalState::subject_of_service));
    Ok(ResponseFuture::new(async move {
        let find = |local: &LocalState| {
            let service = local.service(&id).map_err(|error| cluster_error(&error))?;
            service.ok_or_else(|| not_found(format!("unknown service ID: {id}")))
        };
        let local = before.await?;
        let mut service = find(&local)?;
        if known.is_some_and(|known| known == *content_hash(&service.with_family_tags())) {
            let _ = tokio::time::timeout(wait, local.service_changed(&service)).await;
            service = find(&after.await?)?;
        }
        let service = service.with_family_tags();
        let row = HashedService { hash: content_hash(&service), service: &service };
        let response = json(&format.show(&row), pretty);
        Ok(response.with_header("X-Consul-ContentHash", row.hash))
    }))
}

/// Returns the health of one instance, also as the status code.
pub(crate) fn by_id(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = Text::from(call.required_path_param("Missing serviceID")?);
    let (local, is_text) = (call.local_for(LocalState::subject_of_service), wants_text(&call));
    let (pretty, format) = (call.pretty(), call.row_format());
    Ok(ResponseFuture::new(async move {
        let health = local.await?.service_health(&id).map_err(|error| cluster_error(&error))?;
        let (code, text) = summary(health.as_slice(), || format!("ServiceId {id} not found"));
        let body = (!is_text).then(|| json(&format.show(&health), pretty));
        Ok(respond(code, text, body))
    }))
}

/// Returns the health of all instances of a service on this node, and the worst as the status code.
pub(crate) fn by_name(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = Text::from(call.required_path_param("Missing service Name")?);
    let (local, is_text) = (call.local_for_name(name.clone()), wants_text(&call));
    let (pretty, format) = (call.pretty(), call.row_format());
    Ok(ResponseFuture::new(async move {
        let local = local.await?;
        let services = local.services_named(&name).map_err(|error| cluster_error(&error))?;
        let rows: Vec<_> =
            services.iter().filter_map(|service| local.service_health(&service.id).ok()?).collect();
        let (code, text) = summary(&rows, || format!("ServiceName {name} Not Found"));
        Ok(respond(code, text, (!is_text).then(|| format.list(rows, pretty))))
    }))
}

/// Responds with the JSON, or else with the text. The header repeats the text unless that has a name from the request.
fn respond(code: StatusCode, text: String, json: Option<Response>) -> Response {
    let reason = if code == StatusCode::NOT_FOUND { "not found".to_owned() } else { text.clone() };
    let mut response = json.unwrap_or_else(|| Response::text(code, text));
    response.status = code;
    response.with_header("X-Consul-Reason", reason)
}

fn wants_text(call: &Call<'_>) -> bool {
    call.request.header("Accept").is_some_and(|accept| accept.starts_with(b"text/plain"))
        || call.query.get("format").is_some_and(|format| format == b"text")
}

/// The status code and the text for the worst of these instances.
fn summary(instances: &[ServiceHealth], missing: impl FnOnce() -> String) -> (StatusCode, String) {
    match instances.iter().map(aggregated_status).max() {
        Some((code, word)) => (code, word.to_owned()),
        None => (StatusCode::NOT_FOUND, missing()),
    }
}

fn aggregated_status(health: &ServiceHealth) -> (StatusCode, &'static str) {
    let code = match health.status {
        Status::Passing => StatusCode::OK,
        Status::Warning => StatusCode::TOO_MANY_REQUESTS,
        Status::Critical => StatusCode::SERVICE_UNAVAILABLE,
    };
    (code, if health.is_in_maintenance { "maintenance" } else { health.status.name() })
}

struct HashedService<'a> {
    service: &'a Service,
    hash: String,
}

impl EncodeRow for HashedService<'_> {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        self.service.write_fields(o, format);
        o.field("ContentHash", &self.hash).field("Datacenter", &format.datacenter);
    }
}

impl EncodeRow for ServiceHealth {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        let checks: Vec<_> = self.checks.iter().map(|check| format.show(check)).collect();
        o.field("AggregatedStatus", aggregated_status(self).1)
            .field("Service", &format.show(&AgentService(self.service.with_family_tags())))
            .field("Checks", &checks);
    }
}

impl EncodeRow for Option<ServiceHealth> {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        if let Some(health) = self {
            return health.write_fields(o, format);
        }
        let null = &None::<bool>;
        o.field("AggregatedStatus", "critical").field("Service", null).field("Checks", null);
    }
}
