//! What `migrate takeover` and `migrate back` share: their flags, and the printing of what the driver does.

use std::cell::RefCell;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use client::Address;
use migration::{Caller, Conclusion, Driver, Event, HostSettings, Request};
use takeover::Outcome;

use super::{INCOMPLETE, print};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, flags};
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags for the machines of the old servers.
    struct HostFlags {
        /// The two programs use the same machines, addresses, data directories and configuration.
        in_place: bool,
        /// Shell command that runs its arguments on a server's machine, as in 'ssh root@{host}'. Here and in -replace, -server-http
        /// and -data-dir, {host}, {port} and {node} stand for that server's IP address, RPC port and name.
        run_on: String as "command",
        /// With -in-place and -run-on, the shell command on a server's machine that kills the agent with SIGKILL, installs the other
        /// program, and starts it. Without it you are asked to do that.
        replace: String as "command",
        /// HTTP address of each old server, as in https://{node}.example.com:8501. [default: {host}, with the scheme and port of
        /// -from or -http-addr]
        server_http: String as "address",
        /// Data directory of each old server, as -run-on sees it. [default: the one that the server names]
        data_dir: String as "dir",
    }

    /// Flag for the directory of a takeover.
    struct DirFlag {
        /// Directory for the plan and the snapshots of the takeover. [default: consul-takeover]
        dir: Option<String> as "dir",
    }
}

pub(super) const HOSTS: &[Flag] = HostFlags::TABLE;
pub(super) const DIR: &[Flag] = DirFlag::TABLE;

/// Parses `-dir`.
pub(super) fn dir(parsed: &Parsed) -> PathBuf {
    DirFlag::read(parsed).dir.unwrap_or_else(|| "consul-takeover".to_owned()).into()
}

/// Parses the flags of [`HOSTS`]. The addresses of the old servers are by default like `from`, or else like that of the agent.
pub(super) fn hosts(parsed: &Parsed, from: &str, console: &Console<'_>) -> Result<HostSettings> {
    let HostFlags { in_place, run_on, replace, server_http, data_dir } = HostFlags::read(parsed);
    ensure!(
        replace.is_empty() || (in_place && !run_on.is_empty()),
        "-replace needs -in-place and -run-on"
    );
    let named = http::AgentFlags::read(parsed).http_addr.filter(|it| !it.is_empty());
    let named = named.or_else(|| console.env_var("CONSUL_HTTP_ADDR").map(str::to_owned));
    let model = if from.is_empty() { named.unwrap_or_default() } else { from.to_owned() };
    let http_address = match model.parse::<Address>().unwrap_or_default() {
        _ if !server_http.is_empty() => Some(server_http),
        Address::Http(it) => Some(format!("http://{{host}}{}", http::split_host(&it).1)),
        Address::Https(it) => Some(format!("https://{{host}}{}", http::split_host(&it).1)),
        Address::Unix(_) => None,
    };
    let named_ip = match model.parse::<Address>() {
        Ok(Address::Http(it) | Address::Https(it)) if !model.is_empty() => {
            http::split_host(&it).0.trim_matches(['[', ']']).parse().ok()
        }
        _ => None,
    };
    Ok(HostSettings { in_place, run_on, replace, data_dir, http_address, named_ip })
}

/// Runs the driver until its end or a signal. Prints what it does, and how it has ended, with the advice last.
pub(super) fn drive(
    request: &Request,
    syntax: &Syntax,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<(Status, Conclusion)> {
    let mut end = output::with_instructions(parsed, console, |console| {
        let console = RefCell::new(console);
        let connect = |address: Option<&str>, token_file: &str| {
            http::client_with(parsed, address, token_file, &mut console.borrow_mut())
        };
        let report = |event: Event<'_>| print_event(event, &mut console.borrow_mut());
        let mut driver = Driver::new(request, Caller { connect: &connect, report: &report })?;
        let ending = http::block_on(http::interruptible(driver.run()));
        anyhow::Ok(driver.conclude(ending))
    })?;
    if let Some(error) = end.error.take() {
        Failure::from(error).report(syntax, console);
    }
    if let Some(advice) = end.advice.as_ref().filter(|_| !end.is_refusal) {
        output::say(parsed, console, advice);
    }
    let status = match end.outcome {
        Outcome::Success => OK,
        Outcome::Incomplete => INCOMPLETE,
        Outcome::Failure => FAILED,
    };
    Ok((status, end))
}

fn print_event(event: Event<'_>, console: &mut Console<'_>) {
    match event {
        Event::Progress(text) => console.println(text),
        Event::Warning(text) => console.eprintln(format_args!("Warning: {text}")),
        Event::Obstacle(text) => console.eprintln(text),
        Event::Checked(sections) => print(sections, console),
    }
}
