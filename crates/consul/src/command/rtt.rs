//! `consul rtt`.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::{Client, Coordinate};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `rtt`.
    struct RttFlags {
        /// Use WAN coordinates, to compare servers of different datacenters.
        wan: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "rtt",
    arguments: &[Argument::name("NODE"), Argument::name("[NODE]")],
    summary: "Estimate network round trip time between nodes",
    about: "Estimate the network round-trip time between two nodes from their network coordinates. The second node \
            defaults to the agent's own. With -wan, nodes are servers of any datacenter, in the form <node>.<datacenter>.",
    example: "consul rtt db-1 web-3\nconsul rtt db-1",
    flags: &[RttFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

const READ_ERROR: &str = "Error getting coordinates";

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = RttFlags::read(parsed);
    let datacenter = &http::datacenter(parsed);
    if flags.wan && !datacenter.is_empty() {
        let message =
            "-datacenter can't be used with -wan: specify nodes as <node name>.<datacenter>";
        return Err(Failure::usage(message));
    }
    let client = http::client(parsed, console)?;
    let (from, to) = match &parsed.arguments[..] {
        [from] => (from, None),
        [from, to] => (from, Some(to.as_str())),
        _ => return Err(Failure::usage("One or two node names must be specified")),
    };
    let (to, pool, rtt) = http::block_on(async {
        if flags.wan {
            estimate_wan(&client, from, to).await
        } else {
            estimate_lan(&client, datacenter, from, to).await
        }
    })?;
    let millis = rtt.as_secs_f64() * 1000.0;
    let text = format!("Estimated {from} <-> {to} rtt: {millis:.3} ms (using {pool} coordinates)");
    output::report(
        parsed,
        console,
        text,
        &json!({"From": from, "To": to, "Pool": pool, "Milliseconds": millis}),
    );
    Ok(OK)
}

/// The name of the second node, the pool whose coordinates are used, and the round-trip time.
type Estimate = (String, &'static str, Duration);

async fn estimate_lan(
    client: &Client,
    datacenter: &str,
    from: &str,
    to: Option<&str>,
) -> Result<Estimate> {
    let to = match to {
        Some(to) => to.to_owned(),
        None => {
            let (node, local) = client.agent_node_and_datacenter().await.context(READ_ERROR)?;
            ensure!(
                datacenter.is_empty() || datacenter == local,
                "The agent is not in datacenter {datacenter:?}: specify both nodes"
            );
            node
        }
    };
    let entries = client.coordinate_nodes_in(datacenter).await.context(READ_ERROR)?;
    let find = |name: &str| {
        let entry = entries.iter().find(|entry| entry.node == name);
        entry.map(|entry| &entry.coord).ok_or_else(|| missing(name))
    };
    let rtt = round_trip(find(from)?, find(&to)?)?;
    Ok((to, "LAN", rtt))
}

async fn estimate_wan(client: &Client, from: &str, to: Option<&str>) -> Result<Estimate> {
    let to = match to {
        Some(to) => to.to_owned(),
        None => {
            let (node, datacenter) =
                client.agent_node_and_datacenter().await.context(READ_ERROR)?;
            format!("{node}.{datacenter}")
        }
    };
    let datacenters = client.coordinate_datacenters().await.context(READ_ERROR)?;
    let find = |name: &str| {
        // Node names may contain dots; datacenter names can't.
        let Some((node, datacenter)) = name.rsplit_once('.') else {
            bail!("Node names must be specified as <node name>.<datacenter> with -wan");
        };
        let of_datacenter = datacenters.iter().filter(|known| known.datacenter == datacenter);
        of_datacenter
            .flat_map(|known| &known.coordinates)
            .find(|entry| entry.node == node)
            .map(|entry| &entry.coord)
            .ok_or_else(|| missing(name))
    };
    let rtt = round_trip(find(from)?, find(&to)?)?;
    Ok((to, "WAN", rtt))
}

fn missing(name: &str) -> anyhow::Error {
    anyhow!("Could not find a coordinate for node {name:?}")
}

fn round_trip(from: &Coordinate, to: &Coordinate) -> Result<Duration> {
    from.distance(to).context("The coordinates of the two nodes have different dimensions")
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    fn rtt(arguments: &[&str]) -> (u8, String) {
        let mock = MockAgent::tcp(|received| {
            let coord =
                |x: f64| format!(r#"{{"Vec":[{x}],"Error":1,"Adjustment":0,"Height":0.0001}}"#);
            let entry = |node, x| format!(r#"{{"Node":"{node}","Coord":{}}}"#, coord(x));
            MockResponse::ok(match received.line.as_str() {
                "GET /v1/agent/self" => {
                    r#"{"Config":{"NodeName":"n1","Datacenter":"dc1"}}"#.to_owned()
                }
                "GET /v1/coordinate/nodes" => {
                    format!("[{},{}]", entry("n1", 0.0), entry("n2", 0.001))
                }
                "GET /v1/coordinate/nodes?dc=dc2" => {
                    format!("[{},{}]", entry("n1", 0.0), entry("n2", 0.003))
                }
                "GET /v1/coordinate/datacenters" => format!(
                    r#"[{{"Datacenter":"dc1","Coordinates":[{}]}},{{"Datacenter":"dc2","Coordinates":[{},{}]}}]"#,
                    entry("n1", 0.0),
                    entry("n2", 0.05),
                    entry("a.b", 0.06)
                ),
                other => panic!("unexpected {other}"),
            })
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&[&["rtt", &flag], arguments].concat(), b"", &[]);
        printed.outcome()
    }

    #[test]
    fn estimates() {
        let expected = "Estimated n2 <-> n1 rtt: 1.200 ms (using LAN coordinates)\n".to_owned();
        assert_eq!(rtt(&["n2", "n1"]), (0, expected.clone()));
        assert_eq!(rtt(&["n2"]), (0, expected));
        let expected =
            "Estimated n1.dc1 <-> n2.dc2 rtt: 50.200 ms (using WAN coordinates)\n".to_owned();
        assert_eq!(rtt(&["-wan", "n1.dc1", "n2.dc2"]), (0, expected));
    }

    #[test]
    fn nodes_of_other_datacenters() {
        for (arguments, status, beginning) in [
            (&["-datacenter=dc2", "n1", "n2"][..], 0, "Estimated n1 <-> n2 rtt: 3.200 ms"),
            (&["-datacenter=dc2", "n2"], 1, "The agent is not in datacenter \"dc2\""),
            (&["-datacenter=dc2", "-wan", "n2.dc2"], 1, "-datacenter can't be used with -wan"),
            (&["-wan", "a.b.dc2"], 0, "Estimated a.b.dc2 <-> n1.dc1 rtt: 60.200 ms"),
        ] {
            let printed = rtt(arguments);
            assert!(printed.0 == status && printed.1.starts_with(beginning), "{printed:?}");
        }
    }

    #[test]
    fn invalid_node_names() {
        let missing = "Could not find a coordinate for node \"x\"\n".to_owned();
        assert_eq!(rtt(&["x"]), (1, missing));
        let (status, output) = rtt(&[]);
        assert_eq!(status, 1);
        assert!(output.starts_with("One or two node names must be specified\n"));
        let (status, output) = rtt(&["-wan", "n1", "n2.dc2"]);
        assert_eq!(status, 1);
        assert!(output.starts_with("Node names must be specified as <node name>.<datacenter>"));
    }
}
