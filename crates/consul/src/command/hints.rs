//! Names a missing token, a wrong scheme or a missing certificate as the cause of a command's outcome.

use super::cause;
use crate::console::Console;
use crate::flags::Syntax;

/// Words in the reason of a request without a response, with the flags that mend their cause. The client has no kinds for them.
const REMEDIES: &[(&[&str], &str)] = &[
    (
        &["invalid HTTP version"],
        "The agent may speak HTTPS on this port: begin -http-addr or CONSUL_HTTP_ADDR with https://",
    ),
    (
        &["doesn't speak TLS"],
        "Begin -http-addr or CONSUL_HTTP_ADDR with http://, or name the agent's HTTPS port, usually 8501",
    ),
    (&["which is neither among"], "Name the agent's authority with -ca-file or CONSUL_CACERT"),
    (
        &["not valid for"],
        "Name one of the certificate's names with -tls-server-name or CONSUL_TLS_SERVER_NAME",
    ),
    (
        &["close_notify"],
        "A server or the agent has closed the connection; the agent's log says if its node was revoked",
    ),
    (
        &["CertificateRequired", "requires a certificate"],
        "Show a certificate with -client-cert and -client-key",
    ),
];

/// Prints the flag that mends an error of the connection to the agent, if there is one.
pub(super) fn about_connection(error: &anyhow::Error, console: &mut Console<'_>) {
    let Some(client::Error::Request { why, .. }) = cause::client_error(error) else { return };
    let remedy = REMEDIES.iter().find(|(words, _)| words.iter().any(|it| why.contains(it)));
    // The flags don't apply to a client from the snapshot agent's files.
    if let Some((_, remedy)) = remedy.filter(|_| console.client.is_some()) {
        console.eprintln(remedy);
    }
}

/// Says that the command had no token, if ACLs have denied it or hidden results.
pub(super) fn about_token(syntax: &Syntax, console: &mut Console<'_>) {
    // These are meant to run without one.
    let needs_token = !["login", "acl bootstrap"].contains(&syntax.name);
    if console.client.take().is_some_and(|it| it.has_lacked_token()) && needs_token {
        console.eprintln("No ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file");
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use client::{Client, Config, Error, LockError};

    use super::*;

    #[test]
    fn the_cause_selects_the_remedy_whatever_the_message_says() {
        let (url, why) = ("http://127.0.0.1/v1/kv/k", "invalid HTTP version parsed");
        let request = || Error::Request { verb: "Get", url: url.into(), why: why.into() };
        for (error, has_remedy) in [
            (anyhow::Error::new(request()).context("reading").context("Error"), true),
            (cause::reword("Other words".into(), request()).context("Error"), true),
            (cause::join(vec![request().into(), anyhow!("another")]), true),
            (LockError::Call { doing: "read lock", why: request() }.into(), true),
            (anyhow!("Error! No key exists at: {url} {why}"), false),
        ] {
            let (mut output, mut errors) = (Vec::new(), Vec::new());
            let mut console = Console {
                client: Some(Client::new(Config::default()).unwrap()),
                stdin: &mut &b""[..],
                stdout: &mut output,
                stderr: &mut errors,
                stdout_is_terminal: false,
                stderr_is_terminal: false,
                env: [].into(),
            };
            about_connection(&error, &mut console);
            assert_eq!(errors.starts_with(b"The agent may speak HTTPS"), has_remedy, "{error:#}");
        }
    }
}
