//! `/v1/health/`: health checks, and service instances with their checks.

use std::sync::Arc;

use model::{Check, HealthChecks, HealthNode, HealthService, HealthState, Instance, Text};

use crate::call::{Call, ResponseFuture, json_list, json_rows};
use crate::http::Response;
use crate::json::{Encode, Envelope, object};
use crate::translate;

/// Returns the checks of a node.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let node = Text::from(call.required_path_param("Missing node name")?);
    Ok(call.read_json(HealthNode { node }, options))
}

/// Returns the checks of a service.
pub(crate) fn checks(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let service = Text::from(call.required_path_param("Missing service name")?);
    let pretty = call.pretty();
    Ok(call.read_list(
        HealthChecks { service },
        options,
        |check| &check.node,
        move |checks| json_list(checks, pretty),
    ))
}

/// Returns the checks in a state.
pub(crate) fn state(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let state = Text::from(call.required_path_param("Missing check state")?);
    let pretty = call.pretty();
    Ok(call.read_list(
        HealthState { state },
        options,
        |check| &check.node,
        move |checks| json_list(checks, pretty),
    ))
}

/// Returns the instances of a service with their nodes and checks.
pub(crate) fn service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let request = HealthService {
        service: Text::from(call.required_path_param("Missing service name")?),
        tag: call.query.get("tag").map(Text::from),
        // As in the original, the value doesn't matter: `passing=false` is the same.
        passing_only: call.query.has("passing"),
    };
    let pretty = call.pretty();
    let translates = call.uses_wan_addresses();
    Ok(call.read_list(request, options, node_name, move |instances| {
        json_rows(Envelope::array(), instances, instance_encoder(translates), pretty)
    }))
}

fn node_name(instance: &Arc<Instance>) -> &Text {
    &instance.node.name
}

/// Returns the encoder of service instances, which copies their cached JSON.
///
/// This is the most frequent read of a cluster, and its result rarely changes.
pub(crate) fn instance_encoder(uses_wan_addresses: bool) -> impl Fn(Arc<Instance>, &mut Vec<u8>) {
    move |mut instance, out| {
        if uses_wan_addresses {
            translate::instance(&mut instance);
        }
        out.extend_from_slice(encoded_instance(&instance));
    }
}

fn encoded_instance(instance: &Instance) -> &[u8] {
    instance.rendered.get_or_init(|| {
        let mut out = Vec::with_capacity(1024);
        object(&mut out, |o| {
            o.field("Node", &instance.node)
                .field("Service", &instance.service)
                .field("Checks", &instance.checks);
        });
        out.into_boxed_slice()
    })
}

impl Encode for Check {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Node", &self.node)
                .field("CheckID", &self.check_id)
                .field("Name", &self.name)
                .field("Status", &self.status)
                .field("Notes", &self.notes)
                .field("Output", &self.output)
                .field("ServiceID", &self.service_id)
                .field("ServiceName", &self.service_name)
                .field("CreateIndex", &self.create_index)
                .field("ModifyIndex", &self.modify_index);
        });
    }
}
