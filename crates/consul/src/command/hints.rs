//! Names a missing agent, token or certificate, or a wrong scheme, as the cause of a command's outcome.

use client::{Client, ConnectionFault, Error};

use super::cause;
use crate::console::Console;
use crate::flags::Syntax;

/// What to do if nothing listens at the agent's address.
pub(super) const NO_AGENT: &str = "No agent listens there. Start one, for a trial with 'consul agent -dev', or name a \
    running one with -http-addr or CONSUL_HTTP_ADDR";

/// Prints what mends the connection to the agent, if the command has failed for it.
///
/// A client from the snapshot agent's files is not the command's, since the flags don't apply to it.
pub(super) fn about_connection(error: &anyhow::Error, console: &mut Console<'_>) {
    if !matches!(cause::client_error(error), Some(Error::Request { .. } | Error::Login { .. })) {
        return;
    }
    let remedy = match console.client.as_ref().and_then(Client::connection_fault) {
        Some(ConnectionFault::NoListener) => NO_AGENT,
        Some(ConnectionFault::NotHttp) => {
            "The agent may speak HTTPS on this port: begin -http-addr or CONSUL_HTTP_ADDR with https://"
        }
        Some(ConnectionFault::NotTls) => {
            "Begin -http-addr or CONSUL_HTTP_ADDR with http://, or name the agent's HTTPS port, usually 8501"
        }
        Some(ConnectionFault::UnknownAuthority) => {
            "Name the agent's authority with -ca-file or CONSUL_CACERT"
        }
        Some(ConnectionFault::WrongName) => {
            "Name one of the certificate's names with -tls-server-name or CONSUL_TLS_SERVER_NAME"
        }
        Some(ConnectionFault::NoCertificate) => {
            "Show a certificate with -client-cert and -client-key"
        }
        Some(ConnectionFault::CutOff) => {
            "A server or the agent has closed the connection; the agent's log says if its node was revoked"
        }
        _ => return,
    };
    console.eprintln(remedy);
}

/// Says that the command had no token, if ACLs have denied it or hidden results.
pub(super) fn about_token(syntax: &Syntax, console: &mut Console<'_>) {
    // These are meant to run without one.
    let needs_token = !["login", "acl bootstrap"].contains(&syntax.name);
    if console.client.take().is_some_and(|it| it.has_lacked_token()) && needs_token {
        console.eprintln("No ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file");
    }
}
