//! `consul login` and `consul logout`.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Method, WriteOptions};
use credentials::token_source::{Bearer, Login};
use platform::file::{Readers, replace};
use wording::cause;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::http;
use crate::http::long_running::parse_meta;

flags! {
    /// Flags of `login`.
    struct LoginFlags {
        /// Name of the auth method.
        method: String as "name",
        /// File with the bearer token, such as a JWT.
        bearer_token_file: String as "path",
        /// File to write the secret of the new token to.
        token_sink_file: String as "path",
        /// Metadata for the token's description.
        meta: Vec<String> as "key=value",
    }

    /// The flag for the type, which is a keyword.
    struct TypeFlag {
        /// Type of the auth method: jwt or kubernetes. It isn't needed.
        r#type: String as "type",
    }
}

pub(super) const LOGIN: Syntax = Syntax {
    name: "login",
    arguments: &[],
    summary: "Exchange a bearer token for an ACL token",
    about: "Log in with an auth method, and write the secret of the new token into a file that only its owner can read.",
    example: "consul login -method=ci -bearer-token-file=jwt -token-sink-file=consul.token",
    flags: &[LoginFlags::TABLE, TypeFlag::TABLE, http::DATACENTER, http::STALE, http::AGENT],
};

pub(super) const LOGOUT: Syntax = Syntax {
    name: "logout",
    arguments: &[],
    summary: "Delete the token of a login",
    about: "Delete the token with which this command is run. It must come from 'consul login'.",
    example: "consul logout -token-file=consul.token",
    flags: &[http::DATACENTER, http::STALE, http::AGENT],
};

pub(super) async fn login(client: &Client, parsed: &Parsed, _: &mut Console<'_>) -> Result<()> {
    let flags = LoginFlags::read(parsed);
    let required = [
        ("method", &flags.method),
        ("bearer-token-file", &flags.bearer_token_file),
        ("token-sink-file", &flags.token_sink_file),
    ];
    if let Some((name, _)) = required.iter().find(|(_, value)| value.is_empty()) {
        bail!("Missing required '-{name}' flag");
    }
    if !["", "jwt", "kubernetes"].contains(&TypeFlag::read(parsed).r#type.as_str()) {
        bail!("-type must be jwt or kubernetes");
    }
    let meta = parse_meta("meta", &flags.meta)?;
    check_sink(Path::new(&flags.token_sink_file))?;
    let bearer =
        Bearer::of_file(&flags.bearer_token_file).context("Error reading the bearer token")?;
    let options = http::write_options(parsed);
    let datacenter = options.datacenter.clone();
    let token = Login { method: flags.method.clone(), bearer, meta, datacenter }.send(client).await;
    let token = token.map_err(without_hops).map_err(|error| {
        // That is Consul 0.7.1's answer, which other programs look for.
        if cause::is_acl_not_found(&error) {
            anyhow!(error).context(format!("there is no auth method {:?}", flags.method))
        } else {
            error.into()
        }
    });
    let token = token.context("Error logging in")?;
    let secret = token["SecretID"].as_str().unwrap_or_default();
    if let Err(error) =
        replace(Path::new(&flags.token_sink_file), secret.as_bytes(), Readers::Owner)
    {
        // No one could use or delete the token.
        let _ = log_out(client, &WriteOptions { token: secret.to_owned(), ..options }).await;
        bail!("Error writing {}: {error}", flags.token_sink_file);
    }
    Ok(())
}

/// Fails if the file has anything but a token, such as the bearer token or a key.
fn check_sink(path: &Path) -> Result<()> {
    /// More than a token with the white space around it.
    const SIZE_MAX: u64 = 100;
    if !path.is_file() {
        return Ok(());
    }
    let name = wire::secrets::shown_path(path);
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SIZE_MAX).read_to_end(&mut content));
    read.with_context(|| format!("Error reading {name}"))?;
    let content = content.trim_ascii();
    if !content.is_empty() && model::parse_uuid(content).is_none() {
        bail!("{name} exists, and holds no ACL token; remove it, or name another -token-sink-file");
    }
    Ok(())
}

/// Removes the prefix that each server on the way has put before the reason of a refusal.
fn without_hops(error: client::Error) -> client::Error {
    match error {
        client::Error::Unexpected { code: code @ 403, body } => {
            let body = body.trim_start_matches("rpc error: ").to_owned();
            client::Error::Unexpected { code, body }
        }
        other => other,
    }
}

pub(super) async fn logout(client: &Client, parsed: &Parsed, _: &mut Console<'_>) -> Result<()> {
    log_out(client, &http::write_options(parsed)).await.context("Error destroying token")
}

async fn log_out(client: &Client, options: &WriteOptions) -> Result<(), client::Error> {
    client.send_json(Method::POST, ("/v1/acl/logout", ""), None, options).await.map(drop)
}

#[cfg(test)]
mod tests {

    #[test]
    fn the_token_replaces_only_a_token() {
        for (content, is_replaced) in [
            ("", true),
            ("11111111-1111-1111-1111-111111111111\n", true),
            ("eyJhbGciOiJSUzI1NiJ9.e30.c2ln", false),
            ("# public key: age1\nAGE-SECRET-KEY-1\n", false),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, content).unwrap();
            assert_eq!(super::check_sink(file.path()).is_ok(), is_replaced, "{content}");
        }
    }
}
