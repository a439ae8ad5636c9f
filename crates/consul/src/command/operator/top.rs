//! `consul operator top`.

use anyhow::Context as _;
use client::{Top, TopEndpoint, TopLoad};
use model::operation::top::DURATION_MAX;
use model::upgrade::too_old;
use wording::cause;

use crate::console::Console;
use crate::flags::{GoTime, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::output::table::Table;
use crate::output::{self, human_size};

flags! {
    /// Flags of `operator top`.
    struct TopFlags {
        /// How long the servers count, at most 30s.
        sample: GoTime as "duration" = "5s",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "operator top",
    arguments: &[],
    summary: "Show which tokens, machines and endpoints load the servers",
    about: "Have all servers count their requests for some seconds, and list them with their CPU time and the growth of \
            the state: by token, by machine, and by endpoint with its first folder or its service. Descriptions of tokens \
            need acl read, and folders and services that the token may not read are hidden. It works without a leader, \
            and fails after the lists if a server is missing from them.",
    example: "consul operator top -sample=10s",
    flags: &[TopFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

/// The most characters of a description in a table.
const DESCRIPTION_MAX: usize = 60;

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    output::wants_json(parsed)?;
    let sample = TopFlags::read(parsed).sample.to_std();
    let Some(sample) = sample.filter(|sample| sample.as_millis() > 0 && *sample <= DURATION_MAX)
    else {
        return Err(Failure::usage(format_args!(
            "-sample must be between 1ms and {DURATION_MAX:?}"
        )));
    };
    let (client, options) = (http::client(parsed, console)?, http::query_options(parsed));
    let top = http::block_on(async {
        client.top(sample, &options).await.map_err(explain).context("Error sampling the servers")
    })?;
    output::print(parsed, console, &top, |console| print(&top, console))?;
    for server in top.servers.iter().filter(|server| !server.error.is_empty()) {
        console.eprintln(format_args!(
            "The requests of {} are missing: {}",
            server.name, server.error
        ));
    }
    Ok(if top.complete { OK } else { FAILED })
}

fn explain(error: client::Error) -> anyhow::Error {
    match error {
        client::Error::Unexpected { code: 404, .. } => cause::reword(too_old("this agent"), error),
        error => error.into(),
    }
}

fn print(top: &Top, console: &mut Console<'_>) {
    let answered = top.servers.iter().filter(|server| server.error.is_empty()).count();
    let (asked, seconds) = (top.servers.len(), top.seconds);
    console.println(format_args!("Requests in {seconds}s, on {answered} of {asked} servers"));

    let tokens = top.tokens.iter().map(|token| {
        let name = format!("{}  {:.DESCRIPTION_MAX$}", token.accessor_id, token.description);
        (name.trim_end().to_owned(), token.load)
    });
    print_table("Token", tokens, console);
    let machines = top.machines.iter().map(|machine| (machine.address.clone(), machine.load));
    print_table("Machine", machines, console);
    let endpoints = top.endpoints.iter().map(|endpoint| (describe(endpoint), endpoint.load));
    print_table("Endpoint", endpoints, console);
}

/// Quotes the names of users, so that none looks like a word of this command.
fn describe(endpoint: &TopEndpoint) -> String {
    let TopEndpoint { request, folder, service, hidden, .. } = endpoint;
    if *hidden {
        format!("{request} (hidden)")
    } else if folder.is_empty() && service.is_empty() {
        request.clone()
    } else {
        format!("{request} \"{folder}{service}\"")
    }
}

/// The name comes last, where users' text can't displace a number.
fn print_table(
    heading: &str,
    rows: impl Iterator<Item = (String, TopLoad)>,
    console: &mut Console<'_>,
) {
    let mut table = Table::new(["Requests", "Denied", "Refused", "CPU", "Growth", heading]);
    for (name, load) in rows {
        let [requests, denied, refused] =
            [load.requests, load.denied, load.refused].map(|count| count.to_string());
        let cpu = format!("{:.1}ms", load.cpu_microseconds as f64 / 1000.0);
        let sign = if load.growth_bytes < 0 { "-" } else { "" };
        let growth = format!("{sign}{}", human_size(load.growth_bytes.unsigned_abs()));
        table.row([&requests, &denied, &refused, &cpu, &growth, &name]);
    }
    console.println("");
    table.print(console);
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn a_missing_server_fails_the_command_after_the_lists() {
        let body = r#"{"Seconds":2,"Complete":false,
            "Servers":[{"Name":"s1"},{"Name":"s2","Error":"it has not answered in time"}],
            "Tokens":[{"AccessorID":"a1","Description":"shop\n9","Requests":9,"Denied":1,"Refused":2,
                "CPUMicroseconds":1500,"GrowthBytes":2048}],
            "Machines":[{"Address":"10.0.0.7","Requests":9,"GrowthBytes":-10}],
            "Endpoints":[{"Request":"KvPut","Folder":"shop/","Requests":8},{"Request":"KvGet","Hidden":true,"Requests":1}]}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
        let words = ["operator", "top", "-http-addr", &mock.address, "-sample=2s"];
        let output = crate::testing::consul(&words, b"", &[]);
        let expected = r#"Requests in 2s, on 1 of 2 servers

Requests  Denied  Refused  CPU    Growth  Token
9         1       2        1.5ms  2KB     a1  shop\n9

Requests  Denied  Refused  CPU    Growth  Machine
9         0       0        0.0ms  -10B    10.0.0.7

Requests  Denied  Refused  CPU    Growth  Endpoint
8         0       0        0.0ms  0       KvPut "shop/"
1         0       0        0.0ms  0       KvGet (hidden)
"#;
        assert_eq!((output.status, output.stdout.as_str()), (1, expected));
        assert_eq!(output.stderr, "The requests of s2 are missing: it has not answered in time\n");
        for sample in ["0s", "31s", "-1s"] {
            let (status, output) = mock.run("operator top", &format!("-sample={sample}"));
            assert!(status == 1 && output.contains("between 1ms and 30s"), "{sample}");
        }
    }
}
