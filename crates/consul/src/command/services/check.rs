//! The `-check-*` flags of `consul services register`.

use agent::definition::{KindFields, Statuses};
use anyhow::{Result, bail};
use client::Client;
use gocompat::GoDuration;
use model::{EXPECTED_STATUSES, EXPECTED_TEXT};
use serde_json::{Value as Json, json};

use crate::flags::fields::Each;
use crate::flags::{GoTime, flags};
use crate::http;
use crate::outcome::Failure;

/// The interval without `-check-interval`.
const INTERVAL: &str = "10s";

flags! {
    /// Flags that define the check of a service.
    pub(crate) struct CheckFlags {
        /// Check the instance with a GET of this URL.
        check_http: Each as "url",
        /// Check the instance with a TCP connection.
        check_tcp: Each as "host:port",
        /// Check the instance with gRPC's health service; append /NAME for one of its services.
        check_grpc: Each as "host:port",
        /// Expect the instance to report its status this often, under the check ID service:ID.
        check_ttl: Option<GoTime> as "duration",
        /// Time between two runs of the check; 10s by default.
        check_interval: Option<GoTime> as "duration",
        /// Let the HTTP check pass with this status or range, such as 401 or 200-399, instead of 2xx.
        check_expected_status: Vec<String> as "status",
        /// Let the HTTP check pass only if the body contains this text.
        check_expected_text: Option<String> as "text",
    }
}

impl CheckFlags {
    /// Returns the check as the `Check` of an agent's service, which is also a `Definition` of the catalog.
    pub(crate) fn definition(self) -> Result<Option<Json>, Failure> {
        let mut kinds = Vec::new();
        for url in self.check_http.0 {
            kinds.push(("HTTP", valid_url(url)?));
        }
        for address in self.check_tcp.0 {
            require_port("tcp", &address)?;
            kinds.push(("TCP", address));
        }
        for target in self.check_grpc.0 {
            require_port("grpc", target.split('/').next().unwrap_or_default())?;
            kinds.push(("GRPC", target));
        }
        if let Some(ttl) = self.check_ttl {
            kinds.push(("TTL", positive("ttl", ttl)?));
        }
        let interval = self.check_interval.map(|it| positive("interval", it)).transpose()?;
        let mut check = match (kinds.as_slice(), interval) {
            ([], None) => None,
            ([("TTL", ttl)], None) => Some(json!({"TTL": ttl})),
            ([] | [("TTL", _)], Some(_)) => {
                let text = "-check-interval needs -check-http, -check-tcp or -check-grpc";
                return Err(Failure::usage(text));
            }
            ([(kind, target)], interval) => {
                let mut check = json!({"Interval": interval.as_deref().unwrap_or(INTERVAL)});
                check[*kind] = target.as_str().into();
                Some(check)
            }
            ([_, _, ..], _) => {
                return Err(Failure::usage(
                    "Give one of -check-http, -check-tcp, -check-grpc and -check-ttl, once; a file can define several checks",
                ));
            }
        };
        let statuses = self.check_expected_status.iter().flat_map(|list| list.split(','));
        let statuses: Vec<String> = statuses.map(|it| it.trim().to_owned()).collect();
        if !statuses.is_empty() || self.check_expected_text.is_some() {
            expect(check.as_mut(), statuses, self.check_expected_text)?;
        }
        Ok(check)
    }
}

/// Adds the expected statuses and text to an HTTP check.
fn expect(
    check: Option<&mut Json>,
    statuses: Vec<String>,
    text: Option<String>,
) -> Result<(), Failure> {
    let Some(check) = check.filter(|check| check["HTTP"].is_string()) else {
        return Err(Failure::usage(
            "-check-expected-status and -check-expected-text need -check-http",
        ));
    };
    if text.as_deref() == Some("") {
        return Err(Failure::usage("-check-expected-text is empty"));
    }
    let fields = KindFields {
        http: check["HTTP"].as_str().unwrap_or_default().to_owned(),
        interval: GoDuration(1),
        expected_statuses: Statuses(statuses),
        expected_text: text.unwrap_or_default(),
        ..KindFields::default()
    };
    fields.validate().map_err(|error| Failure::usage(format_args!("Invalid check: {error}")))?;
    if !fields.expected_statuses.0.is_empty() {
        check[EXPECTED_STATUSES] = fields.expected_statuses.0.into();
    }
    if !fields.expected_text.is_empty() {
        check[EXPECTED_TEXT] = fields.expected_text.into();
    }
    Ok(())
}

/// The error omits the URL, which may have a password.
fn valid_url(url: String) -> Result<String, Failure> {
    let is_valid = url.split_once("://").is_some_and(|(scheme, rest)| {
        ["http", "https"].iter().any(|it| it.eq_ignore_ascii_case(scheme))
            && rest.starts_with(|first| first != '/')
    });
    if is_valid {
        Ok(url)
    } else {
        Err(Failure::usage("-check-http needs a whole URL, such as http://localhost:8080/health"))
    }
}

fn require_port(kind: &str, address: &str) -> Result<(), Failure> {
    let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
        (host.ends_with(']') || !host.contains(':')) && port.parse::<u16>().is_ok_and(|it| it > 0)
    });
    if is_valid {
        return Ok(());
    }
    Err(Failure::usage(format_args!(
        "-check-{kind} needs a host and a port, such as localhost:5432 or [::1]:5432, not {address:?}"
    )))
}

fn positive(flag: &str, time: GoTime) -> Result<String, Failure> {
    if time.to_std().is_some_and(|it| !it.is_zero()) {
        Ok(time.0)
    } else {
        Err(Failure::usage(format_args!("-check-{flag} must be above zero, not {}", time.0)))
    }
}

/// Whether a check in this registration expects statuses or a text.
pub(crate) fn has_expectations(body: &Json) -> bool {
    let has_name = |key: &str, names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(key));
    match body {
        Json::Array(checks) => checks.iter().any(has_expectations),
        Json::Object(fields) => fields.iter().any(|(key, value)| {
            has_name(key, &[EXPECTED_STATUSES, EXPECTED_TEXT])
                || (has_name(key, &["Check", "Checks", "Definition"]) && has_expectations(value))
        }),
        _ => false,
    }
}

/// Fails if the agent would ignore expected statuses and texts, so that the check could pass wrongly.
pub(crate) async fn require_expectations(client: &Client) -> Result<()> {
    if http::agent_release(client).await?.is_none() {
        bail!(
            "HashiCorp's agents have no checks that expect statuses or a text; nothing was registered"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::mock_agent::{MockAgent, MockResponse};

    fn agent(build: &'static str) -> MockAgent {
        MockAgent::tcp(move |_| MockResponse::ok(format!(r#"{{"Build":"{build}"}}"#)))
    }

    #[test]
    fn flags_define_a_check() {
        let mock = agent("0.6.0");
        for (flags, expected) in [
            ("-check-http=http://h/up", json!({"HTTP": "http://h/up", "Interval": "10s"})),
            (
                "-check-tcp=[::1]:80 -check-interval=2s",
                json!({"TCP": "[::1]:80", "Interval": "2s"}),
            ),
            ("-check-grpc=h:80/a.B", json!({"GRPC": "h:80/a.B", "Interval": "10s"})),
            ("-check-ttl=30s", json!({"TTL": "30s"})),
            (
                "-check-http=https://h -check-expected-status=200-299,401 -check-expected-text=up",
                json!({
                    "HTTP": "https://h", "Interval": "10s",
                    "ExpectedStatuses": ["200-299", "401"], "ExpectedText": "up",
                }),
            ),
        ] {
            assert_eq!(mock.run("services register", &format!("-name=web {flags}")).0, 0);
            let sent: Value = serde_json::from_slice(&mock.requests().pop().unwrap().body).unwrap();
            assert_eq!(sent["Check"], expected);
        }
    }

    #[test]
    fn flags_without_effect_are_refused() {
        let mock = agent("0.6.0");
        for (flags, reason) in [
            ("-check-http=/health", "needs a whole URL"),
            ("-check-http=/health", "needs a whole URL"),
            ("-check-tcp=db", "needs a host and a port"),
            ("-check-grpc=http://h:80", "needs a host and a port"),
            ("-check-tcp=h:1 -check-tcp=h:2", "Give one of"),
            ("-check-tcp=h:1 -check-ttl=1s", "Give one of"),
            ("-check-ttl=0s", "must be above zero"),
            ("-check-tcp=h:1 -check-interval=-1s", "must be above zero"),
            ("-check-interval=1s", "-check-interval needs"),
            ("-check-ttl=5s -check-interval=1s", "-check-interval needs"),
            ("-check-tcp=h:1 -check-expected-text=up", "need -check-http"),
            ("-check-http=http://h -check-expected-text=", "is empty"),
            ("-check-http=http://h -check-expected-status=2xx", "\"2xx\", which is no status"),
        ] {
            let (status, text) = mock.run("services register", &format!("-name=web {flags}"));
            assert!(status == 1 && text.contains(reason), "{flags}: {text}");
        }
        assert_eq!(mock.run("services register", "-check-ttl=5s web.hcl").0, 1);
        assert_eq!(mock.requests(), []);
    }

    #[test]
    fn an_agent_of_hashicorp_gets_no_expectations() {
        let mock = agent("");
        let flags = "-name=web -check-http=http://h -check-expected-text=up";
        let (status, text) = mock.run("services register", flags);
        assert!(status == 1 && text.contains("nothing was registered"), "{text}");
        assert_eq!(mock.request_lines(), ["GET /v1/agent/version"]);
    }
}
