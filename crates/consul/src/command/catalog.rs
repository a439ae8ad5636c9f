//! `consul catalog`: datacenters, nodes, services.

use std::collections::BTreeMap;

use anyhow::Context as _;
use client::{CatalogFilter, CatalogServices, Client, NodeDetails};
use serde::Serialize;

use crate::console::Console;
use crate::flags::{Pairs, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::output::{self, FORMAT};
use crate::{http, input};

flags! {
    /// Flags that select nodes and services.
    struct Criteria {
        /// List only what matches this filter expression; @FILE and - read it.
        filter: String as "expression",
        /// Consider only nodes with this metadata.
        node_meta: Pairs as "key=value",
    }
}

/// The largest filter that is read. Agents have a lower limit.
const FILTER_BYTES_MAX: u64 = 1 << 20;

pub(super) const DATACENTERS: Syntax = Syntax {
    name: "catalog datacenters",
    arguments: &[],
    summary: "List all known datacenters",
    about: "List the datacenters that the servers know, nearest first.",
    example: "consul catalog datacenters",
    flags: &[FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

flags! {
    /// Flags of `catalog nodes`.
    struct NodesFlags {
        /// Print whole IDs, tagged addresses and metadata.
        detailed: bool,
        /// Sort by round-trip time from this node, or from _agent.
        near: String as "node",
        /// List the node of each instance of this service.
        service: String as "name",
    }
}

pub(super) const NODES: Syntax = Syntax {
    name: "catalog nodes",
    arguments: &[],
    summary: "List the nodes of a datacenter",
    about: "List the nodes in the catalog. With -service, -filter takes the selectors of /v1/catalog/service.",
    example: "consul catalog nodes -service=web\nconsul catalog nodes -filter='Meta.rack == r1'",
    flags: &[
        NodesFlags::TABLE,
        Criteria::TABLE,
        FORMAT,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
    ],
};

flags! {
    /// Flags of `catalog services`.
    struct ServicesFlags {
        /// List only the services of this node.
        node: String as "name",
        /// Print the tags of each service.
        tags: bool,
    }
}

pub(super) const SERVICES: Syntax = Syntax {
    name: "catalog services",
    arguments: &[],
    summary: "List the services of a datacenter",
    about: "List the names of the services in the catalog. With -node, -filter takes the selectors of /v1/catalog/node.",
    example: "consul catalog services -tags\nconsul catalog services -node-meta=rack=r1",
    flags: &[
        ServicesFlags::TABLE,
        Criteria::TABLE,
        FORMAT,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
    ],
};

pub(super) fn datacenters(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let read = async |client: &Client, _| client.catalog_datacenters().await;
    list(&DATACENTERS, parsed, console, read, |names, console| {
        for name in names {
            console.println(console.escape(name));
        }
    })
}

pub(super) fn nodes(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = NodesFlags::read(parsed);
    let read = async |client: &Client, filter| {
        let filter = CatalogFilter { near: flags.near.clone(), ..filter };
        let service = Some(flags.service.as_str()).filter(|name| !name.is_empty());
        Ok(client
            .catalog_nodes_matching(service, &filter, &http::query_options(parsed))
            .await?
            .value)
    };
    list(&NODES, parsed, console, read, |nodes, console| match nodes.as_slice() {
        [] => report_no_match("nodes", console),
        nodes if flags.detailed => detailed(nodes).print(console),
        nodes => plain(nodes).print(console),
    })
}

pub(super) fn services(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = ServicesFlags::read(parsed);
    let read = async |client: &Client, filter| {
        let node = Some(flags.node.as_str()).filter(|name| !name.is_empty());
        let options = http::query_options(parsed);
        Ok(client.catalog_services_matching(node, &filter, &options).await?.value)
    };
    list(&SERVICES, parsed, console, read, |services, console| {
        print_services(services, flags.tags, console)
    })
}

/// Reads a list with the pairs of `-node-meta`, and prints it.
fn list<T: Serialize>(
    syntax: &Syntax,
    parsed: &Parsed,
    console: &mut Console<'_>,
    read: impl AsyncFnOnce(&Client, CatalogFilter) -> Result<T, client::Error>,
    pretty: impl FnOnce(&T, &mut Console<'_>),
) -> Result<Status, Failure> {
    if let count @ 1.. = parsed.arguments.len() {
        return Err(Failure::usage(format!("Too many arguments (expected 0, got {count})")));
    }
    let subject = syntax.name.trim_start_matches("catalog ");
    let client = http::client(parsed, console)?;
    let Criteria { filter, node_meta } = Criteria::read(parsed);
    let expression = input::read_data(&filter, FILTER_BYTES_MAX, console)?;
    let expression = String::from_utf8(expression).ok().context("-filter is not valid UTF-8")?;
    let filter = CatalogFilter { expression, node_meta: node_meta?, near: String::new() };
    let rows = http::block_on(async {
        read(&client, filter).await.with_context(|| format!("Error listing {subject}"))
    })?;
    output::print(parsed, console, &rows, |console| pretty(&rows, console))?;
    Ok(OK)
}

/// Scripts look for this text of Consul.
fn report_no_match(subject: &str, console: &mut Console<'_>) {
    console
        .eprintln(format_args!("No {subject} match the given query - try expanding your search."));
}

fn plain(nodes: &[NodeDetails]) -> Table {
    let mut table = Table::new(["Node", "ID", "Address", "DC"]);
    for node in nodes {
        let short_id = node.id.split('-').next().unwrap_or_default();
        table.row([&node.node, short_id, &node.address, &node.datacenter]);
    }
    table
}

fn detailed(nodes: &[NodeDetails]) -> Table {
    let pairs = |map: &BTreeMap<String, String>| {
        map.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
    };
    let mut table = Table::new(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"]);
    for node in nodes {
        let (addresses, meta) = (pairs(&node.tagged_addresses), pairs(&node.meta));
        table.row([&node.node, &node.id, &node.address, &node.datacenter, &addresses, &meta]);
    }
    table
}

fn print_services(services: &CatalogServices, with_tags: bool, console: &mut Console<'_>) {
    if services.is_empty() {
        return report_no_match("services", console);
    }
    let mut table = Table::default();
    for (name, tags) in services {
        let mut tags = tags.clone().filter(|_| with_tags).unwrap_or_default();
        tags.sort();
        table.row([name, &tags.join(",")]);
    }
    table.print(console);
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    const NODES: &str =
        r#"[{"Node":"a","ID":"12-34","Address":"::1","Datacenter":"dc1","NodeMeta":{"k":"v"}}]"#;
    const NODE: &str = r#"{"Node":{"Meta":{"k":"v"}},"Services":{
        "1":{"Service":"web","Tags":["b"]},"2":{"Service":"web","Tags":["b","a"]},"3":{"Service":"db"}}}"#;

    #[test]
    fn sends_the_criteria_and_prints_tables() {
        let plain = "Node  ID  Address  DC\na     12  ::1      dc1\n";
        let detailed = "Node  ID     Address  DC   TaggedAddresses  Meta\n\
                        a     12-34  ::1      dc1                   k=v\n";
        for (command, flags, target, body, expected) in [
            ("datacenters", "", "datacenters", r#"["dc2","dc1"]"#, "dc2\ndc1\n"),
            ("nodes", "-filter=x -near=b", "nodes?filter=x&near=b", NODES, plain),
            ("nodes", "-service=web -detailed", "service/web", NODES, detailed),
            ("nodes", "-datacenter=dc2", "nodes?dc=dc2", "[]", ""),
            ("services", "-node-meta=k=v", "services?node-meta=k%3Av", r#"{"web":["a"]}"#, "web\n"),
            ("services", "-node=a -tags", "node/a", NODE, "db\nweb  a,b\n"),
            ("services", "-node=a -node-meta=k=w", "node/a?node-meta=k%3Aw", NODE, ""),
            ("services", "-node=b", "node/b", "null", ""),
        ] {
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
            assert_eq!(mock.run(&format!("catalog {command}"), flags), (0, expected.to_owned()));
            assert_eq!(mock.request_lines(), [format!("GET /v1/catalog/{target}")]);
        }
    }

    #[test]
    fn reads_a_filter_from_standard_input() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        let line = ["catalog", "nodes", "-filter=-", "-http-addr", &mock.address];
        crate::testing::consul(&line, b"x", &[]);
        assert_eq!(mock.request_lines(), ["GET /v1/catalog/nodes?filter=x"]);
    }
}
