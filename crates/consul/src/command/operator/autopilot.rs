//! `consul operator autopilot`.

use anyhow::{Context as _, Result, bail};
use client::{AutopilotConfiguration, AutopilotState, Client};
use serde_json::{Value, json};

use crate::console::Console;
use crate::flags::{GoTime, Parsed, Syntax, flags};
use crate::{http, output};

pub(crate) const GET_CONFIG: Syntax = Syntax {
    name: "operator autopilot get-config",
    arguments: &[],
    summary: "Show the rules of autopilot",
    about: "Show the rules by which the leader promotes new servers and removes failed ones.",
    example: "consul operator autopilot get-config",
    flags: &[output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

flags! {
    /// Flags of `operator autopilot set-config`.
    struct ConfigFlags {
        /// Remove a failed server within seconds, or with false never. Until you choose, that takes an hour.
        cleanup_dead_servers: Option<bool>,
        /// How late a healthy server may respond.
        last_contact_threshold: Option<GoTime> as "time",
        /// Log entries that a healthy server may lack.
        max_trailing_logs: Option<u64> as "number",
        /// Voters that the cleanup leaves at least.
        min_quorum: Option<u64> as "number",
        /// How long a new server must be healthy before it votes.
        server_stabilization_time: Option<GoTime> as "time",
    }
}

pub(crate) const SET_CONFIG: Syntax = Syntax {
    name: "operator autopilot set-config",
    arguments: &[],
    summary: "Change the rules of autopilot",
    about: "Change the rules that the flags name, and keep the others. From then on the servers ignore the autopilot \
            settings of their configuration files.",
    example: "consul operator autopilot set-config -cleanup-dead-servers -min-quorum=3",
    flags: &[ConfigFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(crate) const STATE: Syntax = Syntax {
    name: "operator autopilot state",
    arguments: &[],
    summary: "Show the health of the servers",
    about: "Show the health of each server as the leader sees it, and how many may fail.",
    example: "consul operator autopilot state",
    flags: GET_CONFIG.flags,
};

async fn read(client: &Client, options: &client::QueryOptions) -> Result<AutopilotConfiguration> {
    let rules = client.autopilot_configuration(options).await;
    rules.context("Error querying Autopilot configuration")
}

pub(crate) async fn get_config(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let rules = read(client, &http::query_options(parsed)).await?;
    if output::wants_json(parsed)? {
        output::print_json(console, &rules);
        return Ok(());
    }
    console.println(format_args!("CleanupDeadServers = {}", rules.cleanup_dead_servers));
    console.println(format_args!("LastContactThreshold = {}", rules.last_contact_threshold));
    console.println(format_args!("MaxTrailingLogs = {}", rules.max_trailing_logs));
    console.println(format_args!("MinQuorum = {}", rules.min_quorum));
    console.println(format_args!("ServerStabilizationTime = {}", rules.server_stabilization_time));
    // Settings of Consul Enterprise.
    console.println(
        "RedundancyZoneTag = \"\"\nDisableUpgradeMigration = false\nUpgradeVersionTag = \"\"",
    );
    Ok(())
}

pub(crate) async fn set_config(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let options = http::write_options(parsed);
    let query =
        client::QueryOptions { datacenter: options.datacenter.clone(), ..Default::default() };
    let mut rules = read(client, &query).await?;
    let flags = ConfigFlags::read(parsed);
    rules.cleanup_dead_servers = flags.cleanup_dead_servers.unwrap_or(rules.cleanup_dead_servers);
    rules.max_trailing_logs = flags.max_trailing_logs.unwrap_or(rules.max_trailing_logs);
    rules.min_quorum = flags.min_quorum.unwrap_or(rules.min_quorum);
    if let Some(GoTime(time)) = flags.last_contact_threshold {
        rules.last_contact_threshold = time;
    }
    if let Some(GoTime(time)) = flags.server_stabilization_time {
        rules.server_stabilization_time = time;
    }
    let is_written = if flags.cleanup_dead_servers.is_some() {
        client.autopilot_cas_choosing_cleanup(&rules, &options).await
    } else {
        client.autopilot_cas(&rules, &options).await
    };
    if !is_written.context("Error setting Autopilot configuration")? {
        bail!("Configuration could not be atomically updated, please try again");
    }
    let mut stored = json!(rules);
    // These are the indexes from before the write.
    if let Some(fields) = stored.as_object_mut() {
        fields.retain(|name, _| !matches!(name.as_str(), "CreateIndex" | "ModifyIndex"));
    }
    output::report(parsed, console, "Configuration updated!", &stored);
    Ok(())
}

pub(crate) async fn state(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let state = client.autopilot_state(&http::query_options(parsed)).await;
    let state = state.context("Error querying Autopilot state")?;
    if output::wants_json(parsed)? {
        output::print_json(console, &state);
        return Ok(());
    }
    print_blocks(&state, console);
    Ok(())
}

/// Prints the state in the layout of a current Consul: a block of lines for each server.
fn print_blocks(state: &AutopilotState, console: &mut Console<'_>) {
    /// Without its blanks, each label is the name of a field.
    const LABELS: [&str; 10] = [
        "Name",
        "Address",
        "Version",
        "Status",
        "Node Type",
        "Node Status",
        "Healthy",
        "Last Contact",
        "Last Term",
        "Last Index",
    ];
    let AutopilotState { healthy, failure_tolerance, servers, leader, voters } = state;
    let mut lines = vec![
        format!("Healthy:                      {healthy}"),
        format!("Failure Tolerance:            {failure_tolerance}"),
        // Only redundancy zones would add to it.
        format!("Optimistic Failure Tolerance: {failure_tolerance}"),
        format!("Leader:                       {leader}"),
        "Voters:".to_owned(),
    ];
    lines.extend(voters.iter().map(|id| format!("   {id}")));
    lines.push("Servers:".to_owned());
    for (id, server) in servers {
        lines.push(format!("   {id}"));
        lines.extend(LABELS.map(|label| {
            format!("      {:17}{}", format!("{label}:"), cell(&server[label.replace(' ', "")]))
        }));
    }
    for line in &lines {
        console.println(console.escape(line));
    }
}

fn cell(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn only_its_flag_chooses_the_cleanup() {
        for (flag, is_written_back) in [("-min-quorum=3", true), ("-cleanup-dead-servers", false)] {
            let mock = MockAgent::tcp(|request| match request.line.starts_with("GET") {
                true => MockResponse::ok(r#"{"CleanupDeadServers":true,"CreateIndex":0}"#),
                false => MockResponse::ok("true"),
            });
            assert_eq!(mock.run("operator autopilot set-config", flag).0, 0);
            let written = mock.requests().pop().unwrap();
            assert_eq!(String::from_utf8_lossy(&written.body).contains("Index"), is_written_back);
        }
    }

    #[test]
    fn the_state_has_a_block_for_each_server() {
        let state = r#"{"Healthy":true,"Leader":"a","Voters":["a"],"Servers":{"a":{"Name":"n1","LastIndex":9}}}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(state));
        let (_, output) = mock.run("operator autopilot state", "");
        assert!(output.starts_with("Healthy:                      true\n"), "{output}");
        assert!(
            output.contains("Voters:\n   a\nServers:\n   a\n      Name:            n1\n"),
            "{output}"
        );
        assert!(output.ends_with("      Last Index:      9\n"), "{output}");
        let (_, output) = mock.run("operator autopilot get-config", "");
        assert!(output.ends_with("UpgradeVersionTag = \"\"\n"), "{output}");
    }
}
