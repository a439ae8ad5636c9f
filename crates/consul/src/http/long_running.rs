//! The client of the commands that outlive a token: `watch`, `lock`, `monitor` and `history follow`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::{Client, Error};
use credentials::token_file;
use credentials::token_source::{Bearer, Login, Origin};
use tokio::time::Instant;

use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};
use crate::http::{self, AgentFlags};

/// How long a command that has worked waits for the successor of its token.
const TOKEN_WAIT: Duration = Duration::from_secs(60);

flags! {
    /// Flags for a login in place of a token.
    struct LoginFlags {
        /// Auth method to log in with, instead of using a token. The login is repeated before its token expires.
        login_auth_method: String as "name",
        /// File that contains the bearer token, such as a JWT. It is read for each login.
        login_bearer_token_file: String as "file",
        /// Metadata for the description of the login's token.
        login_meta: Vec<String> as "name=value",
    }
}

pub(crate) const LOGIN: &[Flag] = LoginFlags::TABLE;

/// Creates a client that reads its token file again, or logs in.
pub(crate) fn client(parsed: &Parsed, console: &mut Console<'_>) -> Result<Client> {
    client_from(AgentFlags::read(parsed), parsed, http::datacenter(parsed), console)
}

/// Like [`client`], with these flags for the agent, and for requests to `datacenter`.
pub(crate) fn client_from(
    flags: AgentFlags,
    parsed: &Parsed,
    datacenter: String,
    console: &mut Console<'_>,
) -> Result<Client> {
    let (token, origin) = if let Some(login) = login_settings(parsed, datacenter)? {
        (String::new(), Origin::Login(login))
    } else {
        let (path, token) = http::token_settings(&flags, console);
        (token_file::first([(path, token)]).context(http::CONNECT_ERROR)?, Origin::of_file(path))
    };
    let client = http::client_with_token(flags, token, console).context(http::CONNECT_ERROR)?;
    let client = origin.attach(client);
    console.client = Some(client.clone());
    Ok(client)
}

/// Returns whether the command logs in.
pub(crate) fn logs_in(parsed: &Parsed) -> bool {
    !LoginFlags::read(parsed).login_auth_method.is_empty()
}

fn login_settings(parsed: &Parsed, datacenter: String) -> Result<Option<Login>> {
    let LoginFlags { login_auth_method: method, login_bearer_token_file: path, login_meta } =
        LoginFlags::read(parsed);
    if method.is_empty() && path.is_empty() && login_meta.is_empty() {
        return Ok(None);
    }
    if method.is_empty() || path.is_empty() {
        bail!("A login needs both -login-auth-method and -login-bearer-token-file");
    }
    let meta = parse_meta("login-meta", &login_meta)?;
    let bearer = Bearer::of_file(&path).context("Error reading the bearer token")?;
    Ok(Some(Login { method, bearer, meta, datacenter }))
}

/// Runs `work` like [`http::block_on`], and then deletes the token of the client's login.
pub(crate) fn block_on<'c, T>(
    client: &Client,
    console: &mut Console<'c>,
    work: impl AsyncFnOnce(&mut Console<'c>) -> Result<T>,
) -> Result<T> {
    http::block_on(async {
        let result = Box::pin(work(console)).await;
        log_out(client, console).await;
        result
    })
}

/// Deletes the token of the client's login, if it has one.
async fn log_out(client: &Client, console: &mut Console<'_>) {
    if let Err(error) = client.close_token_source().await {
        console.eprintln(format_args!(
            "Warning: cannot log out, so the token stays until it expires: {error}"
        ));
    }
}

/// The time that a command has waited for a new token. The old one may end shortly before its successor is written.
#[derive(Default)]
pub(crate) struct TokenWait {
    since: Option<Instant>,
}

impl TokenWait {
    /// Returns whether to repeat a request that has failed with `error`, because another token may still come.
    pub(crate) fn continues(&mut self, client: &Client, error: &Error) -> bool {
        client.may_pass_with_new_token(error)
            && self.since.get_or_insert_with(Instant::now).elapsed() < TOKEN_WAIT
    }
}

/// Parses the values of the flag with this name, each of the form `key=value`.
pub(crate) fn parse_meta(flag: &str, pairs: &[String]) -> Result<BTreeMap<String, String>> {
    let parse = |pair: &String| {
        let (key, value) = pair
            .split_once('=')
            .with_context(|| format!("Invalid -{flag} {pair:?}: expected key=value"))?;
        Ok((key.to_owned(), value.to_owned()))
    };
    pairs.iter().map(parse).collect()
}

#[cfg(test)]
mod tests;
