//! `consul operator upgrade`.

use anyhow::{Context as _, Result};
use client::{Client, Member, QueryOptions, UpgradeStatus};
use model::upgrade::{PREVIOUS_RELEASE, RELEASE, too_old};
use status::releases::{is_refused, is_too_old, number};
use wording::cause;

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

pub(crate) const STATUS: Syntax = Syntax {
    name: "operator upgrade status",
    arguments: &[],
    summary: "Show the releases of the agents, and whether the upgrade is finished",
    about: "Show the release of each server, and the running client agents by release. Fail if the upgrade to the \
            previous release is not finished, or if this release refuses an agent, and name each such agent.",
    example: "consul operator upgrade status",
    flags: &[output::FORMAT, http::DATACENTER, http::STALE, http::AGENT],
};

pub(crate) const FINISH: Syntax = Syntax {
    name: "operator upgrade finish",
    arguments: &[],
    summary: "Finish the upgrade, after which no server can go back",
    about: "Take the last step of an upgrade in one datacenter. All of its servers must run, with this release. Afterwards \
            an older program refuses their data directories. Repeating the command changes nothing.",
    example: "consul operator upgrade finish",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

const NOT_FINISHED: &str = "Error finishing the upgrade";

pub(crate) fn status(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let client = http::client(parsed, console)?;
    let options = http::query_options(parsed);
    let status = http::block_on(read(&client, &options))?;
    let obstacles = http::block_on(obstacles(&client, &status, &options.datacenter))?;
    output::print(parsed, console, &status, |console| {
        print_agents(&status, console);
        if obstacles.is_empty() {
            print_next_step(&status, console);
        }
    })?;
    for obstacle in &obstacles {
        console.eprintln(obstacle);
    }
    Ok(if obstacles.is_empty() { OK } else { FAILED })
}

pub(crate) fn finish(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    output::wants_json(parsed)?;
    let (client, options) = (http::client(parsed, console)?, http::write_options(parsed));
    let (datacenter, token) = (options.datacenter.clone(), options.token.clone());
    let query = QueryOptions { datacenter, token, ..QueryOptions::default() };
    let before = http::block_on(read(&client, &query))?;
    if before.release == RELEASE && !before.finished {
        let obstacles = http::block_on(obstacles(&client, &before, &query.datacenter))?;
        if !obstacles.is_empty() {
            return Err(Failure::new(format_args!("{NOT_FINISHED}: {}", obstacles.join(". "))));
        }
    }
    http::block_on(async {
        client.finish_upgrade(&options).await.map_err(explain).context(NOT_FINISHED)
    })?;
    // A leader of the previous release reports success for its own upgrade.
    let status = http::block_on(read(&client, &query))?;
    let mut text = "The upgrade is finished.".to_owned();
    if status.release == PREVIOUS_RELEASE {
        let was_due = before.release == PREVIOUS_RELEASE && !before.finished;
        if !was_due && http::block_on(has_newer_server(&client, &status))? {
            return Err(Failure::new(format_args!(
                "{NOT_FINISHED}: this needs all servers on release {RELEASE}; the leader is older"
            )));
        }
        text = format!("The upgrade to {PREVIOUS_RELEASE} is finished.");
    }
    let result = serde_json::json!({ "Finished": true });
    output::print(parsed, console, &result, |console| console.println(&text))?;
    Ok(OK)
}

/// Returns whether a server runs a later release than the previous one. A leader of that release takes each later one for its own.
async fn has_newer_server(client: &Client, status: &UpgradeStatus) -> Result<bool> {
    let members = client.agent_members(false).await.context("Error listing the members")?;
    let is_server =
        |member: &&Member| status.servers.iter().any(|server| server.name == member.name);
    let releases =
        members.iter().filter(is_server).filter_map(|member| number(member.tags.get("release")?));
    Ok(releases.max() > number(PREVIOUS_RELEASE))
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
        client::Error::Unexpected { code: 404, .. } => cause::reword(too_old("this agent"), error),
        error => error.into(),
    }
}

/// Returns what stands in the way of this release, a line for each.
async fn obstacles(
    client: &Client,
    status: &UpgradeStatus,
    datacenter: &str,
) -> Result<Vec<String>> {
    let has_old = status.clients.iter().any(|it| it.release.as_deref().is_some_and(is_too_old));
    if status.release != PREVIOUS_RELEASE && !has_old {
        return Ok(Vec::new());
    }
    let members = client.agent_members(false).await.context("Error listing the members")?;
    Ok(find_obstacles(status, &members, datacenter))
}

fn find_obstacles(status: &UpgradeStatus, members: &[Member], datacenter: &str) -> Vec<String> {
    let servers = status
        .servers
        .iter()
        .filter(|it| it.refused || it.release.as_deref().is_some_and(is_too_old));
    let mut lines =
        Vec::from_iter(servers.map(|it| too_old(format_args!("The server {}", it.name))));

    let tag = |member: &Member, name: &str| member.tags.get(name).cloned();
    let clients = members.iter().filter(|it| {
        it.status == Member::ALIVE
            && tag(it, "role").is_some_and(|role| role != model::member_tags::SERVER)
            && (datacenter.is_empty() || tag(it, "dc").is_some_and(|it| it == datacenter))
    });
    let doubtful =
        Vec::from_iter(clients.filter(|it| tag(it, "release").is_none_or(|it| is_too_old(&it))));
    let ours = doubtful.iter().filter(|it| is_refused(it));
    lines.extend(ours.map(|it| too_old(format_args!("The client agent {}", it.name))));

    let counted = status.clients.iter().filter(|it| it.release.as_deref().is_none_or(is_too_old));
    let unlisted = counted.map(|it| it.count).sum::<u64>().saturating_sub(doubtful.len() as u64);
    if unlisted > 0 {
        lines.push(format!(
            "Further client agents may be too old: {unlisted}. For their names, ask an agent of their datacenter with a \
             token that may read all nodes"
        ));
    }
    if status.release == PREVIOUS_RELEASE && !status.finished {
        lines.push(format!(
            "The upgrade to {PREVIOUS_RELEASE} is not finished. Once all servers have that release, run: consul operator \
             upgrade finish"
        ));
    }
    lines
}

fn print_agents(status: &UpgradeStatus, console: &mut Console<'_>) {
    let UpgradeStatus { servers, clients, .. } = status;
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
        Some(release) if number(release).is_none() => format!("{} {release}", it.count),
        Some(release) => format!("{} of {release}", it.count),
        None => format!("{} of an unknown release", it.count),
    }));
    let counts = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    console.println(format_args!("\nClient agents: {counts}\n"));
}

fn print_next_step(status: &UpgradeStatus, console: &mut Console<'_>) {
    let UpgradeStatus { release, finished, servers, .. } = status;
    if release == PREVIOUS_RELEASE {
        return console.println(format_args!(
            "The upgrade to {release} is finished, and all agents can be upgraded to {RELEASE}."
        ));
    }
    if *finished {
        return console.println(format_args!("The upgrade to {release} is finished."));
    }
    console.println(format_args!(
        "The upgrade to {release} is not finished, so servers can go back one release."
    ));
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
    use serde_json::json;

    use super::*;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn the_status_names_the_servers_that_hold_up_the_last_step() {
        let body = r#"{"Release":"0.8.0","Finished":false,
            "Servers":[{"Name":"s1","Release":"0.8.0","Alive":true},{"Name":"s2","Release":"0.7.0"}],
            "Clients":[{"Release":"0.7.0","Count":2},{"Release":"0.8.0","Count":1}]}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let (status, output) = mock.run("operator upgrade status", "");
        let start = "\
Server  Release  Status
s1      0.8.0    alive
s2      0.7.0    not alive

Client agents: 2 of 0.7.0, 1 of 0.8.0

The upgrade to 0.8.0 is not finished";
        assert!(status == 0 && output.starts_with(start), "{output}");
        assert!(output.ends_with("remove those that won't return: s2\n"), "{output}");
    }

    #[test]
    fn the_previous_release_is_checked_for_what_this_one_refuses() {
        let member = |name: &str, build: &str, release: Option<&str>| {
            let mut tags = json!({"role": "node", "dc": "dc1", "build": build});
            release.into_iter().for_each(|it| tags["release"] = it.into());
            json!({"Name": name, "Status": 1, "Tags": tags})
        };
        let members = json!([
            member("unnamed", "1.8.0:", None),
            member("older", "1.8.0:", Some("0.5")),
            member("previous", "1.8.0:", Some("0.7.0")),
            member("hashicorp", "0.7.1:'8b4a3d95", None),
        ]);
        let members: Vec<Member> = serde_json::from_value(members).unwrap();
        let status = |finished: bool, unknown: u64| -> UpgradeStatus {
            let clients = json!([{"Count": unknown}, {"Release": "0.7.0", "Count": 1}]);
            serde_json::from_value(
                json!({"Release": "0.7.0", "Finished": finished, "Clients": clients}),
            )
            .unwrap()
        };
        for (status, members, starts) in [
            (status(true, 1), &members[2..], &[][..]),
            (status(false, 1), &members[2..], &["The upgrade to 0.7.0 is not finished"]),
            (status(true, 2), &members[2..], &["Further client agents may be too old: 1."]),
            (
                status(true, 3),
                &members,
                &["The client agent unnamed runs", "The client agent older runs"],
            ),
        ] {
            let lines = find_obstacles(&status, members, "");
            assert_eq!(lines.len(), starts.len(), "{lines:?}");
            assert!(
                lines.iter().zip(starts).all(|(line, start)| line.starts_with(start)),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn a_refused_client_agent_fails_the_status_and_holds_up_the_last_step() {
        let status = json!({"Release": "0.8.0", "Clients": [{"Release": "before 0.7.0", "Count": 1}, {"Count": 1}]});
        let members = json!([
            {"Name": "old", "Status": 1, "Tags": {"role": "node", "release": "0.5"}},
            {"Name": "theirs", "Status": 1, "DelegateMax": 5, "Tags": {"role": "node", "build": "1.7.3:"}},
        ]);
        let mock = MockAgent::tcp(move |request| {
            let body = if request.line.contains("members") { &members } else { &status };
            MockResponse::ok(body.to_string())
        });
        for command in ["status", "finish"] {
            let line = ["operator", "upgrade", command, "-http-addr", &mock.address];
            let printed = crate::testing::consul(&line, b"", &[]);
            let (status, output) = (printed.status, printed.stderr);
            assert!(status == 1 && output.contains("The client agent old runs"), "{output}");
            assert!(!output.contains("theirs") && !output.contains("Further"), "{output}");
        }
        assert!(mock.request_lines().iter().all(|it| it.starts_with("GET")));
    }

    #[test]
    fn finishing_says_which_upgrade_the_leader_has_finished() {
        for (leader, other, was_finished, expected) in [
            ("0.8.0", "0.8.0", false, (0, "The upgrade is finished.\n")),
            ("0.7.0", "0.7.0", true, (0, "The upgrade to 0.7.0 is finished.\n")),
            ("0.7.0", "0.8.0", false, (0, "The upgrade to 0.7.0 is finished.\n")),
            (
                "0.7.0",
                "0.8.0",
                true,
                (
                    1,
                    "Error finishing the upgrade: this needs all servers on release 0.8.0; the leader is older\n",
                ),
            ),
        ] {
            // A leader lists a later release as its own.
            let body = json!({"Release": leader, "Finished": was_finished, "Servers": [{"Name": "s2", "Release": leader}]});
            let members = json!([{"Name": "s2", "Tags": {"release": other}}]);
            let mock = MockAgent::tcp(move |request| {
                MockResponse::ok(
                    if request.line.contains("members") { &members } else { &body }.to_string(),
                )
            });
            let (status, output) = mock.run("operator upgrade finish", "-datacenter=dc2");
            assert_eq!((status, &*output), expected);
            let read = "GET /v1/operator/upgrade?dc=dc2";
            let requests = [read, "PUT /v1/operator/upgrade/finish?dc=dc2", read];
            assert_eq!(mock.request_lines()[..3], requests);
        }
    }
}
