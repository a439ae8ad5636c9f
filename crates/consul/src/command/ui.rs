//! `consul ui`.

use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use client::Client;
use daemon::console::ConsoleServer;
use daemon::release::BUILD;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::process::Command;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::http::{self, long_running};
use crate::outcome::{Failure, OK, Status, hints};
use crate::output;

flags! {
    /// Flags of `ui`.
    struct UiFlags {
        /// Port of 127.0.0.1 to listen on, instead of a free one.
        port: u64 as "port",
        /// Only print the link, and do not open a browser.
        no_browser: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "ui",
    arguments: &[],
    summary: "Open the web console in a browser",
    about: "Serve the web console on 127.0.0.1 until interrupted, and open it with the program in BROWSER or in the default \
            browser. Its requests go to the agent with this command's address, certificates and token, so the browser \
            needs none of them. The printed link works once, and admits only the browser that opens it.",
    example: "consul ui\n\
              consul ui -no-browser -port=8080",
    flags: &[UiFlags::TABLE, output::FORMAT, http::AGENT, long_running::LOGIN],
};

/// The program that opens a file as the desktop would.
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let UiFlags { port, no_browser } = UiFlags::read(parsed);
    let port = u16::try_from(port).map_err(|_| Failure::usage("-port must be at most 65535"))?;
    let is_json = output::wants_json(parsed)?;
    let client = long_running::client(parsed, console)?;
    long_running::block_on(&client, console, async |console| {
        http::until_signal(async {
            // A wrong address or authority is reported here.
            client.agent_probe().await.context(http::QUERY_ERROR)?;
            require_same_release(&client).await?;
            hints::about_acls(console);
            let server = ConsoleServer::bind(client.clone(), port)
                .with_context(|| format!("Error listening on 127.0.0.1:{port}"))?;
            if is_json {
                output::print_json(console, &json!({ "URL": server.link() }));
            } else {
                console.println(server.link());
            }
            console.stdout.flush().context("Error writing to standard output")?;
            console.eprintln("This link opens the console once. Press Ctrl-C to stop.");
            let admitted = async {
                admit(&server, no_browser, console).await;
                Ok(())
            };
            tokio::try_join!(server.serve(), admitted).context("Error serving the console")
        })
        .await
    })?;
    Ok(OK)
}

/// Fails unless the agent has the release of the pages, apart from its patch number.
///
/// Another release may ignore a parameter, and the pages would show its answer as the answer to their question.
async fn require_same_release(client: &Client) -> Result<()> {
    let build = http::agent_release(client).await?;
    let build = build.context("This is HashiCorp's agent. Open its own console, at /ui/")?;
    ensure!(
        build.split('.').take(2).eq(BUILD.split('.').take(2)),
        "The agent has release {build}, and this console is that of {BUILD}. Run `consul ui` with the agent's release"
    );
    Ok(())
}

/// Opens the browser unless `no_browser`, and waits until the link is used.
async fn admit(server: &ConsoleServer, no_browser: bool, console: &mut Console<'_>) {
    let mut page = None;
    let opening = async {
        if !no_browser && let Err(error) = open(&server.link(), &mut page, console).await {
            console.eprintln(format_args!("Cannot open a browser, so open the link: {error:#}"));
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = server.link_used() => {}
        () = opening => {}
    }
    console.eprintln(format_args!(
        "A browser has used the link, and has the console at {}",
        server.address()
    ));
}

/// Opens a link through a private file, because all users can read the arguments of a program.
///
/// The file is removed when `page` is dropped.
async fn open(link: &str, page: &mut Option<NamedTempFile>, console: &Console<'_>) -> Result<()> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("consul-ui-").suffix(".html");
    // A browser from a snap has a /tmp of its own, but reads the home directory.
    let at_home = console.env_var("HOME").and_then(|home| builder.tempfile_in(home).ok());
    let file =
        page.insert(at_home.map_or_else(|| builder.tempfile(), Ok).context("creating a file")?);
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={link}">"#)
        .context("writing a file")?;
    let program = console.env_var("BROWSER").unwrap_or(OPENER);
    let mut command = Command::new(program);
    command.arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // The browser outlives Ctrl-C, and has no use for the token.
    command.process_group(0).env_remove("CONSUL_HTTP_TOKEN").env_remove("CONSUL_HTTP_AUTH");
    let status = command.status().await.with_context(|| format!("starting {program}"))?;
    ensure!(status.success(), "{program} has ended with {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn no_link_is_printed_that_could_not_work() {
        let with = |build: &'static str| {
            MockAgent::tcp(move |_| MockResponse::ok(format!(r#"{{"Build":"{build}"}}"#)))
        };
        let (agent, older, hashicorp) = (with(super::BUILD), with("0.6.0"), with(""));
        let (_, taken) = agent.address.rsplit_once(':').unwrap();
        let other = MockAgent::tcp(|_| MockResponse::status(404, "no agent"));
        for (mock, flags, expected) in [
            (&agent, "-port=65536", "-port must be at most 65535"),
            (&agent, &*format!("-port={taken}"), "Error listening on 127.0.0.1:"),
            (&other, "", "Error querying Consul agent: no agent"),
            (&older, "", "The agent has release 0.6.0, and this console is that of"),
            (&hashicorp, "", "This is HashiCorp's agent."),
        ] {
            let (status, text) = mock.run("ui", &format!("-no-browser {flags}"));
            assert!(status == 1 && text.starts_with(expected), "{flags}: {text}");
        }
    }
}
