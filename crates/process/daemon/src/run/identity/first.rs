//! Gives an agent its first certificate, before it starts.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use agent::TokenKind;
use anyhow::{Context as _, Result, bail, ensure};
use authority::directory::{Directory, Identity};
use authority::join_token::{self, Invitation};
use authority::{PrivateKey, admission, revocation, start};
use config::Settings;
use model::Secret;
use model::trust::{Authority, ClusterSettings, Credential, Enrollment, JoinRole, Membership};
use rpc::enrollment::{Expected, Failure};
use server::Rebuilt;

use super::apply::{self, Grant};
use super::contacts::Contacts;
use super::restore::{self, Purpose, Restore, Snapshot};
use super::{intent, issue_own, now_ms, secured, wanted_names};
use crate::run::node::GENERATION_FILE;
use crate::run::pools::{LAN_KEYRING_FILE, WAN_KEYRING_FILE};
use crate::run::process::notify::Notifier;
use crate::run::tokens::TokenStore;
use crate::run::{BackupPlan, data_dir, say};

/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// How long a machine at a join address has to accept a connection. It covers two lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Makes or joins a cluster, if the settings ask for that and the data directory has no identity.
///
/// Returns whether it has one now, so that the configuration must be read again. It waits for servers without a limit.
///
/// # Errors
/// If the cluster refuses, or the data directory belongs to another one.
pub fn prepare(
    settings: &Settings,
    snapshot: Option<Restore<'_>>,
    mut backup: Option<BackupPlan>,
) -> Result<bool> {
    let wanted = &settings.identity;
    ensure!(
        snapshot.is_none() || (wanted.init && !wanted.has_join_token()),
        "-restore needs -server -init, and no join token"
    );
    let Some(dir) =
        settings.node.data_dir.as_deref().filter(|_| wanted.enrolls() || wanted.auto_encrypt)
    else {
        return Ok(false);
    };
    let (_lock, directory) = (data_dir::open(settings)?, Directory::of(dir));
    match directory.load()? {
        Some(identity) if identity.membership.is_some() || wanted.auto_encrypt => {
            refuse_contradictions(settings, dir, &identity, snapshot.as_ref())?;
            restore::finish(dir)?;
            return Ok(false);
        }
        _ => {}
    }
    if wanted.enrolls() {
        admission::check_name(&settings.node.name)?;
    }
    // An empty cluster would take the place of the lost one, also in its store.
    if wanted.init && snapshot.is_none() {
        intent::check(dir)?;
    }
    restore::discard_unfinished(dir)?;
    if settings.server.enabled {
        secured::check_file(dir)?;
    }
    let has_log = fs::read_dir(dir.join("raft")).is_ok_and(|mut files| files.next().is_some());
    ensure!(
        !has_log || wanted.auto_encrypt,
        "{} has the data of another cluster; -init and a join token need an empty data directory. {}",
        dir.display(),
        if snapshot.is_some() {
            "Move its contents away, and repeat this command"
        } else {
            "To keep that data, save a snapshot and restore it in the new cluster"
        }
    );
    let snapshot = snapshot.map(|Restore { source, clone }| {
        say("==> Restoring the snapshot...");
        // A server may have no other place to write to, or only one in memory.
        let scratch = dir.join("scratch");
        data_dir::create_private(&scratch)?;
        let _ = tempfile::env::override_temp_dir(&scratch);
        Snapshot::fetch(dir, source, if clone { Purpose::Clone } else { Purpose::Rebuild })
    });
    let snapshot = snapshot.transpose()?;
    let later = snapshot.as_ref().and_then(|it| it.fetched.later.as_ref());
    backup.as_mut().zip(later).map_or(Ok(()), |(plan, later)| plan.settle(settings, later))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let enrolling = Enrolling::new(settings, dir, &directory)?;
    let done = runtime.block_on(async {
        Notifier::from_environment().starting(Box::pin(enrolling.run(snapshot, backup))).await
    });
    runtime.shutdown_background();
    done?;
    intent::forget(dir);
    Ok(true)
}

/// Fails if the settings ask for another cluster than that of the data directory.
fn refuse_contradictions(
    settings: &Settings,
    dir: &Path,
    identity: &Identity,
    restore: Option<&Restore<'_>>,
) -> Result<()> {
    start::check_flags(identity, dir, settings.identity.init, restore.map(|it| it.clone))?;
    if restore.is_some() {
        say("==> WARNING: -restore is ignored, because the data directory was already restored");
    }
    if let Some(token) = token_text(settings).ok().and_then(|it| it.parse::<Invitation>().ok())
        && let Some(warning) = start::check_token(identity, dir, &token.root_hash)?
    {
        say(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}

pub(super) struct Enrolling<'a> {
    settings: &'a Settings,
    dir: &'a Path,
    directory: &'a Directory,
    key: PrivateKey,
}

impl<'a> Enrolling<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        dir: &'a Path,
        directory: &'a Directory,
    ) -> Result<Self> {
        Ok(Self { settings, dir, directory, key: directory.applicant_key(&settings.node.name)? })
    }

    async fn run(&self, snapshot: Option<Snapshot>, backup: Option<BackupPlan>) -> Result<()> {
        let Self { settings, dir, key, .. } = self;
        if settings.identity.auto_encrypt {
            let token = TokenStore::open(&settings.acl, Some(dir))?.shared(TokenKind::Agent).get();
            let issued = persist(async || {
                apply::auto_encrypt(Vec::new(), &[], token.clone(), key, settings).await
            })
            .await?;
            return self.save(issued, Vec::new());
        }
        // The keys and the generation of an earlier cluster would keep this agent out.
        for file in [LAN_KEYRING_FILE, WAN_KEYRING_FILE, GENERATION_FILE] {
            let _ = fs::remove_file(dir.join(file));
        }
        let record_backup = || backup.map_or(Ok(()), |plan| plan.record(dir));
        if settings.identity.has_join_token() {
            return self.join(record_backup).await;
        }
        refuse_running_peers(settings).await?;
        let Some(snapshot) = snapshot else {
            record_backup()?;
            return self.found(
                authority::roots::rotate(None, now_ms())?,
                (self.new_cluster(None), Vec::new()),
                false,
            );
        };
        let is_clone = snapshot.purpose == Purpose::Clone;
        let rebuilt = restore::restore(settings, dir, snapshot).await?;
        let mut warnings = restore::warnings(&rebuilt);
        if is_clone {
            record_backup()?;
            let cluster = self.new_cluster(rebuilt.trust.cluster());
            self.found(authority::roots::rotate(None, now_ms())?, (cluster, Vec::new()), true)?;
            say("    This is a clone: it has its own authority, gossip key and management token");
        } else if let Some((authority, cluster)) =
            rebuilt.trust.authority().zip(rebuilt.trust.cluster())
        {
            record_backup()?;
            warnings.extend(self.succeed(authority, cluster, &rebuilt)?);
        } else {
            restore::discard_unfinished(dir)?;
            bail!(
                "the snapshot has no authority: it is redacted, or not from a cluster that -init has made; empty the data directory, start without -restore, and use 'consul snapshot restore', or add -clone for a new authority"
            );
        }
        warnings.iter().for_each(|it| say(&format!("==> WARNING: {it}")));
        restore::finish(dir)
    }

    /// Makes this server the first of a rebuilt cluster. Returns a warning if that needs a new management token.
    pub(super) fn succeed(
        &self,
        authority: &Authority,
        cluster: &ClusterSettings,
        rebuilt: &Rebuilt,
    ) -> Result<Option<String>> {
        let (node, mut cluster) = (self.enrollment(), cluster.clone());
        let (table, before) = (&rebuilt.trust, rebuilt.trust.node(&node.node));
        let mut founding = admission::enroll(before, &node, &cluster);
        if let Some(before) = before.filter(|it| it.key_hash != node.key_hash) {
            let holders = |key_hash: &[u8]| table.holders(key_hash).cloned().collect();
            revocation::replace(&|name| table.get(name).cloned(), &holders, before, &mut founding);
        }
        // In another datacenter it is the replication token, which only the primary one can issue.
        let needs_token =
            !rebuilt.has_first_token && cluster.datacenter == cluster.primary_datacenter;
        if needs_token {
            admission::replace_first_token(&mut cluster, &mut founding, now_ms());
        }
        let cluster = ClusterSettings { servers: Vec::new(), lan: Vec::new(), ..cluster };
        let identity = Identity { is_restored: true, ..Identity::default() };
        let keys = cluster.gossip_keys.clone();
        let keys = authority::gossip_keys::judge(&|name| table.get(name).cloned(), keys);
        self.save_founder(authority.clone(), (cluster, keys.revoked), &node, founding, identity)?;
        let warning =
            "the first management token was deleted or changed, so admin.env gets a new one";
        Ok(needs_token.then(|| warning.to_owned()))
    }

    /// Returns the settings of a new cluster. A clone never has a gossip key of its `original`, even if that is configured.
    fn new_cluster(&self, original: Option<&ClusterSettings>) -> ClusterSettings {
        let is_own =
            |key: &&str| original.iter().flat_map(|it| &it.gossip_keys).all(|it| it.0 != *key);
        let key =
            match self.settings.gossip.encrypt.as_ref().map(|it| it.as_base64()).filter(is_own) {
                Some(key) => key.to_owned(),
                None => gossip::keyring::encode_key(&rand::random::<[u8; 32]>()),
            };
        let datacenter = original
            .filter(|_| !self.settings.identity.has_datacenter)
            .map_or(&self.settings.node.datacenter, |it| &it.datacenter)
            .clone();
        ClusterSettings {
            primary_datacenter: datacenter.clone(),
            datacenter,
            domain: self.settings.dns.domain.clone(),
            gossip_keys: vec![Secret(key.into())],
            management_token: admission::new_secret(),
            ..ClusterSettings::default()
        }
    }

    fn enrollment(&self) -> Enrollment {
        Enrollment {
            node: self.settings.node.name.clone(),
            is_server: true,
            key_hash: authority::hash(&self.key.public_key()),
            token: admission::new_secret(),
            enrolled_ms: now_ms(),
            ..Enrollment::default()
        }
    }

    /// `revoked` are the cluster's gossip keys that are being replaced.
    fn found(
        &self,
        authority: Authority,
        (cluster, revoked): (ClusterSettings, Vec<Secret>),
        is_clone: bool,
    ) -> Result<()> {
        let node = self.enrollment();
        let founding = admission::found(&authority, &cluster, &node);
        let identity = Identity { is_restored: is_clone, is_clone, ..Identity::default() };
        self.save_founder(authority, (cluster, revoked), &node, founding, identity)
    }

    /// `origin` says how the data directory was filled.
    fn save_founder(
        &self,
        authority: Authority,
        (cluster, revoked_gossip_keys): (ClusterSettings, Vec<Secret>),
        node: &Enrollment,
        founding: model::trust::TrustChange,
        origin: Identity,
    ) -> Result<()> {
        let membership = Membership {
            node: node.node.clone(),
            is_server: true,
            token: node.token.clone(),
            cluster,
            revoked_gossip_keys,
        };
        let mut identity = Identity {
            membership: Some(membership),
            authority: Some(authority),
            is_founder: true,
            founding: Some(founding),
            ..origin
        };
        issue_own(self.directory, &mut identity, &self.key, self.settings)
    }

    fn save(&self, grant: Grant, contacts: Vec<String>) -> Result<()> {
        let mut identity = Identity::default();
        identity.take_revoked(&grant);
        let (Grant { chain, roots, membership, authority, .. }, names) =
            (grant, wanted_names(self.settings));
        let identity = Identity { roots, names, membership, contacts, authority, ..identity };
        Ok(self.directory.save_certificate(&chain, &identity)?)
    }

    /// `record_backup` runs if the token makes this server the first of a datacenter.
    async fn join(&self, record_backup: impl FnOnce() -> Result<()>) -> Result<()> {
        let Self { settings, key, .. } = self;
        let token: Invitation = read_token(settings).await?.parse()?;
        let founds = matches!(token.role, JoinRole::Datacenter(_));
        ensure!(
            founds || !settings.identity.init,
            "-init makes a new cluster, and the join token is for an existing one; omit one of them"
        );
        if founds {
            refuse_running_peers(settings).await?;
        }
        self.directory.claim_key(&settings.node.name)?;
        let attempt = async || {
            let contacts = Contacts::new(token.servers.clone(), settings).await;
            let expected = Expected::Roots {
                hashes: std::slice::from_ref(&token.root_hash),
                name: &token.server_name,
                now_ms: now_ms(),
            };
            apply::apply(
                contacts.servers(),
                (expected, &[]),
                Credential::JoinToken(token.secret.clone()),
                key,
                settings,
            )
            .await
        };
        let issued = persist(attempt).await?;
        match issued {
            Grant { authority: Some(authority), membership: Some(mut member), .. } if founds => {
                record_backup()?;
                let names = wan_names(&token.servers, &member.cluster.primary_wan);
                member.cluster.datacenters.insert(member.cluster.primary_datacenter.clone(), names);
                self.found(authority, (member.cluster, member.revoked_gossip_keys), false)
            }
            Grant { membership: Some(_), .. } => self.save(issued, token.servers),
            _ => bail!("the server's response has no settings"),
        }
    }
}

/// Returns the names among the servers of a join token, with the port that these addresses have in the WAN pool.
fn wan_names(servers: &[String], wan: &[String]) -> Vec<String> {
    let port = wan.iter().find_map(|it| it.parse::<SocketAddr>().ok()).map(|it| it.port());
    let names = servers.iter().filter(|it| it.parse::<SocketAddr>().is_err());
    names.filter_map(|it| Some(format!("{}:{}", it.rsplit_once(':')?.0, port?))).collect()
}

/// Fails if a server listens at one of the join addresses. Servers that wait for their join token don't listen yet.
async fn refuse_running_peers(settings: &Settings) -> Result<()> {
    let contacts = Contacts::new(Vec::new(), settings).await;
    let probes = contacts.servers().iter().map(async |at| {
        let connected = tokio::time::timeout(PROBE_TIMEOUT, tokio::net::TcpStream::connect(at));
        matches!(connected.await, Ok(Ok(_))).then_some(at)
    });
    if let Some(address) = futures::future::join_all(probes).await.into_iter().flatten().next() {
        bail!(
            "no cluster is founded, because a server is running at {address}, one of the join addresses. To replace a \
             server of that cluster, omit -init and use a token from 'consul join-token create -server'; for a second \
             cluster, remove the address"
        );
    }
    Ok(())
}

/// Repeats a request until it succeeds or is refused.
async fn persist(attempt: impl AsyncFn() -> Result<Grant, Failure>) -> Result<Grant> {
    let (mut pause, mut last) = (Duration::from_millis(250), String::new());
    loop {
        match attempt().await {
            Ok(issued) => return Ok(issued),
            Err(Failure::Unavailable(cause)) if cause == last => {}
            Err(Failure::Unavailable(cause)) => {
                say(&format!("==> Waiting for a certificate: {cause}"));
                last = cause;
            }
            Err(failure) => bail!("cannot join the cluster: {failure}"),
        }
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Returns the text of the join token as it is now.
pub(super) fn token_text(settings: &Settings) -> io::Result<String> {
    match &settings.identity.join_token_file {
        Some(path) => wire::text::read(File::open(path)?.take(4 * join_token::LENGTH_MAX as u64)),
        None => Ok(settings.identity.join_token.0.to_string()),
    }
}

/// Returns the text of the join token. Its file may be written after the agent has started.
async fn read_token(settings: &Settings) -> Result<String> {
    let Some(path) = &settings.identity.join_token_file else {
        return Ok(token_text(settings)?);
    };
    let path = wire::secrets::shown_path(path);
    let mut has_said = false;
    loop {
        match token_text(settings) {
            Ok(text) if !text.trim().is_empty() => return Ok(text),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("reading the join token in {path}"));
            }
            _ if std::mem::replace(&mut has_said, true) => {}
            _ => say(&format!("==> Waiting for a join token in {path}")),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
