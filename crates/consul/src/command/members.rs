//! `consul members`.

use std::collections::BTreeMap;

use anyhow::Context as _;
use client::Member;
use model::member_tags::{MemberRole, MemberTags};

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

flags! {
    /// Flags of `members`.
    struct MembersFlags {
        /// Print all gossip tags of each member.
        detailed: bool,
        /// List only members that match this filter expression.
        filter: String as "expression",
        /// List only members whose status matches: alive, leaving, left or failed.
        status: String as "regexp" = ".*",
        /// List the servers of all datacenters instead.
        wan: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "members",
    arguments: &[],
    summary: "List the members of a Consul cluster",
    about: "List the members of the agent's datacenter with their address, status and version. The exit status is 2 if \
            no member matches.",
    example: "consul members\nconsul members -status=failed",
    flags: &[MembersFlags::TABLE, output::FORMAT, http::AGENT, http::RPC],
};

/// Exit status if no member matches, as in Consul 0.7.1.
const NO_MEMBERS: Status = Status(2);

const NONE_VISIBLE: &str = "No member is visible. Either the token may read no node, or this agent is in no cluster, \
    for example because it was revoked. Pass a token with -token or CONSUL_HTTP_TOKEN, or read the agent's log.";

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = MembersFlags::read(parsed);
    let wanted = gocompat::re2::compile(flags.status.as_bytes())
        .map_err(|error| Failure::usage(format!("Failed to compile status regexp: {error}")))?;
    let client = http::client_with_rpc_addr(parsed, console)?;
    let mut members = http::block_on(async {
        let members = client.agent_members_matching(flags.wan, &flags.filter).await;
        members.context("Error retrieving members")
    })?;
    // Scripts rely on there being no output, so only a person gets the explanation.
    if members.is_empty() && !flags.wan && flags.filter.is_empty() && console.stderr_is_terminal {
        console.eprintln(NONE_VISIBLE);
    }
    members.retain(|member| wanted.is_match(status(member).as_bytes()));
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members.sort_by_key(|member| !MemberTags::parse(&member.tags).is_server());
    output::print(parsed, console, &members, |console| match members.as_slice() {
        [] => {}
        members if flags.detailed => detailed(members).print(console),
        members => plain(members).print(console),
    })?;
    Ok(if members.is_empty() { NO_MEMBERS } else { OK })
}

fn plain(members: &[Member]) -> Table {
    const COLUMNS: [&str; 8] =
        ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Segment"];
    let mut table = Table::new(COLUMNS);
    for member in members {
        let tag = |name: &str| member.tags.get(name).map(String::as_str);
        let claimed = MemberTags::parse(&member.tags);
        let row = match claimed.role {
            Some(role) => [
                if role == MemberRole::Server { "server" } else { "client" },
                // Agents older than 0.3 don't have this tag.
                tag("build").map_or("< 0.3", |build| {
                    build.split_once(':').map_or(build, |(version, _)| version)
                }),
                tag("vsn").unwrap_or_default(),
                claimed.datacenter.unwrap_or_default(),
                // What Consul shows without network segments.
                if role == MemberRole::Server { "<all>" } else { "<default>" },
            ],
            None => ["unknown", "", "", "", ""],
        };
        let [kind, build, protocol, datacenter, segment] = row;
        table.row([
            &member.name,
            &address(member),
            status(member),
            kind,
            build,
            protocol,
            datacenter,
            segment,
        ]);
    }
    table
}

fn detailed(members: &[Member]) -> Table {
    let mut table = Table::new(["Node", "Address", "Status", "Tags"]);
    for member in members {
        table.row([&member.name, &address(member), status(member), &tags(&member.tags)]);
    }
    table
}

fn tags(tags: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join(",")
}

fn address(member: &Member) -> String {
    if member.addr.contains(':') {
        format!("[{}]:{}", member.addr, member.port)
    } else {
        format!("{}:{}", member.addr, member.port)
    }
}

fn status(member: &Member) -> &'static str {
    match member.status {
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "none",
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::testing::{consul, on_terminal};

    const MEMBERS: &str = r#"[
        {"Name":"srv1","Addr":"10.0.0.1","Port":8301,"Tags":{"role":"consul","dc":"dc1","vsn":"2","build":"0.7.1:a9455cd","port":"8300"},"Status":1},
        {"Name":"cli1","Addr":"fd00::2","Port":8301,"Tags":{"role":"node","dc":"dc1","vsn":"2"},"Status":4},
        {"Name":"odd","Addr":"10.0.0.3","Port":8301,"Tags":null,"Status":3}]"#;

    fn members(flags: &[&str]) -> (u8, String) {
        let mock = MockAgent::tcp(|_| MockResponse::ok(MEMBERS));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&[&["members", &flag], flags].concat(), b"", &[]);
        printed.outcome()
    }

    #[test]
    fn the_agent_applies_the_filter() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        assert_eq!(mock.run("members", "-filter=Port==1 -format=json"), (2, "[]\n".to_owned()));
        assert_eq!(mock.request_lines(), ["GET /v1/agent/members?filter=Port%3D%3D1"]);
    }

    #[test]
    fn an_empty_list_is_explained_only_on_a_terminal() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        let arguments = ["members".to_owned(), format!("-http-addr={}", mock.address)];
        for stderr_is_terminal in [false, true] {
            let (mut output, mut errors) = (Vec::<u8>::new(), Vec::<u8>::new());
            let mut console = crate::console::Console {
                client: None,
                stdin: &mut std::io::empty(),
                stdout: &mut output,
                stderr: &mut errors,
                stdout_is_terminal: false,
                stderr_is_terminal,
                input_keys: None,
                env: std::collections::BTreeMap::new(),
            };
            assert_eq!(crate::testing::dispatch(&arguments, &mut console), 2);
            drop(console);
            assert!(output.is_empty());
            assert_eq!(errors.starts_with(b"No member is visible."), stderr_is_terminal);
        }
    }

    #[test]
    fn names_are_escaped_on_a_terminal() {
        let members =
            r#"[{"Name":"a\nb\u009b2J","Addr":"10.0.0.1","Port":1,"Tags":null,"Status":1}]"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(members));
        let flag = format!("-http-addr={}", mock.address);
        let expected = "\
Node          Address     Status  Type     Build  Protocol  DC  Segment
a\\nb\\u009b2J  10.0.0.1:1  alive   unknown\n";
        assert_eq!(on_terminal(&["members", &flag]), expected);
    }

    #[test]
    fn detailed_output_has_all_tags() {
        let expected = "\
Node  Address        Status  Tags
srv1  10.0.0.1:8301  alive   build=0.7.1:a9455cd,dc=dc1,port=8300,role=consul,vsn=2\n";
        assert_eq!(members(&["-detailed", "-status=ali"]), (0, expected.to_owned()));
    }

    #[test]
    fn exits_with_2_without_a_match_and_1_for_an_invalid_regexp() {
        assert_eq!(members(&["-status=^x"]), (2, String::new()));
        let (status, output) = members(&["-status=("]);
        assert_eq!(status, 1);
        assert!(output.starts_with("Failed to compile status regexp: "));
    }

    #[test]
    fn prints_servers_first_and_then_by_name() {
        let expected = "\
Node  Address         Status  Type     Build  Protocol  DC   Segment
srv1  10.0.0.1:8301   alive   server   0.7.1  2         dc1  <all>
cli1  [fd00::2]:8301  failed  client   < 0.3  2         dc1  <default>
odd   10.0.0.3:8301   left    unknown\n";
        let mock = MockAgent::tcp(|_| MockResponse::ok(MEMBERS));
        assert_eq!(mock.run("members", "-segment=_all"), (0, expected.to_owned()));
    }
}
