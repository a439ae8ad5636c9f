//! The keys of service and check definitions: which are known, and which are refused.

use agent::definition::{unsupported_field, unsupported_field_error};
use serde_json::Value;

use super::{Definition, decode, problem};
use crate::config::location::{Problem, Step};
use crate::config::spelling::nearest;
use crate::config::unsupported::is_set;

const SERVICE: &str = "id name tag tags address port enable_tag_override token meta weights \
    tagged_addresses check checks kind proxy proxy_destination connect locality socket_path ports \
    namespace partition";

const CHECK: &str = "id check_id name notes service_id token status ttl interval timeout script \
    args script_args docker_container_id shell http method header body disable_redirects \
    tls_skip_verify tls_server_name tcp tcp_use_tls udp grpc grpc_use_tls h2ping h2ping_use_tls \
    alias_node alias_service os_service output_max_size success_before_passing \
    failures_before_warning failures_before_critical deregister_critical_service_after namespace \
    partition";

/// Refuses keys that no release of Consul knows.
///
/// # Errors
/// For the first such key, with the nearest known one.
pub(in crate::config) fn refuse_unknown(
    services: &[Value],
    checks: &[Value],
) -> Result<(), Problem> {
    decode(services, "services", |service| {
        service.allow_only(SERVICE)?;
        service.embedded_checks()?.into_iter().try_for_each(|(steps, check)| {
            let Value::Object(fields) = check else { return Ok(()) };
            Definition(fields).allow_only(CHECK).map_err(|problem| problem.below(steps))
        })
    })?;
    decode(checks, "checks", |check| check.allow_only(CHECK)).map(drop)
}

impl<'a> Definition<'a> {
    /// Refuses all keys but these, which blanks separate.
    pub(super) fn allow_only(self, known: &str) -> Result<(), Problem> {
        let is_known = |key: &str| known.split(' ').any(|name| letters(name).eq(letters(key)));
        let Some(key) = self.0.keys().find(|key| !is_known(key)) else { return Ok(()) };
        let remedy = nearest(&key.to_ascii_lowercase(), known.split(' '))
            .map_or_else(|| "remove it".to_owned(), |name| format!("did you mean {name}?"));
        Err(problem(key, format!("unknown key '{key}' in a definition; {remedy}")))
    }

    /// Refuses keys that a current Consul would act on.
    pub(super) fn refuse_unsupported(self) -> Result<(), Problem> {
        for (key, value) in self.0 {
            // Even an empty block asks for a sidecar.
            let sidecar = value.as_object().and_then(|it| Definition(it).member("sidecarservice"));
            if !is_set(value) && sidecar.is_none() {
                continue;
            }
            if let Some(field) = unsupported_field(key.as_bytes()) {
                return Err(problem(key, unsupported_field_error(field)));
            }
            let reason = match letters(key).collect::<String>().as_str() {
                "kind" if value == "typical" => continue,
                "kind" | "proxy" | "proxydestination" | "connect" | "locality" => {
                    "belongs to the service mesh, which is not supported; remove it"
                }
                "socketpath" | "ports" => "is not supported; use address and port",
                "namespace" | "partition" if value != "default" => "can only be \"default\"",
                _ => continue,
            };
            return Err(problem(key, format!("a definition's '{key}' {reason}")));
        }
        Ok(())
    }

    /// The checks of a service with their locations, in the original's order: `checks`, then `check`.
    pub(super) fn embedded_checks(self) -> Result<Vec<(Vec<Step>, &'a Value)>, Problem> {
        let member = |name: &str| Step::Member(name.to_owned());
        let list = self.list("checks")?.iter().enumerate();
        let list = list.map(|(index, check)| (vec![member("checks"), Step::Element(index)], check));
        Ok(list.chain(self.member("check").map(|check| (vec![member("check")], check))).collect())
    }
}

/// A key in lower case without underscores.
pub(super) fn letters(key: &str) -> impl Iterator<Item = char> {
    key.chars().filter(|c| *c != '_').map(|c| c.to_ascii_lowercase())
}
