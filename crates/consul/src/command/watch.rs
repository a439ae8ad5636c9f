//! `consul watch`.

use std::future::{Future, pending};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Error, JsonChange, JsonWatch, Plan};
use serde_json::{Map, Value as Json};
use tokio::time::timeout;

use crate::child::{self, Child, Stdin};
use crate::console::Console;
use crate::flags::fields::Field;
use crate::flags::{Argument, Flag, Parsed, Syntax, Value, flags};
use crate::http::{self, long_running};
use crate::outcome::{Failure, OK, Status, hints};
use crate::output;

flags! {
    /// Flags of `watch`.
    struct WatchFlags {
        /// Type of watch: key, keyprefix, services, nodes, service, checks or event. Required.
        type_: String as "type",
        /// Key to watch, for type key.
        key: String as "key",
        /// Prefix of the keys to watch, for type keyprefix.
        prefix: String as "prefix",
        /// Service to watch, for types service and checks.
        service: String as "name",
        /// Watch only instances with this tag, for type service. Repeat it for instances with all of the tags.
        tag: Vec<String> as "tag",
        /// Watch only passing instances if true, for type service.
        passingonly: String as "bool",
        /// Watch only checks in this state: passing, warning, critical or any. For type checks.
        state: String as "state",
        /// Watch only events of this name, for type event.
        name: String as "name",
        /// Watch only what matches this filter expression, for types services, nodes, service and checks.
        filter: String as "expression",
        /// Run CHILD with the shell. If false, it is a program and its arguments.
        shell: bool = true,
    }
}

/// A switch in a current Consul. Here its value may also be the next argument, as in `-stale false`.
const STALE: Flag = Flag::new(
    "stale",
    Value::Text(""),
    "bool",
    "Let any server respond, even without a leader. The result may be out of date. The value is optional. Not for type event.",
)
.with_optional_bool();

pub(super) const SYNTAX: Syntax = Syntax {
    name: "watch",
    arguments: &[Argument::program("[CHILD...]")],
    summary: "Watch for changes in Consul",
    about: "Watch keys, nodes, services, checks or events. With CHILD, run it for the current value and again after each \
            change, until it fails; its standard input is the value as JSON, and CONSUL_INDEX the index. Unless \
            -shell=false, the arguments are joined by blanks and passed to the shell. Without CHILD, print the current value as JSON and exit.",
    example: "consul watch -type=key -key=config/db cat\n\
              consul watch -type=service -service=web -passingonly=true /usr/local/bin/reload\n\
              consul watch -type=nodes",
    flags: &[
        WatchFlags::TABLE,
        &[STALE],
        output::ONLY_JSON,
        http::DATACENTER,
        http::AGENT,
        long_running::LOGIN,
    ],
};

/// Time for a child to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if WatchFlags::read(parsed).type_.is_empty() {
        return Err(Failure::usage("Watch type must be specified"));
    }
    let plan = plan(parsed).map_err(Failure::usage)?;
    let client = long_running::client(parsed, console)?;
    let command = if WatchFlags::read(parsed).shell {
        let line = Some(parsed.arguments.join(" ")).filter(|line| !line.is_empty());
        line.map(|line| vec![child::shell(console), "-c".to_owned(), line]).unwrap_or_default()
    } else {
        parsed.arguments.clone()
    };
    long_running::block_on(&client, console, async |console| {
        let mut stopped = pin!(http::until_signal(pending::<Result<()>>()));
        // A missing agent is an error only at first; later connection errors are logged and retried.
        tokio::select! {
            biased;
            _ = &mut stopped => return Ok(()),
            probed = client.agent_probe() => probed.context(http::QUERY_ERROR)?,
        }
        let mut watch = JsonWatch::new(client.clone(), plan);
        loop {
            // ACLs may begin to hide results while the value stays the same.
            let report = |notice| console.eprintln(hints::acl_hint(notice));
            let next = tokio::select! {
                biased;
                _ = &mut stopped => return Ok(()),
                next = client.acl_notices().reporting(report, watch.next()) => next,
            };
            match next {
                Ok(change) => {
                    let Some((program, arguments)) = command.split_first() else {
                        console.println(change.json_indented());
                        return Ok(());
                    };
                    if run_handler(program, arguments, change, stopped.as_mut()).await? {
                        return Ok(());
                    }
                }
                // The agent will never accept this request, as with an invalid filter.
                Err(client::Failure { why: why @ Error::Unexpected { code: 400, .. }, .. }) => {
                    return Err(why).context(http::QUERY_ERROR);
                }
                Err(client::Failure { why: why @ Error::Unexpected { code: 403, .. }, .. })
                    if command.is_empty() =>
                {
                    return Err(why).context(http::QUERY_ERROR);
                }
                Err(failure) => {
                    let now = jiff::ZonedDateTime::now().strftime("%Y/%m/%d %H:%M:%S").to_string();
                    console.eprintln(format_args!("{now} consul.watch: {failure}"));
                }
            }
        }
    })?;
    Ok(OK)
}

/// Parses the watch that the flags describe.
fn plan(parsed: &Parsed) -> Result<Plan> {
    let flags = WatchFlags::read(parsed);
    if flags.type_ == "agent_service" {
        bail!(
            "Type agent_service is not supported in the CLI tool; define the watch in the agent's configuration"
        );
    }
    let mut parameters = Map::new();
    if flags.tag.iter().any(|tag| !tag.is_empty()) {
        parameters.insert("tag".to_owned(), Json::from(flags.tag));
    }
    for (name, text) in [
        ("type", flags.type_),
        ("datacenter", http::datacenter(parsed)),
        ("key", flags.key),
        ("prefix", flags.prefix),
        ("service", flags.service),
        ("filter", flags.filter),
        ("state", flags.state),
        ("name", flags.name),
    ] {
        if !text.is_empty() {
            parameters.insert(name.to_owned(), Json::from(text));
        }
    }
    let stale: String = Field::read(parsed, &STALE);
    for (name, text) in [("passingonly", &flags.passingonly), ("stale", &stale)] {
        if !text.is_empty() {
            let on = gocompat::strconv::parse_bool(text).with_context(|| {
                format!(
                    "Failed to parse {name} flag: strconv.ParseBool: parsing {text:?}: invalid syntax"
                )
            })?;
            // Types without stale reads accept that they are switched off.
            if on || name != "stale" {
                parameters.insert(name.to_owned(), Json::from(on));
            }
        }
    }
    Plan::parse(parameters).map_err(|error| anyhow!("{error}"))
}

/// Runs the child for a change; returns true if a signal arrived meanwhile.
async fn run_handler(
    program: &str,
    arguments: &[String],
    change: JsonChange,
    mut stopped: std::pin::Pin<&mut impl Future>,
) -> Result<bool> {
    const HANDLER_ERROR: &str = "Error executing handler";
    let variables = [("CONSUL_INDEX", change.index().to_string())];
    let input = Stdin::Bytes((change.json() + "\n").into_bytes());
    drop(change);
    let mut child = Child::start(program, arguments, &variables, input).context(HANDLER_ERROR)?;
    let status = tokio::select! {
        biased;
        _ = &mut stopped => None,
        status = child.wait() => Some(status),
    };
    let Some(status) = status else {
        child.terminate();
        // Dropping the child kills it if it is still running.
        let _ = timeout(GRACE, child.wait()).await;
        return Ok(true);
    };
    match child::exit_error(status.context(HANDLER_ERROR)?) {
        None => Ok(false),
        Some(error) => bail!("{HANDLER_ERROR}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    /// A mock agent with one key, whose index increases with each request.
    fn agent() -> MockAgent {
        let count = AtomicUsize::new(0);
        MockAgent::tcp(move |request| {
            if request.line.contains("/v1/agent/self") {
                return MockResponse::ok(r#"{"Config":{"NodeName":"n"}}"#);
            }
            let indexes: [&[(&str, &str)]; 3] = [
                &[("X-Consul-Index", "7")],
                &[("X-Consul-Index", "8")],
                &[("X-Consul-Index", "9")],
            ];
            let number = count.fetch_add(1, Ordering::SeqCst).min(2);
            let value = ["NQ==", "NQ==", "Ng=="][number];
            MockResponse {
                headers: indexes[number],
                ..MockResponse::ok(format!(
                    r#"[{{"LockIndex":0,"Key":"<k>","Flags":0,"Value":"{value}","CreateIndex":7,"ModifyIndex":7}}]"#
                ))
            }
        })
    }

    #[test]
    fn prints_the_current_value() {
        let mock = agent();
        let address = format!("-http-addr={}", mock.address);
        let printed =
            consul(&["watch", &address, "-type=key", "-key", "k", "-stale", "true"], b"", &[]);
        let expected = r#"{
    "Key": "\u003ck\u003e",
    "CreateIndex": 7,
    "ModifyIndex": 7,
    "LockIndex": 0,
    "Flags": 0,
    "Value": "NQ==",
    "Session": ""
}
"#;
        assert_eq!((printed.status, printed.stdout.as_str()), (0, expected));
        assert_eq!(mock.request_lines(), ["GET /v1/agent/self", "GET /v1/kv/k?stale="]);

        let missing = MockAgent::tcp(|request| {
            if request.line.contains("/v1/agent/self") {
                MockResponse::status(403, "Permission denied")
            } else {
                MockResponse::status(404, "")
            }
        });
        let address = format!("-http-addr={}", missing.address);
        let printed = consul(&["watch", &address, "-type=key", "-key=k"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (0, "null\n"));
    }

    #[test]
    fn flags_become_parameters() {
        for (flags, expected) in [
            (&["-type=nodes", "-stale"][..], "catalog/nodes?stale="),
            (&["-stale", "-type=nodes"], "catalog/nodes?stale="),
            (&["-stale", "false", "-type=nodes"], "catalog/nodes"),
            (&["-type=event", "-stale=false"], "event/list"),
            (&["-type=nodes", "-filter", "Node != a"], "catalog/nodes?filter=Node+%21%3D+a"),
            (&["-type=service", "-service=w", "-tag=a", "-tag=b"], "health/service/w?tag=a&tag=b"),
        ] {
            let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
            let address = format!("-http-addr={}", mock.address);
            let printed = consul(&[&["watch", &address], flags].concat(), b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (0, "[]\n"), "{flags:?}");
            assert_eq!(mock.request_lines()[1], format!("GET /v1/{expected}"));
        }
    }

    #[test]
    fn without_a_shell_arguments_stay_apart() {
        let mock = agent();
        let address = format!("-http-addr={}", mock.address);
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a $b").display().to_string();
        let flags = ["watch", &address, "-type=key", "-key=k", "-shell=false"];
        let child = ["/bin/sh", "-c", r#"cat > "$0"; exit 1"#, &log];
        let printed = consul(&[&flags[..], &child].concat(), b"", &[("SHELL", "/no/shell")]);
        assert_eq!(printed.status, 1);
        assert!(std::fs::read_to_string(&log).unwrap().contains("NQ=="));
    }

    #[test]
    fn runs_a_child_for_each_change_until_it_fails() {
        let mock = agent();
        let address = format!("-http-addr={}", mock.address);
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log").display().to_string();
        // The second response has a new index but the same value; the child fails at the third.
        let line =
            format!("echo $CONSUL_INDEX >> {log}; cat >> {log}; test $(wc -l < {log}) -lt 4");
        let printed = consul(
            &["watch", &address, "-type=key", "-key=k", "sh -c", &format!("'{line}'")],
            b"",
            &[("SHELL", "/bin/sh")],
        );
        assert_eq!(
            (printed.status, printed.error()),
            (1, "Error executing handler: exit status 1\n")
        );
        let fields = r#""CreateIndex":7,"ModifyIndex":7,"LockIndex":0,"Flags":0"#;
        let expected = format!(
            "7\n{{\"Key\":\"\\u003ck\\u003e\",{fields},\"Value\":\"NQ==\",\"Session\":\"\"}}\n\
             9\n{{\"Key\":\"\\u003ck\\u003e\",{fields},\"Value\":\"Ng==\",\"Session\":\"\"}}\n"
        );
        assert_eq!(std::fs::read_to_string(&log).unwrap(), expected);
        assert_eq!(
            mock.request_lines(),
            [
                "GET /v1/agent/self",
                "GET /v1/kv/k",
                "GET /v1/kv/k?index=7&wait=300000ms",
                "GET /v1/kv/k?index=8&wait=300000ms"
            ]
        );

        let printed = consul(
            &["watch", &address, "-type=key", "-key=k", "true"],
            b"",
            &[("SHELL", "/no/shell")],
        );
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with("Error executing handler: "), "{}", printed.error());
    }

    #[test]
    fn invalid_arguments_send_no_request() {
        let mock = agent();
        let address = format!("-http-addr={}", mock.address);
        for (flags, output) in [
            (&["-type=moon"][..], "Unsupported watch type: moon\n"),
            (&["-type=key"], "Must specify a single key to watch\n"),
            (&["-type=keyprefix"], "Must specify a single prefix to watch\n"),
            (&["-type=service"], "Must specify a single service to watch\n"),
            (&["-type=nodes", "-key=x", "-tag=y"], "Invalid parameters: [key tag]\n"),
            (&["-type=checks", "-service=x", "-state=any"], "Cannot specify service and state\n"),
            (
                &["-type=service", "-service=x", "-passingonly", "maybe"],
                "Failed to parse passingonly flag: strconv.ParseBool: parsing \"maybe\": invalid syntax\n",
            ),
        ] {
            let printed = consul(&[&["watch", &address], flags].concat(), b"", &[]);
            assert_eq!((printed.status, printed.error()), (1, output), "{flags:?}");
        }
        let printed = consul(&["watch", &address], b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(printed.stderr.contains("Usage: consul watch "), "{}", printed.stderr);
        assert_eq!(printed.error(), "Watch type must be specified\n");
        assert_eq!(mock.request_lines(), [""; 0]);
    }

    #[test]
    fn fails_without_an_agent() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let flag = format!("-http-addr={address}");
        let printed = consul(&["watch", &flag, "-type=nodes"], b"", &[]);
        assert_eq!(
            printed.outcome(),
            (
                1,
                format!(
                    "Error querying Consul agent: Get http://{address}/v1/agent/self: dial tcp {address}: connect: connection refused\n{}\n",
                    crate::outcome::hints::NO_AGENT
                )
            )
        );
    }
}
