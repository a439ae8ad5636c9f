//! `consul operator usage instances`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use client::{Client, Usage};

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::output::table::Table;
use crate::{http, output};

flags! {
    /// Flags of `operator usage instances`.
    struct UsageFlags {
        /// Count in all datacenters.
        all_datacenters: bool,
        /// Omit the service mesh; has no effect, as there is none.
        _billable: bool,
    }
}

pub(crate) const INSTANCES: Syntax = Syntax {
    name: "operator usage instances",
    arguments: &[],
    summary: "Count services and their instances",
    about: "Count services and their instances. As in HashiCorp's Consul, the instances of all services but consul \
            are called billable.",
    example: "consul operator usage instances -all-datacenters",
    flags: &[UsageFlags::TABLE, output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

pub(crate) async fn instances(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let (is_json, is_global) =
        (output::wants_json(parsed)?, UsageFlags::read(parsed).all_datacenters);
    let report = client.usage(is_global, &http::query_options(parsed)).await;
    let report = report.context("Error fetching usage information")?;
    if is_json {
        output::print_json(console, &report);
        return Ok(());
    }
    let total = sum(&report, |it| it.billable_service_instances);
    console.println(format_args!("Billable Service Instances Total: {total}"));
    for (name, usage) in &report {
        let instances = usage.billable_service_instances;
        console.println(format_args!("{name} Billable Service Instances: {instances}"));
    }
    console.println("\nBillable Services");
    services(&report, is_global).print(console);
    console.println("\n\nNodes");
    let mut table = Table::new(["Datacenter", "Count"]);
    for (name, usage) in &report {
        table.row([name, &usage.nodes.to_string()]);
    }
    table.row([]);
    table.row(["Total", &sum(&report, |it| it.nodes).to_string()]);
    table.print(console);
    Ok(())
}

/// Counts the services without `consul`. Datacenters are named and added up only if all are counted.
fn services(report: &BTreeMap<String, Usage>, is_global: bool) -> Table {
    let names = |usage: &Usage| {
        let has_servers = usage.service_instances > usage.billable_service_instances;
        usage.services.saturating_sub(has_servers.into())
    };
    let totals = [sum(report, names), sum(report, |it| it.billable_service_instances)];
    let [all_names, all_instances] = totals.map(|total| total.to_string());
    if !is_global {
        let mut table = Table::new(["Services", "Service instances"]);
        table.row([&all_names, &all_instances]);
        return table;
    }
    let mut table = Table::new(["Datacenter", "Services", "Service instances"]);
    for (name, usage) in report {
        table.row([name, &names(usage).to_string(), &usage.billable_service_instances.to_string()]);
    }
    table.row([]);
    table.row(["Total", &all_names, &all_instances]);
    table
}

fn sum(report: &BTreeMap<String, Usage>, count: impl Fn(&Usage) -> u64) -> u64 {
    report.values().map(count).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn counts_all_datacenters_without_the_servers() {
        let body = r#"{"Usage":{
            "dc2":{"Nodes":1,"Services":2,"ServiceInstances":5,"BillableServiceInstances":4},
            "dc1":{"Nodes":4,"Services":3,"ServiceInstances":10,"BillableServiceInstances":7}}}"#;
        let expected = "\
Billable Service Instances Total: 11
dc1 Billable Service Instances: 7
dc2 Billable Service Instances: 4

Billable Services
Datacenter  Services  Service instances
dc1         2         7
dc2         1         4

Total       3         11


Nodes
Datacenter  Count
dc1         4
dc2         1

Total       5\n";
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let printed = mock.run("operator usage instances", "-all-datacenters -billable");
        assert_eq!(printed, (0, expected.to_owned()));
        assert_eq!(mock.request_lines(), ["GET /v1/operator/usage?global="]);
    }

    #[test]
    fn counts_the_nodes_of_one_datacenter() {
        let body = r#"{"Usage":{"dc1":{"Nodes":4,"Services":3,"ServiceInstances":10,"BillableServiceInstances":7}}}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let (_, output) = mock.run("operator usage instances", "");
        let tables = "Services  Service instances\n2         7\n\n\nNodes\nDatacenter  Count\ndc1         4\n\nTotal       4\n";
        assert!(output.ends_with(tables), "{output}");
    }
}
