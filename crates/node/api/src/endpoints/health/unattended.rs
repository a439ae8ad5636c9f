//! `/v1/health/unattended`: the checks of external nodes that no agent runs, and whose status may thus be outdated.

use std::collections::BTreeSet;

use http_server::Response;
use model::external::{CheckNames, UnattendedChecks};
use model::{Error, HealthService, SERF_HEALTH, Text, operation};
use rpc::{Cluster, OperateOptions, ReadOptions};

use crate::call::{Call, ResponseFuture, json_list};
use crate::error::report_error;
use crate::json::{Encode, object};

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
        let kinds = [Kind("no_runner", without_runner), Kind("unsupported", unsupported)];
        let kinds = Vec::from_iter(kinds.into_iter().filter(|it| it.1.total > 0));
        Ok(json_list(kinds, pretty))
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

/// A reason, and the checks that are not run for it.
struct Kind(&'static str, CheckNames);

impl Encode for Kind {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(reason, CheckNames { first, total }) = self;
        let checks = Vec::from_iter(first.iter().map(Name));
        object(out, |o| {
            o.field("Reason", &Text::from(*reason)).field("Count", total).field("Checks", &checks);
        });
    }
}

/// The node and the id of a check.
struct Name<'a>(&'a (Text, Text));

impl Encode for Name<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (node, id) = self.0;
        object(out, |o| {
            o.field("Node", node).field("CheckID", id);
        });
    }
}
