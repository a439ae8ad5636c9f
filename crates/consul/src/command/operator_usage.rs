//! `consul operator usage instances`.

use client::Client;

use super::table::Table;
use super::{http, output};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

flags! {
    /// Flags of `operator usage instances`.
    struct UsageFlags {
        /// Count in all datacenters.
        all_datacenters: bool,
        /// Omit the service mesh; has no effect, as there is none.
        _billable: bool,
    }
}

pub(super) const INSTANCES: Syntax = Syntax {
    name: "operator usage instances",
    arguments: "",
    summary: "Count services and their instances",
    about: "Count services and their instances. As in HashiCorp's Consul, the instances of all services but consul \
            are called billable.",
    example: "consul operator usage instances -all-datacenters",
    flags: &[UsageFlags::TABLE, output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

pub(super) async fn instances(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<(), String> {
    let (is_json, is_global) =
        (output::wants_json(parsed)?, UsageFlags::read(parsed).all_datacenters);
    let report = client.usage(is_global, &http::query_options(parsed)).await;
    let report = report.map_err(|error| format!("Error fetching usage information: {error}"))?;
    if is_json {
        output::print_json(console, &report);
        return Ok(());
    }
    let total =
        report.values().map(|it| it.billable_service_instances).fold(0, u64::saturating_add);
    console.println(format_args!("Billable Service Instances Total: {total}"));
    let mut table = Table::new(["Datacenter", "Services", "Service instances"]);
    for (name, usage) in &report {
        let instances = usage.billable_service_instances;
        console.println(format_args!("{name} Billable Service Instances: {instances}"));
        let has_servers = usage.service_instances > instances;
        let services = usage.services.saturating_sub(has_servers.into());
        table.row([name, &services.to_string(), &instances.to_string()]);
    }
    console.println("\nBillable Services");
    table.print(console);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn counts_all_datacenters_without_the_servers() {
        let body = r#"{"Usage":{
            "dc2":{"Services":2,"ServiceInstances":5,"BillableServiceInstances":4},
            "dc1":{"Services":3,"ServiceInstances":10,"BillableServiceInstances":7}}}"#;
        let expected = "\
Billable Service Instances Total: 11
dc1 Billable Service Instances: 7
dc2 Billable Service Instances: 4

Billable Services
Datacenter  Services  Service instances
dc1         2         7
dc2         1         4\n";
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let printed = mock.run("operator usage instances", "-all-datacenters -billable");
        assert_eq!(printed, (0, expected.to_owned()));
        assert_eq!(mock.request_lines(), ["GET /v1/operator/usage?global="]);
    }
}
