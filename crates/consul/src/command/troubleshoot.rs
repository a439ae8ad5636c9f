//! `consul troubleshoot ports`.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use client::Address;
use futures::StreamExt as _;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `troubleshoot ports`.
    struct PortsFlags {
        /// Host to connect to. Defaults to the host in CONSUL_HTTP_ADDR.
        host: String as "host",
        /// Comma-separated TCP ports.
        ports: String as "ports" = "8600,8500,8501,8502,8503,8301,8302,8300",
    }
}

pub(super) const PORTS: Syntax = Syntax {
    name: "troubleshoot ports",
    arguments: &[],
    summary: "Show which TCP ports of a host are open",
    about: "Connect to TCP ports of a host, and print which are open. The exit status is 0 even if some are closed. To \
            test UDP too, and the ports between agents, use consul doctor.",
    example: "consul troubleshoot ports -host=10.0.0.1 -ports=8300,8301",
    flags: &[PortsFlags::TABLE, output::FORMAT],
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most connection attempts at a time.
const ATTEMPTS_MAX: usize = 16;

pub(super) fn ports(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let (host, ports) = targets(parsed, console).map_err(Failure::usage)?;
    let host = host.as_str();
    let mut states = Vec::new();
    http::block_on(async {
        let attempts = futures::stream::iter(ports).map(|port| async move {
            let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await;
            (port, matches!(connected, Ok(Ok(_))))
        });
        let mut results = attempts.buffered(ATTEMPTS_MAX);
        while let Some((port, is_open)) = results.next().await {
            // Scripts match these texts of Consul.
            let state =
                if is_open { "open" } else { "closed, unreachable, or the connection timed out" };
            output::say(parsed, console, format!("TCP: Port {port} on {host} is {state}."));
            states.push(json!({"Host": host, "Port": port, "Open": is_open}));
        }
        Ok(())
    })?;
    output::conclude(parsed, console, &states.into());
    Ok(OK)
}

fn targets(parsed: &Parsed, console: &Console<'_>) -> Result<(String, Vec<u16>)> {
    let PortsFlags { mut host, ports } = PortsFlags::read(parsed);
    if let Some(argument) = parsed.arguments.first() {
        bail!("Unexpected argument {argument:?}: name the host with -host");
    }
    if host.is_empty() {
        let Some(Ok(Address::Http(address) | Address::Https(address))) =
            console.env_var("CONSUL_HTTP_ADDR").map(str::parse)
        else {
            bail!("-host is required, unless CONSUL_HTTP_ADDR names a host");
        };
        http::split_host(&address).0.clone_into(&mut host);
    }
    let ports = ports
        .split(',')
        .map(|port| port.trim().parse().map_err(|_| anyhow!("Invalid port {port:?} in -ports")));
    Ok((host.trim_matches(['[', ']']).to_owned(), ports.collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use crate::testing::consul;

    #[test]
    fn reports_ports_in_order() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [closed, open] = listeners.each_ref().map(|it| it.local_addr().unwrap().port());
        let [first, _second] = listeners;
        drop(first);
        let line = ["troubleshoot", "ports", &format!("-ports={closed},{open}")];
        let printed = consul(&line, b"", &[("CONSUL_HTTP_ADDR", "http://127.0.0.1:1")]);
        let expected = format!(
            "TCP: Port {closed} on 127.0.0.1 is closed, unreachable, or the connection timed out.\n\
             TCP: Port {open} on 127.0.0.1 is open.\n"
        );
        assert_eq!(printed.outcome(), (0, expected));
        let printed =
            consul(&["troubleshoot", "ports", "-host=127.0.0.1", "-ports=70000"], b"", &[]);
        assert_eq!(printed.error(), "Invalid port \"70000\" in -ports\n");
    }
}
