//! Writes `admin.env`, and keeps its token current on each server that has the file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use authority::directory::{Directory, Identity};
use config::{Listener, Settings};
use model::{Error, TokenId, TokenSelf};
use rpc::ReadOptions;
use server::Server;
use tokio::task::spawn_blocking;

use super::write_private;

/// The start of the line with the token.
const TOKEN_LINE: &str = "export CONSUL_HTTP_TOKEN=";

/// The most bytes of a file that is updated.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The pause after a failed update.
const RETRY: Duration = Duration::from_secs(5);

/// Writes `admin.env`, which a shell sources to manage the cluster through this agent.
pub(crate) fn write(data_dir: &Path, identity: &Identity, settings: &Settings) -> io::Result<()> {
    let url = |scheme: &str, listener: &Listener| match listener {
        Listener::Tcp(at) if at.ip().is_unspecified() => {
            format!("{scheme}://127.0.0.1:{}", at.port())
        }
        Listener::Tcp(at) => format!("{scheme}://{at}"),
        Listener::Unix(path) => format!("unix://{}", path.display()),
    };
    let address = settings.network.http.first().map(|listener| url("http", listener));
    let address =
        address.or_else(|| settings.network.https.first().map(|listener| url("https", listener)));
    let cluster = identity.membership.as_ref().map(|member| &member.cluster);
    let token = cluster
        .filter(|cluster| cluster.datacenter == cluster.primary_datacenter)
        .map(|cluster| cluster.management_token.0.to_string());
    let authority = std::path::absolute(Directory::of(data_dir).ca_file())?.display().to_string();
    let variables = [
        ("CONSUL_HTTP_ADDR", address),
        ("CONSUL_HTTP_TOKEN", token),
        ("CONSUL_CACERT", Some(authority)),
    ];
    let lines = variables.into_iter().filter_map(|(name, value)| {
        Some(format!("export {name}={}\n", wire::shell::literal(&value?)))
    });
    write_private(&data_dir.join("admin.env"), lines.collect::<String>().as_bytes())
}

/// Updates the file at the start, and whenever the admin token is replaced. Never returns.
pub(crate) async fn follow(settings: Settings, identity: Identity, server: Arc<Server>) {
    let mut known = TokenId::default();
    let mut has_warned = false;
    loop {
        let table = server.trust();
        let primary =
            table.cluster().filter(|cluster| cluster.datacenter == cluster.primary_datacenter);
        if let Some(token) =
            primary.map(|cluster| &cluster.management_token).filter(|token| **token != known)
        {
            if let Err(error) = Box::pin(update(&settings, &identity, &server, token)).await {
                // The log already says that the cluster has no leader.
                if !error.is::<Error>() && !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("cannot update admin.env: {error}; retrying");
                }
                tokio::time::sleep(RETRY).await;
                continue;
            }
            (known, has_warned) = (token.clone(), false);
        }
        server.changed_trust(&table).await;
    }
}

/// Fills an empty file, and replaces a token that is gone. It makes no file, since the operator may have removed it.
async fn update(
    settings: &Settings,
    identity: &Identity,
    server: &Server,
    token: &TokenId,
) -> Result<()> {
    let Some(data_dir) = settings.node.data_dir.clone() else { return Ok(()) };
    let path = data_dir.join("admin.env");
    let source = path.clone();
    let target = path.clone();
    let Some(text) = spawn_blocking(move || read(&source)).await?? else { return Ok(()) };
    let secret = token.0.to_str_lossy();
    if text.contains(&*secret) || !exists(server, &secret).await? {
        return Ok(());
    }
    if text.trim().is_empty() {
        let settings = settings.clone();
        let mut identity = identity.clone();
        if let Some(member) = &mut identity.membership {
            member.cluster.management_token = token.clone();
        }
        spawn_blocking(move || write(&data_dir, &identity, &settings)).await??;
    } else {
        let Some(old) = token_in(&text) else { return Ok(()) };
        if exists(server, old).await? {
            return Ok(());
        }
        let text = text.replace(old, &secret);
        spawn_blocking(move || write_private(&target, text.as_bytes())).await??;
    }
    tracing::info!("wrote the admin token to {}", path.display());
    Ok(())
}

/// Asks the leader, since this server's state may be older than the file.
async fn exists(server: &Server, secret: &str) -> Result<bool, Error> {
    let options = ReadOptions { token: secret.into(), ..ReadOptions::default() };
    match server.cluster().read(TokenSelf(TokenId(secret.into())), options).await {
        Ok(own) => Ok(own.response.is_some()),
        Err(error) if *error.kind() == Error::AclNotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn read(path: &Path) -> io::Result<Option<String>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    if file.metadata()?.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    wire::text::read(file.take(FILE_BYTES_MAX)).map(Some)
}

/// Returns the secret in a file, unless the operator has written something else there.
fn token_in(text: &str) -> Option<&str> {
    let values = text.lines().filter_map(|line| line.strip_prefix(TOKEN_LINE));
    let mut values = values.map(|value| value.trim().trim_matches(['\'', '"']));
    values.find(|value| model::parse_uuid(value.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_literal_secret_counts_as_the_token() {
        let secret = "11111111-1111-1111-1111-111111111111";
        let file = |token: &str| format!("export A=b\nexport CONSUL_HTTP_TOKEN='{token}'\n");
        assert_eq!(token_in(&file(secret)), Some(secret));
        assert_eq!(token_in(&file("$(cat secret)")), None);
    }
}
