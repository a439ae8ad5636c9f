//! `/v1/health/`: health checks, and service instances with their checks.

use std::sync::Arc;

use model::{Check, HealthChecks, HealthNode, HealthService, HealthState, Instance, Text};

use crate::call::{Call, ResponseFuture, json, json_bytes};
use crate::http::Response;
use crate::json::{Encode, indent, object};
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
        move |checks| json(&checks, pretty),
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
        move |checks| json(&checks, pretty),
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
    Ok(call.read_list(request, options, node_name, move |mut instances| {
        if translates {
            translate::instances(&mut instances);
        }
        let joined = encode_instances(&instances);
        json_bytes(if pretty { indent(&joined) } else { joined })
    }))
}

fn node_name(instance: &Arc<Instance>) -> &Text {
    &instance.node.name
}

/// Encodes a list of service instances from their cached JSON.
///
/// This is the most frequent read of a cluster, and its result rarely changes.
fn encode_instances<I: AsRef<Instance>>(instances: &[I]) -> Vec<u8> {
    let parts = || instances.iter().map(|instance| encoded_instance(instance.as_ref()));
    let mut out = Vec::with_capacity(2 + parts().map(|part| part.len() + 1).sum::<usize>());
    out.push(b'[');
    for (at, part) in parts().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        out.extend_from_slice(part);
    }
    out.push(b']');
    out
}

/// A list of service instances as a field of another object.
pub(crate) struct InstanceList<'a>(pub(crate) &'a [Arc<Instance>]);

impl Encode for InstanceList<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.append(&mut encode_instances(self.0));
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
