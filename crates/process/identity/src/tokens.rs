//! Combines the agent's configured tokens with those set over HTTP, and persists the latter.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use agent::{SharedToken, TokenKind};
use anyhow::Context as _;
use config::settings::AclConfig;
use model::TokenId;
use platform::file::{Readers, replace};
use server::ReplicationToken;

/// The file in the data directory. Name and format are those of a current Consul.
const FILE: &str = "acl-tokens.json";

/// The most bytes that are read from the file.
const FILE_BYTES_MAX: u64 = 1 << 20;

type Tokens = BTreeMap<TokenKind, String>;

/// The current secret for each one that the cluster has issued to this agent and replaced since its start.
pub type Replacements = BTreeMap<String, String>;

/// The tokens cannot be written to their file.
#[derive(Debug, thiserror::Error)]
#[error("Failed to persist tokens in {}: {cause}", .path.display())]
pub struct PersistError {
    path: PathBuf,
    cause: io::Error,
}

/// The owner of the agent's tokens.
pub struct TokenStore {
    config: AclConfig,
    /// The tokens set over HTTP. None is empty.
    overrides: Tokens,
    /// They apply to whichever setting has such a secret, also after a reload from an outdated `identity/`.
    replacements: Replacements,
    /// The data directory, if the overrides are persisted.
    dir: Option<PathBuf>,
    /// The tokens in effect, in the order of [`TokenKind::ALL`].
    shared: [SharedToken; TokenKind::ALL.len()],
    replication: Option<ReplicationToken>,
    /// The token that the cluster has issued to this node, as it was at the start; empty without one.
    first_node_token: String,
    /// Its present form.
    node_token: SharedToken,
}

impl fmt::Debug for TokenStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenStore").finish_non_exhaustive()
    }
}

impl TokenStore {
    /// Loads the persisted tokens, if persistence is enabled.
    pub fn open(config: &AclConfig, data_dir: Option<&Path>) -> anyhow::Result<Self> {
        let dir = data_dir.filter(|_| config.persist_tokens);
        let overrides = match dir.map(|dir| dir.join(FILE)) {
            Some(path) => read(&path).with_context(|| {
                format!("reading {} (remove it to use the configured tokens)", path.display())
            })?,
            None => Tokens::new(),
        };
        let store = Self {
            config: config.clone(),
            overrides,
            replacements: Replacements::new(),
            dir: dir.map(Path::to_owned),
            shared: Default::default(),
            replication: None,
            first_node_token: String::new(),
            node_token: SharedToken::default(),
        };
        store.warn_of_overrides();
        store.publish();
        Ok(store)
    }

    /// Returns a handle to the token in effect.
    pub fn shared(&self, kind: TokenKind) -> SharedToken {
        self.shared[kind as usize].clone()
    }

    /// Records which token the cluster has issued to this node.
    pub fn attach_node_token(&mut self, token: &TokenId) {
        self.first_node_token = token.0.to_string();
        self.publish();
    }

    /// Returns a handle to the node's token, which the agent fetches anew after a deletion. It is empty without one.
    pub fn node_token(&self) -> SharedToken {
        self.node_token.clone()
    }

    /// Keeps the replication token of a server up to date from now on.
    pub fn attach_server(&mut self, replication: ReplicationToken) {
        self.replication = Some(replication);
        self.publish();
    }

    /// Uses the tokens that the servers have issued in place of earlier ones.
    pub fn replace(&mut self, replacements: Replacements) {
        self.replacements = replacements;
        self.publish();
    }

    /// Overrides a token; an empty one brings back the configured one. Nothing changes if it can't be persisted.
    pub async fn set(&mut self, kind: TokenKind, token: String) -> Result<(), PersistError> {
        let mut overrides = self.overrides.clone();
        if token.is_empty() {
            overrides.remove(&kind);
        } else {
            overrides.insert(kind, token);
        }
        if let Some(dir) = self.dir.clone() {
            let path = dir.join(FILE);
            let tokens = overrides.clone();
            let written = tokio::task::spawn_blocking(move || write(&dir, &tokens)).await;
            written
                .unwrap_or_else(|error| Err(error.into()))
                .map_err(|cause| PersistError { path, cause })?;
        }
        self.overrides = overrides;
        self.publish();
        tracing::info!("updated the agent's ACL token {:?}", kind.as_str());
        Ok(())
    }

    /// Applies a reloaded configuration. A changed token replaces its override, unless that is persisted.
    pub fn reconfigure(&mut self, config: &AclConfig) {
        self.overrides.retain(|kind, _| {
            let [new, old] = [config, &self.config]
                .map(|config| current(&self.replacements, config.token_of(*kind)));
            self.dir.is_some() || new == old
        });
        self.config = config.clone();
        self.warn_of_overrides();
        self.publish();
    }

    fn warn_of_overrides(&self) {
        for kind in self.overrides.keys().filter(|kind| !self.config.token_of(**kind).is_empty()) {
            tracing::warn!("a token that was set over HTTP overrides acl.tokens.{}", kind.as_str());
        }
    }

    fn token(&self, kind: TokenKind) -> &str {
        match self.overrides.get(&kind).map_or(self.config.token_of(kind), String::as_str) {
            "" if kind.falls_back_to_default() => self.token(TokenKind::Default),
            token => current(&self.replacements, token),
        }
    }

    fn publish(&self) {
        for (kind, shared) in TokenKind::ALL.into_iter().zip(&self.shared) {
            shared.set(self.token(kind).into());
        }
        self.node_token.set(current(&self.replacements, &self.first_node_token).into());
        if let Some(replication) = &self.replication {
            replication.set(self.token(TokenKind::Replication));
        }
    }
}

fn current<'a>(replacements: &'a Replacements, token: &'a str) -> &'a str {
    replacements.get(token).map_or(token, String::as_str)
}

fn read(path: &Path) -> anyhow::Result<Tokens> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Tokens::new()),
        file => file?,
    };
    let text = wire::text::read(file.take(FILE_BYTES_MAX))?;
    // The decoder's error could quote a token.
    let by_name: BTreeMap<String, String> =
        serde_json::from_str(&text).ok().context("expected a JSON object of strings")?;
    let set = by_name.into_iter().filter(|(_, token)| !token.is_empty());
    Ok(set.filter_map(|(name, token)| Some((TokenKind::parse(&name)?, token))).collect())
}

/// Replaces the file atomically and durably.
fn write(dir: &Path, tokens: &Tokens) -> io::Result<()> {
    let mut by_name: BTreeMap<_, _> =
        tokens.iter().map(|(kind, token)| (kind.as_str(), token)).collect();
    if let Some(token) = by_name.get(TokenKind::AgentRecovery.as_str()).copied() {
        // Consul before 1.11 knows only this name.
        by_name.insert("agent_master", token);
    }
    replace(&dir.join(FILE), &serde_json::to_vec(&by_name)?, Readers::Owner)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn config(token: &str, persist_tokens: bool) -> AclConfig {
        AclConfig { token: token.to_owned(), persist_tokens, ..AclConfig::default() }
    }

    fn in_effect(store: &TokenStore) -> String {
        TokenKind::ALL.map(|kind| store.shared(kind).get().to_string()).join(",")
    }

    #[tokio::test]
    async fn without_persistence_the_last_change_wins() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = TokenStore::open(&config("a", false), Some(dir.path())).unwrap();
        assert_eq!(in_effect(&store), "a,a,,,a,a");
        store.set(TokenKind::Dns, "d".into()).await.unwrap();
        store.set(TokenKind::Default, "b".into()).await.unwrap();
        assert_eq!(in_effect(&store), "b,b,,,d,b");
        store.reconfigure(&config("c", false));
        assert_eq!(in_effect(&store), "c,c,,,d,c");
        assert!(!dir.path().join(FILE).exists());
    }

    #[tokio::test]
    async fn persisted_tokens_win_until_they_are_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let open = || TokenStore::open(&config("a", true), Some(dir.path())).unwrap();
        fs::write(dir.path().join(FILE), r#"{"agent_master":"m"}"#).unwrap();
        open().set(TokenKind::Default, "b".into()).await.unwrap();
        assert_eq!(dir.path().join(FILE).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let file = fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(file, r#"{"agent_master":"m","agent_recovery":"m","default":"b"}"#);
        let mut store = open();
        store.reconfigure(&config("c", true));
        assert_eq!(in_effect(&store), "b,b,m,,b,b");
        store.set(TokenKind::Default, String::new()).await.unwrap();
        assert_eq!([in_effect(&store), in_effect(&open())], ["c,c,m,,c,c", "a,a,m,,a,a"]);
    }

    #[tokio::test]
    async fn an_empty_token_brings_back_the_configured_one_of_each_kind() {
        for persist_tokens in [false, true] {
            let mut config = config("a", persist_tokens);
            (config.agent_token, config.agent_master_token) = ("own".into(), "m".into());
            (config.dns_token, config.file_registration_token) = ("own".into(), "f".into());
            config.server.replication_token = "r".into();
            let dir = tempfile::tempdir().unwrap();
            let mut store = TokenStore::open(&config, Some(dir.path())).unwrap();
            store.replace([("own".to_owned(), "renewed".to_owned())].into());
            for kind in TokenKind::ALL {
                store.set(kind, "other".into()).await.unwrap();
                store.set(kind, String::new()).await.unwrap();
                assert_eq!(in_effect(&store), "a,renewed,m,r,renewed,f", "{kind:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_replaced_token_stays_replaced_across_reloads() {
        let mut store = TokenStore::open(&config("a", false), None).unwrap();
        store.set(TokenKind::Dns, "own".into()).await.unwrap();
        store.attach_node_token(&TokenId("a".into()));
        let node_token = store.node_token();
        assert_eq!(node_token.get().to_string(), "a");
        store.replace([("a".to_owned(), "b".to_owned())].into());
        assert_eq!(node_token.get().to_string(), "b");
        assert_eq!(in_effect(&store), "b,b,,,own,b");
        for on_disk in ["a", "b"] {
            store.reconfigure(&config(on_disk, false));
            assert_eq!(in_effect(&store), "b,b,,,own,b");
        }
    }

    #[tokio::test]
    async fn disk_errors_change_nothing_and_reveal_no_token() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = TokenStore::open(&config("a", true), Some(&dir.path().join("x"))).unwrap();
        assert!(
            store.set(TokenKind::Agent, "b".into()).await.unwrap_err().to_string().contains(FILE)
        );
        assert_eq!(in_effect(&store), "a,a,,,a,a");
        fs::write(dir.path().join(FILE), r#""s3cret""#).unwrap();
        let error = TokenStore::open(&config("a", true), Some(dir.path())).err().unwrap();
        assert!(format!("{error:#}").ends_with("tokens): expected a JSON object of strings"));
    }
}
