//! Gives an agent its first certificate, before it starts.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::TokenKind;
use agent::join::JoinHost;
use anyhow::{Context as _, Result, bail, ensure};
use authority::directory::{Directory, Identity};
use authority::join_token::Invitation;
use authority::renewal::Grant;
use authority::start::{Asked, Found, Start};
use authority::tokens::datacenter_of;
use authority::{PrivateKey, admission, revocation, start};
use config::Settings;
use data_dir::has_log;
use data_dir::layout::{GENERATION_FILE, HISTORY_DIR, LAN_KEYRING_FILE, LOG_DIR, WAN_KEYRING_FILE};
use identity::contacts::Contacts;
use identity::tokens::TokenStore;
use identity::{apply, issue_own, join_token, now_ms, secured, wanted_names};
use model::trust::{Authority, ClusterSettings, Credential, Enrollment, JoinRole, Membership};
use model::{Secret, Text};
use rpc::enrollment::{Expected, Failure};
use runtime::notify::Notifier;
use server::Rebuilt;
use server_backup::{BackupPlan, StoreUse};
use telemetry::logging::print_notice;

use super::restore::{self, Fetched, Purpose, Snapshot};
use super::staging;

/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// The most addresses that a cluster records.
const ADDRESSES_MAX: usize = 16;

/// How long a machine at a join address has to accept a connection. It covers two lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a state can't take the place of a lost cluster.
pub(super) const NO_AUTHORITY: &str = "the snapshot has no authority: it is redacted, or from a cluster that was set up by hand; add -clone for a new authority, \
    or empty the data directory, start a new cluster, and use 'consul snapshot restore'";

/// The steps that make or join a cluster, if the settings ask for that and the data directory has no identity.
///
/// A rebuild reads its backup between [`Self::begin`] and [`Self::finish`].
#[derive(Debug)]
pub struct Preparation<'a> {
    settings: &'a Settings,
    /// `None` if nothing is left to do.
    work: Option<Work<'a>>,
    is_clone: bool,
    /// Whether an interrupted rebuild was completed.
    is_committed: bool,
    _lock: Option<File>,
}

#[derive(Debug)]
struct Work<'a> {
    start: Start,
    dir: &'a Path,
    /// Where the identity is made.
    target: PathBuf,
}

impl<'a> Preparation<'a> {
    /// Locks the data directory, and decides how the agent starts. With `-restore`, `clone` says whether `-clone` is set too.
    ///
    /// # Errors
    /// If the data directory belongs to another cluster.
    pub fn begin(settings: &'a Settings, clone: Option<bool>) -> Result<Self> {
        let is_clone = clone == Some(true);
        let idle = Self { settings, work: None, is_clone, is_committed: false, _lock: None };
        let Some(dir) = settings.node.data_dir.as_deref() else {
            ensure!(clone.is_none(), "-restore needs -server -init, and a data directory");
            return Ok(idle);
        };
        let (wanted, is_committed) = (&settings.identity, staging::is_committed(dir));
        let writes = wanted.enrolls() || wanted.auto_encrypt || is_committed;
        let _lock = if writes { data_dir::open(settings)? } else { None };
        if is_committed {
            staging::complete(dir)?;
        }
        let identity = Directory::of(dir).load().context("reading the agent's identity")?;
        let start = decide(settings, dir, identity.as_ref(), clone)?;
        if start == Start::Run {
            if let Some(identity) = identity.filter(|_| writes) {
                warn_of_ignored(settings, dir, &identity, clone.is_some())?;
                staging::forget(dir)?;
            }
            return Ok(Self { is_committed, ..idle });
        }
        if start != Start::AutoEncrypt {
            admission::check_name(&settings.node.name)?;
            // What a server without a cluster has written, and the keys and the generation that would keep this agent out.
            for part in [LOG_DIR, HISTORY_DIR, LAN_KEYRING_FILE, WAN_KEYRING_FILE, GENERATION_FILE]
            {
                staging::remove(&dir.join(part))?;
            }
        }
        let mut target = dir.to_owned();
        if start == Start::Rebuild {
            target = staging::begin(dir)?;
            print_notice("==> Restoring the snapshot...");
            // A server may have no other place to write to, or only one in memory.
            let scratch = dir.join("scratch");
            data_dir::create_private(&scratch)?;
            let _ = tempfile::env::override_temp_dir(&scratch);
        }
        Ok(Self { work: Some(Work { start, dir, target }), _lock, ..idle })
    }

    /// Returns whether [`Self::finish`] needs the state of a backup.
    pub fn is_rebuild(&self) -> bool {
        self.work.as_ref().is_some_and(|it| it.start == Start::Rebuild)
    }

    /// Gives the agent its identity. A clone leaves out the keys with `skipped_prefixes`. It waits for servers without a limit.
    ///
    /// Returns whether the identity is new, so that the configuration must be read again.
    ///
    /// # Errors
    /// If the cluster refuses, or the state can't be restored.
    pub fn finish(
        self,
        fetched: Option<Fetched>,
        skipped_prefixes: Vec<Text>,
        backup: Option<BackupPlan>,
    ) -> Result<bool> {
        // Otherwise an empty cluster would take the place of the lost one.
        ensure!(fetched.is_some() == self.is_rebuild(), "a rebuild has no state to begin with");
        let Some(Work { start, dir, target }) = self.work else { return Ok(self.is_committed) };
        let purpose = if self.is_clone { Purpose::Clone } else { Purpose::Rebuild };
        let snapshot = fetched.map(|fetched| Snapshot { fetched, purpose, skipped_prefixes });
        if snapshot.is_some() {
            print_notice("==> Writing the state...");
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let directory = Directory::of(&target);
        let enrolling = Enrolling::new(self.settings, &target, &directory)?;
        let done = runtime.block_on(async {
            Notifier::from_environment().starting(Box::pin(enrolling.run(snapshot, backup))).await
        });
        runtime.shutdown_background();
        match done {
            Ok(()) if start == Start::Rebuild => staging::commit(dir)?,
            // It has the cluster's secrets.
            Err(error) if start == Start::Rebuild => return staging::begin(dir).and(Err(error)),
            done => done?,
        }
        staging::forget(dir).map(|()| true)
    }
}

fn decide(
    settings: &Settings,
    dir: &Path,
    identity: Option<&Identity>,
    restore: Option<bool>,
) -> Result<Start> {
    let wanted = &settings.identity;
    let asked = Asked {
        is_server: settings.server.enabled,
        init: wanted.init,
        restore,
        has_join_token: wanted.has_join_token(),
        auto_encrypt: wanted.auto_encrypt,
    };
    let is_rebuilding = staging::is_begun(dir);
    // Reading a log takes time.
    let is_decisive =
        identity.is_none_or(|it| it.membership.is_none()) && (wanted.enrolls() || is_rebuilding);
    let is_secured = secured::is_secured(dir) && !data_dir::earlier::has_partial_log(dir);
    let found = Found { identity, has_log: is_decisive && has_log(dir), is_secured, is_rebuilding };
    Ok(start::decide(dir, found, asked)?)
}

/// Says which settings have no effect, since the data directory has a cluster. Fails if they name another one.
fn warn_of_ignored(
    settings: &Settings,
    dir: &Path,
    identity: &Identity,
    restores: bool,
) -> Result<()> {
    if restores {
        print_notice(
            "==> WARNING: -restore is ignored, because the data directory was already restored",
        );
    }
    if let Some(token) =
        join_token::read(settings).ok().and_then(|it| it.parse::<Invitation>().ok())
        && let Some(warning) = start::check_token(identity, dir, &token.root_hash)?
    {
        print_notice(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}

/// Returns the hosts in `retry_join`.
fn join_hosts(settings: &Settings) -> Vec<String> {
    let hosts = settings.gossip.lan.retry_join.iter().map(|it| match &it.host {
        JoinHost::Ip(ip) => ip.to_string(),
        JoinHost::Name(name) => name.clone(),
    });
    hosts.collect()
}

/// Fails if the other servers in `retry_join` may have a cluster that is only switched off.
async fn refuse_stored_cluster(settings: &Settings) -> Result<()> {
    let own = [settings.node.name.clone(), settings.gossip.lan.advertise.ip().to_string()];
    if join_hosts(settings).iter().all(|it| own.contains(it)) {
        return Ok(());
    }
    server_backup::check_stores(settings, StoreUse::Found).await.map_err(|error| {
        anyhow::anyhow!(
            "no cluster is founded, because {error:#}. To replace a server of that cluster, omit -init and use a token from \
             'consul join-token create -server'; to rebuild it, add -restore; for a second cluster, choose another store"
        )
    })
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
        let record_backup = || backup.map_or(Ok(()), |plan| plan.record(dir, settings));
        if settings.identity.has_join_token() {
            return self.join(record_backup).await;
        }
        refuse_running_peers(settings).await?;
        let Some(snapshot) = snapshot else {
            refuse_stored_cluster(settings).await?;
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
            print_notice(
                "    This is a clone: it has its own authority and gossip key, and new secrets for all tokens",
            );
        } else if let Some((authority, cluster)) =
            rebuilt.trust.authority().zip(rebuilt.trust.cluster())
        {
            record_backup()?;
            warnings.extend(self.succeed(authority, cluster, &rebuilt)?);
        } else {
            bail!(NO_AUTHORITY);
        }
        warnings.iter().for_each(|it| print_notice(&format!("==> WARNING: {it}")));
        Ok(())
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
        // `consul setup restore` goes on with the names of the lost servers.
        let names =
            table.nodes_with_prefix("").filter(|it| it.is_server && datacenter_of(it).is_none());
        let contacts = Vec::from_iter(
            names.map(|it| format!("{}:{}", it.node, self.settings.network.ports.server)),
        );
        let cluster = ClusterSettings { servers: Vec::new(), lan: Vec::new(), ..cluster };
        let contacts = if cluster.addresses.is_empty() { contacts } else { Vec::new() };
        let identity = Identity { is_restored: true, contacts, ..Identity::default() };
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
            addresses: join_hosts(self.settings).into_iter().take(ADDRESSES_MAX).collect(),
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
                is_foreign: founds,
            };
            apply::apply(
                contacts.servers(),
                (expected, &[]),
                (Credential::JoinToken(token.secret.clone()), String::new()),
                key,
                settings,
            )
            .await
        };
        let issued = persist(attempt).await?;
        if let Some(problem) = authority::renewal::clock_problem(&issued.chain, now_ms()) {
            print_notice(&format!("==> WARNING: {problem}"));
        }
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
pub(super) async fn refuse_running_peers(settings: &Settings) -> Result<()> {
    let contacts = Contacts::new(Vec::new(), settings).await;
    let probes = contacts.servers().iter().map(async |at| {
        let connected = tokio::time::timeout(PROBE_TIMEOUT, tokio::net::TcpStream::connect(at));
        matches!(connected.await, Ok(Ok(_))).then_some(at)
    });
    if let Some(address) = futures::future::join_all(probes).await.into_iter().flatten().next() {
        bail!(
            "no cluster is founded, because a server is running at {address}, one of the join addresses. To replace a \
             server of that cluster, join it instead, with a token from 'consul join-token create -server'; for a second \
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
                print_notice(&format!("==> Waiting for a certificate: {cause}"));
                last = cause;
            }
            Err(failure) => bail!("cannot join the cluster: {failure}"),
        }
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Returns the text of the join token. Its file may be written after the agent has started.
async fn read_token(settings: &Settings) -> Result<String> {
    let Some(path) = &settings.identity.join_token_file else {
        return Ok(join_token::read(settings)?);
    };
    let path = wire::secrets::shown_path(path);
    let mut has_said = false;
    loop {
        match join_token::read(settings) {
            Ok(text) if !text.trim().is_empty() => return Ok(text),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("reading the join token in {path}"));
            }
            _ if std::mem::replace(&mut has_said, true) => {}
            _ => print_notice(&format!("==> Waiting for a join token in {path}")),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
