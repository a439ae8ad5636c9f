//! Code shared by the commands that send requests to an agent: flags, environment variables, HTTP client, runtime, signals.

pub(crate) mod long_running;
pub(crate) mod remote_session;

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Address, Client, Config, Consistency, QueryOptions, Tls, WriteOptions};
use credentials::{client_env, token_file};
use serde::de::DeserializeOwned;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};
use crate::outcome::{Failure, OK, Status};

flags! {
    /// Flags for the address of the agent, the ACL token and TLS.
    #[derive(Clone)]
    pub(crate) struct AgentFlags {
        /// Address of the agent: host:port, http://host:port, https://host:port or unix:///path. [env: CONSUL_HTTP_ADDR]
        /// [default: 127.0.0.1:8500]
        http_addr: Option<String> as "address",
        /// ACL token of the request. [env: CONSUL_HTTP_TOKEN]
        token: String as "token",
        /// File that contains the ACL token; overrides -token. [env: CONSUL_HTTP_TOKEN_FILE]
        token_file: String as "file",
        /// PEM file of the certificate authorities to trust with HTTPS, instead of the system's. [env: CONSUL_CACERT]
        ca_file: String as "file",
        /// Directory of PEM files of certificate authorities to trust with HTTPS. [env: CONSUL_CAPATH]
        ca_path: String as "dir",
        /// PEM file of the client certificate for HTTPS. [env: CONSUL_CLIENT_CERT]
        client_cert: String as "file",
        /// PEM file of the client certificate's private key. [env: CONSUL_CLIENT_KEY]
        client_key: String as "file",
        /// Name to verify the agent's certificate against, instead of the host in -http-addr. [env: CONSUL_TLS_SERVER_NAME]
        tls_server_name: String as "name",
        /// Do not verify the agent's certificate. [env: CONSUL_HTTP_SSL_VERIFY=false]
        tls_skip_verify: bool,
    }

    /// Flag for the datacenter of the request.
    struct DatacenterFlag {
        /// Datacenter to send the request to, instead of the agent's own.
        datacenter: String as "name",
    }

    /// Flag for stale reads.
    struct StaleFlag {
        /// Let any server respond, even without a leader. The result may be out of date.
        stale: bool,
    }

    /// Flag of Consul 0.7.1's separate RPC protocol for the command line. Only its host is used.
    struct RpcFlag {
        rpc_addr: String,
    }
}

pub(crate) const AGENT: &[Flag] = AgentFlags::TABLE;
pub(crate) const DATACENTER: &[Flag] = DatacenterFlag::TABLE;
pub(crate) const STALE: &[Flag] = StaleFlag::TABLE;
pub(crate) const RPC: &[Flag] = RpcFlag::TABLE;

/// The context of a client that can't be created.
pub(crate) const CONNECT_ERROR: &str = "Error connecting to Consul agent";
/// The context of a failed read, unless the command has words of its own.
pub(crate) const QUERY_ERROR: &str = "Error querying Consul agent";

/// Creates a client from flags and environment variables.
pub(crate) fn client(parsed: &Parsed, console: &mut Console<'_>) -> Result<Client> {
    client_from(AgentFlags::read(parsed), console).context(CONNECT_ERROR)
}

/// Like [`client`], with another address, and with the token of another file unless that name is empty.
pub(crate) fn client_with(
    parsed: &Parsed,
    address: Option<&str>,
    token_file: &str,
    console: &mut Console<'_>,
) -> Result<Client> {
    let mut flags = AgentFlags::read(parsed);
    flags.http_addr = address.map(str::to_owned).or(flags.http_addr);
    if !token_file.is_empty() {
        token_file.clone_into(&mut flags.token_file);
    }
    client_from(flags, console).context(CONNECT_ERROR)
}

/// Like [`client`], with the error of the crate `client` alone.
pub(crate) fn client_from(
    flags: AgentFlags,
    console: &mut Console<'_>,
) -> Result<Client, client::Error> {
    let token = token_file::first([token_settings(&flags, console)])?;
    client_with_token(flags, token, console)
}

/// Returns the path of the token's file, and the token itself. As in Consul, flags override variables.
fn token_settings<'a>(flags: &'a AgentFlags, console: &'a Console<'_>) -> (&'a str, &'a str) {
    let variable = |name| console.env_var(name).unwrap_or_default();
    token_file::choose([
        (&*flags.token_file, &*flags.token),
        (variable("CONSUL_HTTP_TOKEN_FILE"), variable("CONSUL_HTTP_TOKEN")),
    ])
}

/// Like [`client_from`], with this token instead of that of the flags.
fn client_with_token(
    flags: AgentFlags,
    token: String,
    console: &mut Console<'_>,
) -> Result<Client, client::Error> {
    let or_env = |flag: String, name| {
        Some(flag).filter(|it| !it.is_empty()).or_else(|| console.env_var(name).map(str::to_owned))
    };
    let address = or_env(flags.http_addr.unwrap_or_default(), "CONSUL_HTTP_ADDR");
    let address = address.map_or_else(|| Ok(Address::default()), |text| text.parse())?;
    let file = |flag, name| or_env(flag, name).map(PathBuf::from);
    let tls = Tls {
        ca_file: file(flags.ca_file, "CONSUL_CACERT"),
        ca_path: file(flags.ca_path, "CONSUL_CAPATH"),
        cert_file: file(flags.client_cert, "CONSUL_CLIENT_CERT"),
        key_file: file(flags.client_key, "CONSUL_CLIENT_KEY"),
        server_name: or_env(flags.tls_server_name, "CONSUL_TLS_SERVER_NAME"),
        skip_verification: flags.tls_skip_verify,
    };
    let config = Config { address, token, tls, ..Config::default() };
    let config = client_env::apply(config, &console.env, console.stderr);
    // A command with several clients reports what ACLs have hidden from any of them.
    let notices = console.client.as_ref().map(|earlier| earlier.acl_notices().clone());
    let client = Client::new(config)?.with_acl_notices(notices.unwrap_or_default());
    console.client = Some(client.clone());
    Ok(client)
}

/// Creates a client for a command that used Consul 0.7.1's RPC protocol, and so takes `-rpc-addr` and `CONSUL_RPC_ADDR`.
pub(crate) fn client_with_rpc_addr(parsed: &Parsed, console: &mut Console<'_>) -> Result<Client> {
    client_from(flags_with_rpc_addr(parsed, console), console).context(CONNECT_ERROR)
}

/// Reads the flags of such a command.
pub(crate) fn flags_with_rpc_addr(parsed: &Parsed, console: &mut Console<'_>) -> AgentFlags {
    let (mut flags, RpcFlag { rpc_addr }) = (AgentFlags::read(parsed), RpcFlag::read(parsed));
    let variable = |name| console.env_var(name).unwrap_or_default();
    let http = variable("CONSUL_HTTP_ADDR");
    let (source, derived) = match rpc_addr.as_str() {
        _ if flags.http_addr.as_ref().is_some_and(|address| !address.is_empty()) => ("", None),
        "" if http.is_empty() => ("CONSUL_RPC_ADDR", at_rpc_host(variable("CONSUL_RPC_ADDR"), "")),
        address => ("-rpc-addr", at_rpc_host(address, http)),
    };
    if let Some(address) = derived {
        console.eprintln(format_args!(
            "only the host of {source} is used: requests go to the HTTP API at {address}, see -http-addr"
        ));
        flags.http_addr = Some(address);
    } else if !rpc_addr.is_empty() {
        console.eprintln("-rpc-addr is ignored: requests go to the HTTP API, see -http-addr");
    }
    flags
}

/// Returns the address of the HTTP API on the host of an RPC address, with the scheme and port of `http` if that has them.
///
/// Returns `None` for a Unix socket and for the default host, which say nothing about the HTTP API.
fn at_rpc_host(rpc: &str, http: &str) -> Option<String> {
    let (host, _) = split_host(rpc);
    if rpc.contains('/') || matches!(host, "" | "127.0.0.1" | "localhost") {
        return None;
    }
    Some(match http.parse() {
        Ok(Address::Http(address)) => format!("http://{host}{}", split_host(&address).1),
        Ok(Address::Https(address)) => format!("https://{host}{}", split_host(&address).1),
        Ok(Address::Unix(_)) | Err(_) => format!("{host}:8500"),
    })
}

/// Splits an address in front of its port or path. An IPv6 address keeps its brackets.
pub(crate) fn split_host(address: &str) -> (&str, &str) {
    let end = address.find(']').map(|bracket| bracket + 1).or_else(|| address.find([':', '/']));
    address.split_at(end.unwrap_or(address.len()))
}

/// Returns the value of `-datacenter`, which is empty for the agent's own.
pub(crate) fn datacenter(parsed: &Parsed) -> String {
    DatacenterFlag::read(parsed).datacenter
}

/// Returns the options for reads from the flags `-datacenter` and `-stale`.
pub(crate) fn query_options(parsed: &Parsed) -> QueryOptions {
    let consistency =
        if StaleFlag::read(parsed).stale { Consistency::Stale } else { Consistency::Leader };
    QueryOptions { datacenter: datacenter(parsed), consistency, ..QueryOptions::default() }
}

/// Returns the options for writes from the flag `-datacenter`.
pub(crate) fn write_options(parsed: &Parsed) -> WriteOptions {
    WriteOptions { datacenter: datacenter(parsed), ..WriteOptions::default() }
}

/// Reads JSON for which `client` has no type, with the flags `-datacenter` and `-stale` and one optional switch.
pub(crate) async fn read_json<T: DeserializeOwned>(
    client: &Client,
    parsed: &Parsed,
    path: &str,
    parameter: Option<(&'static str, &str)>,
) -> Result<T, client::Error> {
    let datacenter = datacenter(parsed);
    let parameters = [
        (!datacenter.is_empty()).then_some(("dc", datacenter.as_str())),
        StaleFlag::read(parsed).stale.then_some(("stale", "")),
        parameter,
    ];
    let body = client.document(path, &Vec::from_iter(parameters.into_iter().flatten())).await?;
    serde_json::from_slice(&body).map_err(|error| client::Error::Decode(error.to_string()))
}

/// Returns the agent's release, or `None` if it is HashiCorp's. That needs no permission and no server.
pub(crate) async fn agent_release(client: &Client) -> Result<Option<String>> {
    let body = match client.document("/v1/agent/version", &[]).await {
        Err(client::Error::Unexpected { code: 404, .. }) => return Ok(None),
        body => body.context("Error querying the agent's release")?,
    };
    let version: serde_json::Value =
        serde_json::from_slice(&body).context("Error decoding the agent's release")?;
    // HashiCorp's agents have no `Build`.
    Ok(version["Build"].as_str().filter(|build| !build.is_empty()).map(str::to_owned))
}

/// Runs `work` with a client for the agent.
pub(crate) fn with_client<'c>(
    parsed: &Parsed,
    console: &mut Console<'c>,
    work: impl AsyncFnOnce(&Client, &mut Console<'c>) -> Result<()>,
) -> Result<Status, Failure> {
    let client = client(parsed, console)?;
    block_on(work(&client, console))?;
    Ok(OK)
}

/// Like [`with_client`], for a command without arguments.
pub(crate) fn flags_only(
    parsed: &Parsed,
    console: &mut Console<'_>,
    action: impl AsyncFnOnce(&Client, &Parsed, &mut Console<'_>) -> Result<()>,
) -> Result<Status, Failure> {
    refuse_arguments(parsed)?;
    with_client(parsed, console, async |client, console| action(client, parsed, console).await)
}

/// Fails if the command line has an argument. `-cleanup-dead-servers false` would otherwise turn the cleanup on.
pub(crate) fn refuse_arguments(parsed: &Parsed) -> Result<()> {
    match parsed.arguments.first() {
        Some(argument) => bail!("Unexpected argument {argument:?}: write flags as -name=value"),
        None => Ok(()),
    }
}

/// Runs a future to completion on a runtime of its own.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    // The runtime's loop is then generated for each result, and not for each future.
    let work: Pin<Box<dyn Future<Output = Result<T>>>> = Box::pin(work);
    runtime.context("Error starting async runtime")?.block_on(work)
}

/// Runs `work` and cancels it with an error on SIGINT, SIGTERM or SIGHUP, so that temporary files are removed.
///
/// `work` must never block on a standard stream: from the first call on, these signals no longer end the process.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let stopped = stop_signal(&[SignalKind::hangup()])?;
    tokio::select! {
        biased;
        done = work => done,
        signal = stopped => Err(anyhow!(match signal {
            signal if signal == SignalKind::interrupt() => "Interrupted",
            signal if signal == SignalKind::hangup() => "Hung up",
            _ => "Terminated",
        })),
    }
}

/// Lets [`interruptible`] work print: if the command doesn't end soon after a signal, a thread ends the process.
///
/// Call it outside of a runtime. It holds until the result is dropped.
pub(crate) fn exit_if_stuck() -> Result<oneshot::Sender<()>> {
    const GRACE: Duration = Duration::from_secs(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("Error starting async runtime")?;
    let entered = runtime.enter();
    let stopped = stop_signal(&[SignalKind::hangup()])?;
    drop(entered);
    let (guard, dropped) = oneshot::channel::<()>();
    let watch = async move {
        let stuck = async move {
            stopped.await;
            tokio::time::sleep(GRACE).await;
        };
        tokio::select! {
            biased;
            _ = dropped => {}
            () = stuck => std::process::exit(1),
        }
    };
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || runtime.block_on(watch)).context("Error installing signal handlers")?;
    Ok(guard)
}

/// Runs `work` until SIGINT, SIGTERM or SIGHUP; returns `None` after a signal.
pub(crate) async fn until_signal<T>(work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    let stopped = stop_signal(&[SignalKind::hangup()])?;
    tokio::select! {
        biased;
        _ = stopped => Ok(None),
        done = work => done.map(Some),
    }
}

/// Returns a future that resolves to the first SIGINT, SIGTERM or signal of `others`.
///
/// Signals of `others` that were ignored at the start of the program stay ignored, which `nohup` relies on.
pub(crate) fn stop_signal(
    others: &[SignalKind],
) -> Result<impl Future<Output = SignalKind> + Send + use<>> {
    let others = others.iter().copied();
    let others = others.filter(|kind| !platform::is_signal_ignored(kind.as_raw_value()));
    let mut signals = [SignalKind::interrupt(), SignalKind::terminate()]
        .into_iter()
        .chain(others)
        .map(|kind| Ok((kind, signal(kind)?)))
        .collect::<std::io::Result<Vec<_>>>()
        .context("Error installing signal handlers")?;
    Ok(std::future::poll_fn(move |context| {
        let came = signals
            .iter_mut()
            .find_map(|(kind, signal)| signal.poll_recv(context).is_ready().then_some(*kind));
        came.map_or(Poll::Pending, Poll::Ready)
    }))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::path::{Path, PathBuf};
    use std::thread::JoinHandle;

    use client::{Address, Client, Config, QueryOptions, Tls};
    use http_server::{Listener, Request, Response, Server, ServiceResponse, StatusCode};
    use testkit::{Authority, CertificateFiles};
    use tokio::sync::oneshot;

    use crate::outcome::hints::NO_AGENT;
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn flags_override_environment_variables() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"[{"Key":"k","Value":null}]"#));
        let address = mock.address.as_str();
        let (http, elsewhere) = (format!("http://{address}"), "127.0.0.1:1");
        let flag = format!("-http-addr={address}");
        type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], &'a str);
        let cases: &[Case<'_>] = &[
            (&[&flag], &[("CONSUL_HTTP_ADDR", elsewhere)], ""),
            (&[], &[("CONSUL_HTTP_ADDR", address)], ""),
            (&[], &[("CONSUL_HTTP_ADDR", &http), ("CONSUL_HTTP_TOKEN", "env")], "env"),
            (&[&flag, "-token=flag"], &[("CONSUL_HTTP_TOKEN", "env")], "flag"),
            (&[&flag, "-token="], &[("CONSUL_HTTP_TOKEN", "env")], "env"),
            (&[&flag], &[("CONSUL_HTTP_SSL", "false"), ("CONSUL_HTTP_SSL_VERIFY", "0")], ""),
        ];
        for (flags, environment, token) in cases {
            let printed = consul(&[&["kv", "get"], *flags, &["k"]].concat(), b"", environment);
            assert_eq!(
                (printed.status, printed.stdout.as_str()),
                (0, "\n"),
                "{flags:?} {environment:?}"
            );
            let received = mock.requests().remove(0);
            let sent = received.headers.get("x-consul-token").map_or("", String::as_str);
            assert_eq!(sent, *token, "{flags:?} {environment:?}");
        }

        for (text, header) in [
            ("user:pass", "Basic dXNlcjpwYXNz"),
            ("user", "Basic dXNlcjo="),
            ("user:a:b", "Basic dXNlcjphOmI="),
        ] {
            let environment = [("CONSUL_HTTP_AUTH", text)];
            consul(&["kv", "get", &flag, "k"], b"", &environment);
            assert_eq!(mock.requests()[0].headers["authorization"], header, "{text}");
        }
        let printed = consul(&["kv", "get", &flag, "k"], b"", &[("CONSUL_HTTP_SSL", "maybe")]);
        assert_eq!(printed.stderr, "ignoring CONSUL_HTTP_SSL: \"maybe\" is not a boolean\n");
    }

    #[test]
    fn flags_override_variables_and_files_override_tokens() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let run = |flags: &[&str]| {
            let env = [("CONSUL_HTTP_TOKEN", "env"), ("CONSUL_HTTP_TOKEN_FILE", path)];
            consul(&[&["members", "-http-addr", &mock.address], flags].concat(), b"", &env)
        };
        assert!(run(&[]).error().ends_with(&format!("token file {path}: it contains no token\n")));
        assert!(run(&["-token-file=/nonexistent"]).error().contains("/nonexistent: no such file"));
        std::fs::write(path, " file\r\n").unwrap();
        for (flags, token) in [
            (&[][..], "file"),
            (&["-token=flag"], "flag"),
            (&["-token-file", path, "-token=flag"], "file"),
        ] {
            run(flags);
            assert_eq!(mock.requests()[0].headers["x-consul-token"], token, "{flags:?}");
        }
    }

    #[test]
    fn connects_to_a_unix_socket() {
        let dir = tempfile::tempdir().unwrap();
        let mock = MockAgent::unix(&dir.path().join("c.sock"), |_| {
            MockResponse::ok(r#"[{"Key":"k","Value":"NQ=="}]"#)
        });
        let printed = consul(&["kv", "get", "k"], b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
        assert_eq!((printed.status, printed.stdout.as_str()), (0, "5\n"));
    }

    #[test]
    fn reports_connection_errors() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let cases = [
            (
                format!("-http-addr={address}"),
                format!(
                    "Error querying Consul agent: Get http://{address}/v1/kv/k: dial tcp {address}: connect: connection refused\n{NO_AGENT}\n"
                ),
            ),
            (
                "-http-addr=unix:///nonexistent/c.sock".to_owned(),
                format!(
                    "Error querying Consul agent: Get http://unix.sock/v1/kv/k: dial unix /nonexistent/c.sock: connect: no such file or directory\n{NO_AGENT}\n"
                ),
            ),
            (
                "-http-addr=a b".to_owned(),
                "Error connecting to Consul agent: invalid address \"a b\"\n".to_owned(),
            ),
            (
                "-token=a\nb".to_owned(),
                "Error connecting to Consul agent: the token can't be sent in an HTTP header\n"
                    .to_owned(),
            ),
        ];
        for (flag, output) in cases {
            let printed = consul(&["kv", "get", &flag, "k"], b"", &[]);
            assert_eq!(printed.outcome(), (1, output));
        }
    }

    /// A mock agent with HTTPS only; every key has the value 5.
    struct HttpsAgent {
        address: String,
        authority: Authority,
        pair: CertificateFiles,
        stop: Option<oneshot::Sender<()>>,
        thread: Option<JoinHandle<()>>,
    }

    impl HttpsAgent {
        /// Starts an agent on 127.0.0.1 whose certificate is valid for `names`.
        fn start(names: &[&str], verify_incoming: bool) -> Self {
            let authority = Authority::new();
            let pair = authority.sign("agent", names);
            let settings = tls::Config {
                ca_file: Some(authority.ca_file()),
                cert_file: Some(pair.certificate.clone()),
                key_file: Some(pair.key.clone()),
                verify_incoming,
                verify_outgoing: true,
                https: true,
                ..tls::Config::default()
            };
            let incoming = tls::Tls::load(settings).unwrap().https_acceptor().unwrap();
            let address = "127.0.0.1:0".parse().unwrap();
            let listener = Listener::https(address, incoming).unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let (stop, stopped) = oneshot::channel();
            let thread = std::thread::spawn(move || {
                let response = |_: Request| {
                    let body = r#"[{"Key":"k","Value":"NQ=="}]"#;
                    ServiceResponse::Ready(Response::text(StatusCode::OK, body))
                };
                let engine = Server::new(response, http_server::Config::default());
                let serving = engine.serve(vec![listener], async { drop(stopped.await) });
                super::block_on(async { Ok(serving.await?) }).unwrap();
            });
            Self { address, authority, pair, stop: Some(stop), thread: Some(thread) }
        }
    }

    impl Drop for HttpsAgent {
        fn drop(&mut self) {
            drop(self.stop.take());
            self.thread.take().map(JoinHandle::join);
        }
    }

    #[test]
    fn flags_and_environment_configure_tls() {
        let agent = HttpsAgent::start(&["127.0.0.1"], false);
        let elsewhere = HttpsAgent::start(&["agent.example"], false);
        let demanding = HttpsAgent::start(&["127.0.0.1"], true);
        let get = |agent: &HttpsAgent, flags: &[&str], environment: &[(&str, &str)]| {
            let address = format!("-http-addr=https://{}", agent.address);
            consul(&[&["kv", "get", &address], flags, &["k"]].concat(), b"", environment)
        };
        let path = |path: PathBuf| path.into_os_string().into_string().unwrap();
        let ca = |agent: &HttpsAgent| path(agent.authority.ca_file());
        let failed = |agent: &HttpsAgent, why: &str| {
            let url = format!("https://{}/v1/kv/k", agent.address);
            (1, format!("Error querying Consul agent: Get {url}: TLS: {why}\n"))
        };
        let found = || (0, "5\n".to_owned());
        let check = |printed: crate::testing::Output, expected: (u8, String)| {
            assert_eq!(printed.outcome(), expected);
        };

        // Certificate authorities.
        let unknown = "invalid peer certificate: \"CN=agent\" was issued by \"CN=test authority\", which is neither among the system's certificate authorities nor in the chain of the peer: add that authority there, or append the intermediate certificates to the peer's certificate file\nName the agent's authority with -ca-file or CONSUL_CACERT";
        let foreign = ca(&elsewhere);
        check(get(&agent, &["-ca-file", &ca(&agent)], &[]), found());
        check(get(&agent, &[], &[("CONSUL_CACERT", &ca(&agent))]), found());
        check(
            get(&agent, &["-ca-file", &ca(&agent)], &[("CONSUL_CACERT", "/nonexistent")]),
            found(),
        );
        let printed = get(&agent, &["-ca-file", &foreign], &[]);
        assert!(printed.error().contains("TLS: invalid peer certificate: "), "{}", printed.stderr);
        // That authority has the same name as the agent's, so only the signature tells them apart.
        assert!(printed.error().ends_with("-ca-file or CONSUL_CACERT\n"), "{printed:?}");
        check(get(&agent, &["-tls-skip-verify"], &[]), found());
        check(get(&agent, &[], &[("CONSUL_HTTP_SSL_VERIFY", "false")]), found());
        check(
            get(
                &agent,
                &["-tls-skip-verify=false"],
                &[("CONSUL_HTTP_SSL_VERIFY", "1"), ("CONSUL_CACERT", &ca(&agent))],
            ),
            found(),
        );
        // The system's certificate authorities, if there are any, don't include the test authority.
        let printed = get(&agent, &[], &[]);
        assert!(
            printed.outcome() == failed(&agent, unknown)
                || printed.error().contains("the system's certificate authorities can't be used"),
            "{}",
            printed.stderr
        );

        // The environment can set the scheme.
        let flag = format!("-http-addr={}", agent.address);
        for (value, expected) in [("true", found()), ("1", found())] {
            let environment = [("CONSUL_HTTP_SSL", value), ("CONSUL_CACERT", &ca(&agent))];
            check(consul(&["kv", "get", &flag, "k"], b"", &environment), expected);
        }
        let printed = consul(&["kv", "get", &flag, "k"], b"", &[("CONSUL_HTTP_SSL", "0")]);
        assert!(printed.error().ends_with("with https://\n"), "{printed:?}");

        // Server name.
        let trusted = ["-ca-file", &foreign];
        let printed = get(&elsewhere, &trusted, &[]);
        assert!(
            printed.error().contains(
                " is valid for agent.example, but not for 127.0.0.1: use one of these names, or create a certificate with subjectAltName=IP:127.0.0.1"
            ),
            "{}",
            printed.stderr
        );
        assert!(printed.error().ends_with("or CONSUL_TLS_SERVER_NAME\n"), "{printed:?}");
        let name = "agent.example";
        check(get(&elsewhere, &[&trusted[..], &["-tls-server-name", name]].concat(), &[]), found());
        check(get(&elsewhere, &trusted, &[("CONSUL_TLS_SERVER_NAME", name)]), found());

        // Client certificate.
        let trusted = ["-ca-file", &ca(&demanding)];
        let (cert, key) =
            (path(demanding.pair.certificate.clone()), path(demanding.pair.key.clone()));
        check(
            get(&demanding, &trusted, &[]),
            failed(
                &demanding,
                "the agent demands a client certificate\nShow a certificate with -client-cert and -client-key",
            ),
        );
        check(
            get(
                &demanding,
                &[&trusted[..], &["-client-cert", &cert, "-client-key", &key]].concat(),
                &[],
            ),
            found(),
        );
        check(
            get(
                &demanding,
                &trusted,
                &[("CONSUL_CLIENT_CERT", &cert), ("CONSUL_CLIENT_KEY", &key)],
            ),
            found(),
        );
    }

    #[test]
    fn reports_invalid_tls_files() {
        let authority = Authority::new();
        let (pair, other) = (authority.sign("a", &["a"]), authority.sign("b", &["b"]));
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let (cert, key) = (text(&pair.certificate), text(&pair.key));
        let other_key = text(&other.key);
        let junk = text(&authority.directory().join("junk"));
        std::fs::write(&junk, "nothing").unwrap();
        let ca = format!("-ca-file={}", text(&authority.ca_file()));
        let cases: &[(&[&str], String)] = &[
            (
                &["-ca-file=/nonexistent/ca"],
                "CA file /nonexistent/ca: no such file or directory".to_owned(),
            ),
            (&["-ca-file", &junk], format!("CA file {junk}: no PEM certificate in it")),
            (&["-ca-file", &key], format!("CA file {key}: no PEM certificate in it")),
            (&[&ca, "-client-cert", &cert], "a client certificate needs its key".to_owned()),
            (&[&ca, "-client-key", &key], "a client key needs its certificate".to_owned()),
            (
                &[&ca, "-client-cert", &cert, "-client-key", &cert],
                format!("client key {cert}: no PEM private key in it"),
            ),
            (
                &[&ca, "-client-cert", &cert, "-client-key", &other_key],
                format!("client key {other_key}: doesn't match the certificate in {cert}"),
            ),
            (
                &[&ca, "-tls-server-name", "a b"],
                "\"a b\" can't be the name in a certificate".to_owned(),
            ),
        ];
        for (flags, text) in cases {
            let printed = consul(
                &[&["kv", "get", "-http-addr=https://127.0.0.1:1"], *flags, &["k"]].concat(),
                b"",
                &[],
            );
            let output = format!("Error connecting to Consul agent: {text}\n");
            assert_eq!(printed.outcome(), (1, output));
        }
        // Without TLS the files aren't read.
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"[{"Key":"k","Value":"NQ=="}]"#));
        let address = format!("-http-addr={}", mock.address);
        let printed = consul(&["kv", "get", &address, "-ca-file=/nonexistent/ca", "k"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (0, "5\n"));
        // An HTTP server at an https:// address has its own error.
        let environment = [("CONSUL_HTTP_SSL", "true"), ("CONSUL_HTTP_SSL_VERIFY", "false")];
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("-http-addr={}", listener.local_addr().unwrap());
        let thread = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
            // Wait until the client closes the connection.
            drop(stream.read_to_end(&mut Vec::new()));
        });
        let printed = consul(&["kv", "get", &address, "k"], b"", &environment);
        thread.join().unwrap();
        assert_eq!(printed.status, 1);
        assert!(
            printed.error().contains("TLS: the server doesn't speak TLS on this port"),
            "{}",
            printed.stderr
        );
    }

    #[test]
    fn ca_path_is_a_directory_of_files() {
        let agent = HttpsAgent::start(&["127.0.0.1"], false);
        let foreign = Authority::new();
        let get = |folder: &Path| {
            let client = Client::new(Config {
                address: Address::Https(agent.address.clone()),
                tls: Tls { ca_path: Some(folder.to_owned()), ..Tls::default() },
                ..Config::default()
            })
            .map_err(|why| why.to_string())?;
            super::block_on(async { Ok(client.kv_get("k", &QueryOptions::default()).await?) })
                .map(drop)
                .map_err(|why| why.to_string())
        };
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path();
        let shown = folder.display();
        let read = |what: &str, why: &str| Err(format!("CA file {what}: {why}"));
        std::fs::create_dir(folder.join("folder")).unwrap();
        std::fs::write(folder.join(".hidden"), "x").unwrap();
        let empty = get(folder);
        std::fs::copy(foreign.ca_file(), folder.join("a.pem")).unwrap();
        let refused = get(folder).unwrap_err();
        assert!(refused.contains("invalid peer certificate"), "{refused}");
        std::fs::copy(agent.authority.ca_file(), folder.join("b.pem")).unwrap();
        assert_eq!(get(folder), Ok(()));
        std::fs::write(folder.join("c.pem"), "x").unwrap();
        let bad = get(folder).unwrap_err();
        assert!(bad.contains(&format!("{shown}/c.pem")), "{bad}");
        assert_eq!(empty, read(&shown.to_string(), "the folder contains no files"));
        let gone = get(&folder.join("gone")).unwrap_err();
        assert!(gone.contains(&format!("{shown}/gone")), "{gone}");
    }

    #[test]
    fn an_rpc_address_names_the_host() {
        for (rpc, http, expected) in [
            ("10.0.0.5:8400", "", Some("10.0.0.5:8500")),
            ("[fd00::5]:8400", "unix:///c.sock", Some("[fd00::5]:8500")),
            ("db", "https://[::1]:8501", Some("https://db:8501")),
            ("127.0.0.1:8400", "other:80", None),
            ("unix:///rpc.sock", "", None),
            ("", "", None),
        ] {
            assert_eq!(super::at_rpc_host(rpc, http).as_deref(), expected, "{rpc}");
        }
        // The address of the HTTP API overrides the variable.
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let environment = [("CONSUL_RPC_ADDR", "a b:8400"), ("CONSUL_HTTP_ADDR", &mock.address)];
        assert_eq!(consul(&["reload"], b"", &environment).status, 0);
        let printed = consul(&["reload"], b"", &environment[..1]);
        assert!(printed.error().ends_with("invalid address \"a b:8500\"\n"), "{printed:?}");
    }

    #[test]
    fn the_address_may_have_the_path_of_a_proxy() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr=http://{}/consul/", mock.address);
        assert_eq!(consul(&["reload", &flag], b"", &[]).status, 0);
        assert_eq!(mock.request_lines(), ["PUT /consul/v1/agent/reload?report="]);
    }
}
