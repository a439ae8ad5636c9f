//! `/v1/health/unattended`: the checks of external nodes that no agent runs, and whose status may thus be outdated.

use std::collections::BTreeSet;

use http_server::Response;
use model::external::{CheckNames, UnattendedChecks};
use model::{Error, HealthService, SERF_HEALTH, Text, operation};
use rpc::{Cluster, OperateOptions, ReadOptions};

use crate::call::{Call, ResponseFuture, json};
use crate::error::report_error;
use crate::json::Serialized;

/// The most checks that are named, of each kind.
const NAMES_MAX: usize = 10;

/// Returns those that the token may read, of all services or of `?service`.
pub(crate) fn unattended(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = ReadOptions { index: 0, ..call.read_options()? };
    let (cluster, service) = (call.read_cluster(), call.query.non_empty("service").map(Text::from));
    let pretty = call.pretty();
    Ok(ResponseFuture::new(async move {
        let found = match service {
            Some(service) => of_service(&cluster, service, &options).await,
            None => all(&cluster, &options).await,
        };
        let UnattendedChecks { without_runner, unsupported } =
            found.map_err(|error| report_error(&error))?;
        let mut reasons = Vec::new();
        for (reason, names) in [("no_runner", without_runner), ("unsupported", unsupported)] {
            if names.total > 0 {
                reasons.push(bodies::health::UnattendedChecks::new(reason, &names));
            }
        }
        Ok(json(&Serialized(reasons), pretty))
    }))
}

/// Asks the leader, which visits every node.
pub(super) async fn all(
    cluster: &Cluster,
    options: &ReadOptions,
) -> Result<UnattendedChecks, Error> {
    let (token, datacenter) = (options.token.clone(), options.datacenter.clone());
    let options = OperateOptions { token, datacenter, stale: false };
    cluster.operate(operation::UnattendedChecks, options).await
}

/// Asks the leader only if the service has checks for a runner.
async fn of_service(
    cluster: &Cluster,
    service: Text,
    options: &ReadOptions,
) -> Result<UnattendedChecks, Error> {
    let request = HealthService { service, tag: None, passing_only: false };
    let instances = cluster.read(request, options.clone()).await?.response;
    let external =
        instances.iter().filter(|it| it.checks.iter().all(|check| check.check_id != SERF_HEALTH));
    // Instances share the checks of their node.
    let (mut found, mut seen) = (UnattendedChecks::default(), BTreeSet::new());
    for check in external.flat_map(|it| it.checks.iter()) {
        let is_defined = !check.definition().is_empty() && check.session_name().is_none();
        if is_defined && seen.insert((&check.node, &check.check_id)) {
            let names = if check.has_network_target() {
                &mut found.without_runner
            } else {
                &mut found.unsupported
            };
            names.total += 1;
            if names.first.len() < NAMES_MAX {
                names.first.push((check.node.clone(), check.check_id.clone()));
            }
        }
    }
    // Either all such checks lack a runner, or none does.
    if found.without_runner.total > 0 && all(cluster, options).await?.without_runner.total == 0 {
        found.without_runner = CheckNames::default();
    }
    Ok(found)
}
