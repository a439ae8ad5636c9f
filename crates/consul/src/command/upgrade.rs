//! `consul operator upgrade`.

use anyhow::{Context as _, Result};
use client::{Client, QueryOptions, UpgradeStatus};

use super::outcome::{Failure, OK, Status};
use super::table::Table;
use super::{cause, http, output};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};

pub(super) const STATUS: Syntax = Syntax {
    name: "operator upgrade status",
    arguments: "",
    summary: "Show the releases of the agents, and whether the upgrade is finished",
    about: "Show the release of each server, the running client agents by release, and what finishing the upgrade would \
            give. A failed server counts with the release that it last reported.",
    example: "consul operator upgrade status",
    flags: &[output::FORMAT, http::DATACENTER, http::STALE, http::AGENT],
};

pub(super) const FINISH: Syntax = Syntax {
    name: "operator upgrade finish",
    arguments: "",
    summary: "Finish the upgrade, after which no server can go back",
    about: "Take the last step of an upgrade in one datacenter. All of its servers must have this release, failed ones \
            included. Afterwards an older program refuses their data directories. Repeating the command changes nothing.",
    example: "consul operator upgrade finish",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

/// What the last step gives and takes.
const EFFECT: &str = "Finishing stores the subjects of logins and the barred gossip keys as rows of their own.\n\
                      Afterwards no server can go back, and snapshot agents need this release.";

pub(super) fn status(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let client = http::client(parsed, console)?;
    let status = http::block_on(read(&client, &http::query_options(parsed)))?;
    output::print(parsed, console, &status, |console| print(&status, console))?;
    Ok(OK)
}

pub(super) fn finish(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    output::wants_json(parsed)?;
    let (client, options) = (http::client(parsed, console)?, http::write_options(parsed));
    http::block_on(async {
        client
            .finish_upgrade(&options)
            .await
            .map_err(explain)
            .context("Error finishing the upgrade")
    })?;
    let result = serde_json::json!({ "Finished": true });
    output::print(parsed, console, &result, |console| console.println("The upgrade is finished."))?;
    Ok(OK)
}

async fn read(client: &Client, options: &QueryOptions) -> Result<UpgradeStatus> {
    client
        .upgrade_status(options)
        .await
        .map_err(explain)
        .context("Error reading the upgrade's status")
}

fn explain(error: client::Error) -> anyhow::Error {
    match error {
        client::Error::Unexpected { code: 404, .. } => cause::reword(
            "this agent has a release before 0.6.0; ask an upgraded one".to_owned(),
            error,
        ),
        error => error.into(),
    }
}

fn print(status: &UpgradeStatus, console: &mut Console<'_>) {
    let UpgradeStatus { release, finished, servers, clients } = status;
    let mut table = Table::new(["Server", "Release", "Status"]);
    for server in servers {
        let state = match (server.refused, server.alive) {
            (true, _) => "refused: too old",
            (false, true) => "alive",
            (false, false) => "not alive",
        };
        table.row([&server.name, server.release.as_deref().unwrap_or("unknown"), state]);
    }
    table.print(console);
    let counts = Vec::from_iter(clients.iter().map(|it| match &it.release {
        Some(release) => format!("{} of {release}", it.count),
        None => format!("{} of an earlier release", it.count),
    }));
    let counts = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    console.println(format_args!("\nClient agents: {counts}\n"));
    if *finished {
        return console.println(format_args!("The upgrade to {release} is finished."));
    }
    console.println(format_args!(
        "The upgrade to {release} is not finished, so servers can go back one release."
    ));
    EFFECT.lines().for_each(|line| console.println(line));
    let older = servers.iter().filter(|it| it.release.as_ref() != Some(release));
    let older = Vec::from_iter(older.map(|it| it.name.as_str()));
    if older.is_empty() {
        console.println("To finish it, run: consul operator upgrade finish");
    } else {
        let names = older.join(", ");
        console.println(format_args!(
            "First upgrade these servers, or remove those that won't return: {names}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn the_status_names_the_servers_that_hold_up_the_last_step() {
        let body = r#"{"Release":"0.6.0","Finished":false,
            "Servers":[{"Name":"s1","Release":"0.6.0","Alive":true},{"Name":"s2","Release":"0.5.0"}],
            "Clients":[{"Release":"0.5.0","Count":2},{"Release":"0.6.0","Count":1}]}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let (status, output) = mock.run("operator upgrade status", "");
        let start = "\
Server  Release  Status
s1      0.6.0    alive
s2      0.5.0    not alive

Client agents: 2 of 0.5.0, 1 of 0.6.0

The upgrade to 0.6.0 is not finished";
        assert!(status == 0 && output.starts_with(start), "{output}");
        assert!(output.ends_with("remove those that won't return: s2\n"), "{output}");
    }

    #[test]
    fn finishing_is_one_request() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        let printed = mock.run("operator upgrade finish", "-datacenter=dc2");
        assert_eq!(printed, (0, "The upgrade is finished.\n".to_owned()));
        assert_eq!(mock.request_lines(), ["PUT /v1/operator/upgrade/finish?dc=dc2"]);
    }
}
