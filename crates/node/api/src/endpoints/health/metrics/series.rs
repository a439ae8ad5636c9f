//! The series of `consul_exporter` in the text format of Prometheus.
//!
//! Names, labels and values follow `pkg/exporter/consul_exporter.go` of <https://github.com/prometheus/consul_exporter>,
//! release 0.13. `consul_health_service_instances` and the series of external checks are this program's own.

use std::collections::BTreeSet;

use agent::{Authorization, Membership};
use bytes::Bytes;
use model::external::UnattendedChecks;
use model::{Access, Error, HealthRow, KvEntry, Resource};

use crate::endpoints::agent::members::status_code;
use crate::endpoints::agent::metrics::Number;

/// The statuses for which each check has a series. A check in maintenance mode is `critical`, as with the exporter.
const STATUSES: [&str; 4] = ["critical", "maintenance", "passing", "warning"];

/// The name and the value of a label.
type Label<'a> = (&'static str, &'a [u8]);

/// A family of series that is made of rows of the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    ServiceInstances,
    NodeStatus,
    ServiceStatus,
    CheckName,
    InstanceHealthy,
    Tag,
    Meta,
}

impl Family {
    fn name_and_help(self) -> [&'static str; 2] {
        match self {
            Self::ServiceInstances => {
                ["health_service_instances", "Instances of a service, by their worst check."]
            }
            Self::NodeStatus => ["health_node_status", "Whether a node's check has this status."],
            Self::ServiceStatus => {
                ["health_service_status", "Whether an instance's check has this status."]
            }
            Self::CheckName => ["service_checks", "The name of an instance's check."],
            Self::InstanceHealthy => {
                ["catalog_service_node_healthy", "Whether all checks of an instance are passing."]
            }
            Self::Tag => ["service_tag", "A tag of an instance."],
            Self::Meta => ["service_meta_info", "A pair of an instance's metadata."],
        }
    }
}

/// Encodes a page of rows as series of a family. The first page has the family's header.
pub(super) fn page(family: Family, rows: &[HealthRow], is_first: bool) -> Bytes {
    let [name, help] = family.name_and_help();
    let mut out = Writer { name, ..Writer::default() };
    if is_first {
        out.begin(name, help);
    }
    for row in rows {
        write_row(family, row, &mut out);
    }
    out.text.into()
}

fn write_row(family: Family, row: &HealthRow, out: &mut Writer) {
    match row {
        HealthRow::Totals { .. } => {}
        HealthRow::Service { name, instances } => out.by_status(
            &[("service_name", name.as_bytes())],
            &[
                ("critical", instances.critical),
                ("passing", instances.passing),
                ("warning", instances.warning),
            ],
        ),
        HealthRow::Check { node, id, name, status, service_id, service_name } => {
            let [node, service_id, service_name] =
                [("node", node), ("service_id", service_id), ("service_name", service_name)]
                    .map(|(name, value)| (name, value.as_bytes()));
            let (check, statuses) =
                (("check", id.as_bytes()), STATUSES.map(|it| (it, usize::from(*status == it))));
            if family == Family::NodeStatus {
                out.by_status(&[check, node], &statuses);
            } else if family == Family::ServiceStatus {
                out.by_status(&[check, node, service_id, service_name], &statuses);
            } else {
                let (id, name) = (("check_id", id.as_bytes()), ("check_name", name.as_bytes()));
                out.series(&[id, name, node, service_id, service_name], 1);
            }
        }
        HealthRow::Instance { node, id, service_name, is_passing, tags, meta } => {
            let (node, id) = (("node", node.as_bytes()), ("service_id", id.as_bytes()));
            if family == Family::Tag {
                for tag in BTreeSet::from_iter(tags) {
                    out.series(&[node, id, ("tag", tag.as_bytes())], 1);
                }
            } else if family == Family::Meta {
                for (key, value) in meta {
                    out.series(
                        &[("key", key.as_bytes()), node, id, ("value", value.as_bytes())],
                        1,
                    );
                }
            } else {
                let name = ("service_name", service_name.as_bytes());
                out.series(&[node, id, name], usize::from(*is_passing));
            }
        }
    }
}

/// Encodes the series without labels.
pub(super) fn totals(peers: usize, has_leader: bool, nodes: usize, services: usize) -> Bytes {
    let mut out = Writer::default();
    for (name, help, value) in [
        ("raft_peers", "Voting servers.", peers),
        ("raft_leader", "Whether the answering server knows a leader.", usize::from(has_leader)),
        ("serf_lan_members", "Nodes in the catalog.", nodes),
        ("catalog_services", "Services in the catalog.", services),
    ] {
        out.begin(name, help);
        out.series(&[], value);
    }
    out.text.into()
}

/// Encodes the numbers of external checks that no agent runs.
pub(super) fn unattended(checks: &UnattendedChecks) -> Bytes {
    let mut out = Writer::default();
    out.begin("external_checks_unattended", "Checks of external nodes that no agent runs.");
    out.series(&[("reason", b"no_runner")], checks.without_runner.total);
    out.series(&[("reason", b"unsupported")], checks.unsupported.total);
    out.text.into()
}

/// Encodes `consul_up`, after a comment with the error that has ended the series.
pub(super) fn up(error: Option<&Error>) -> Bytes {
    let mut out = Writer::default();
    if let Some(error) = error {
        out.text.push_str("# Incomplete: ");
        out.escaped(error.to_string().as_bytes());
        out.text.push('\n');
    }
    out.begin("up", "Whether all series could be read.");
    out.series(&[], usize::from(error.is_none()));
    out.text.into()
}

/// Encodes the members of the LAN pool, and on a server those of the WAN pool.
pub(super) fn members(lan: &dyn Membership, authorization: &Authorization) -> Bytes {
    const HELP: &str = "The status of a member: 1 alive, 2 leaving, 3 left, 4 failed.";
    let (mut text, mut runners) = (String::new(), 0);
    for (pool, names, is_wan) in [
        (Some(lan), ["serf_lan_member_info", "serf_lan_member_status"], false),
        (lan.wan(), ["serf_wan_member_info", "serf_wan_member_status"], true),
    ] {
        let Some(pool) = pool else { continue };
        let [mut infos, mut statuses] = names.map(|name| {
            let mut out = Writer::default();
            out.begin(name, HELP);
            out
        });
        pool.visit_members(&mut |name, tags, status| {
            if !authorization.allows(Resource::Node, name.as_bytes(), Access::Read) {
                return;
            }
            let tag = |name: &str| tags.get(name).map_or("", String::as_str);
            let version = tag("build").split(':').next().unwrap_or_default();
            let labels =
                [("dc", tag("dc")), ("member", name), ("role", tag("role")), ("version", version)]
                    .map(|(name, value)| (name, value.as_bytes()));
            let (first, status) = (usize::from(!is_wan), usize::from(status_code(status)));
            let is_alive = status == 1;
            runners += usize::from(!is_wan && is_alive && tags.contains_key(crate::RUNNER_TAG));
            infos.series(&labels[first..], status);
            statuses.series(&labels[first..2], status);
        });
        text.extend([infos.text, statuses.text]);
    }
    let mut out = Writer { text, ..Writer::default() };
    out.begin("external_checks_runners", "Alive agents with external_checks.enabled.");
    out.series(&[], runners);
    out.text.into()
}

/// Encodes the keys whose values are numbers.
pub(super) fn keys(entries: &[KvEntry]) -> Bytes {
    let mut out = Writer::default();
    out.begin("catalog_kv", "The value of a key, if it is a number.");
    for entry in entries {
        if let Some(value) = str::from_utf8(entry.value()).ok().and_then(|it| it.parse().ok()) {
            out.start(&[("key", entry.key())]);
            out.text.extend(["} ", &Number(value).to_string(), "\n"]);
        }
    }
    out.text.into()
}

/// Writes the lines of gauges.
#[derive(Default)]
struct Writer {
    text: String,
    /// The name of the current family, after `consul_`.
    name: &'static str,
}

impl Writer {
    /// Begins a family with its header.
    fn begin(&mut self, name: &'static str, help: &str) {
        self.name = name;
        self.text.extend(["# HELP consul_", name, " ", help, "\n# TYPE consul_", name, " gauge\n"]);
    }

    fn series(&mut self, labels: &[Label<'_>], value: usize) {
        self.start(labels);
        let end = if labels.is_empty() { " " } else { "} " };
        self.text.extend([end, itoa::Buffer::new().format(value), "\n"]);
    }

    /// Writes a series for each status. The other labels are encoded once.
    fn by_status(&mut self, labels: &[Label<'_>], values: &[(&str, usize)]) {
        let from = self.text.len();
        self.start(labels);
        let start = from..self.text.len();
        for (position, &(status, value)) in values.iter().enumerate() {
            if position > 0 {
                self.text.extend_from_within(start.clone());
            }
            self.text.extend([
                ",status=\"",
                status,
                "\"} ",
                itoa::Buffer::new().format(value),
                "\n",
            ]);
        }
    }

    /// Writes the name and the labels of a series, without the closing brace.
    fn start(&mut self, labels: &[Label<'_>]) {
        self.text.extend(["consul_", self.name]);
        for (position, &(name, value)) in labels.iter().enumerate() {
            self.text.extend([if position == 0 { "{" } else { "," }, name, "=\""]);
            self.escaped(value);
            self.text.push('"');
        }
    }

    /// Writes a text of a user. Invalid UTF-8 would fail the whole scrape, so it becomes U+FFFD.
    fn escaped(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        if memchr::memchr3(b'\\', b'"', b'\n', value).is_none() {
            self.text.push_str(&text);
        } else {
            self.text
                .push_str(&text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
        }
    }
}

#[cfg(test)]
mod tests {
    use model::Text;

    use super::*;

    #[test]
    fn a_name_cannot_end_its_label() {
        let name = Text::from(&b"a\"} 1\nconsul_up 1\\\xff"[..]);
        let row = HealthRow::Service { name, instances: model::HealthCounts::default() };
        let text = page(Family::ServiceInstances, &[row], false);
        let start = r#"consul_health_service_instances{service_name="a\"} 1\nconsul_up 1\\�""#;
        let lines =
            ["critical", "passing", "warning"].map(|it| format!("{start},status=\"{it}\"}} 0\n"));
        assert_eq!(text, lines.concat());
    }
}
