//! Gets the first certificate from the servers of an existing cluster, with a join token or with `auto_encrypt`.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use agent::TokenKind;
use anyhow::{Context as _, Result, bail, ensure};
use authority::directory::Identity;
use authority::join_token::Invitation;
use authority::renewal::{Grant, clock_problem};
use bootstrap::Command;
use config::Settings;
use identity::contacts::Contacts;
use identity::tokens::TokenStore;
use identity::{apply, join_token, now_ms, wanted_names};
use model::trust::{Credential, JoinRole};
use rpc::enrollment::{Expected, Failure};
use server_backup::BackupPlan;
use telemetry::logging::print_notice;
use tokio::time::sleep;

use crate::applicant::Applicant;
use crate::{commanded, founder};

/// The first and the longest pause between attempts.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// The time between two looks for the file with the join token.
const TOKEN_INTERVAL: Duration = Duration::from_millis(500);

/// Asks for a certificate with the agent's ACL token.
pub(crate) async fn with_auto_encrypt(applicant: &Applicant<'_>) -> Result<()> {
    let Applicant { settings, dir, key, .. } = applicant;
    let token = TokenStore::open(&settings.acl, Some(dir))?.shared(TokenKind::Agent).get();
    let attempt = async || apply::auto_encrypt(Vec::new(), &[], token.clone(), key, settings).await;
    let grant = persist(attempt).await?;
    save(applicant, grant, Vec::new())
}

/// Returns the join token of the settings, and fails if it doesn't suit them.
pub(crate) async fn read_token(settings: &Settings) -> Result<Invitation> {
    let token: Invitation = wait_for_token(settings).await?.parse()?;
    ensure!(
        matches!(token.role, JoinRole::Datacenter(_)) || !settings.identity.init,
        "-init makes a new cluster, and the join token is for an existing one; omit one of them"
    );
    // No server may be there to refuse it, and an agent with it would wait or found.
    let Some(lasting) = &token.lasting else { return Ok(token) };
    token.check_role(settings.server.enabled)?;
    let configured = &settings.node.datacenter;
    ensure!(
        !settings.identity.has_datacenter || *configured == lasting.datacenter,
        "the join token is for the datacenter {}, and this agent is configured for {configured}",
        lasting.datacenter
    );
    Ok(token)
}

/// Joins with the join token. `backup` is recorded if the token makes this server the first of a datacenter.
pub(crate) async fn with_token(
    applicant: &Applicant<'_>,
    token: Invitation,
    backup: Option<BackupPlan>,
) -> Result<()> {
    let settings = applicant.settings;
    let founds = matches!(token.role, JoinRole::Datacenter(_));
    if founds {
        commanded::check_join_addresses(settings, Command::Init).await?;
    }
    applicant.directory.claim_key(&settings.node.name)?;

    let grant = persist(async || ask(applicant, &token, founds).await).await?;
    accept(applicant, token, grant, backup)
}

/// Writes the identity that a join token has earned.
pub(crate) fn accept(
    applicant: &Applicant<'_>,
    token: Invitation,
    grant: Grant,
    backup: Option<BackupPlan>,
) -> Result<()> {
    let founds = matches!(token.role, JoinRole::Datacenter(_));
    if let Some(problem) = clock_problem(&grant.chain, now_ms()) {
        print_notice(&format!("==> WARNING: {problem}"));
    }
    match grant {
        Grant { authority: Some(authority), membership: Some(mut member), .. } if founds => {
            applicant.record_backup(backup)?;
            let names = wan_names(&token.servers, &member.cluster.primary_wan);
            member.cluster.datacenters.insert(member.cluster.primary_datacenter.clone(), names);
            founder::of_datacenter(applicant, authority, member)
        }
        Grant { membership: Some(_), .. } => save(applicant, grant, token.servers),
        _ => bail!("the server's response has no settings"),
    }
}

/// Returns the text of the join token. Its file may be written after the agent has started.
async fn wait_for_token(settings: &Settings) -> Result<String> {
    let Some(path) = &settings.identity.join_token_file else {
        return Ok(join_token::read(settings)?);
    };
    let path = wire::secrets::shown_path(path);
    let mut has_said = false;
    loop {
        match join_token::read(settings) {
            Ok(text) if !text.trim().is_empty() => return Ok(text),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("reading the join token in {path}"));
            }
            Ok(_) | Err(_) => {}
        }
        if !has_said {
            print_notice(&format!("==> Waiting for a join token in {path}"));
            has_said = true;
        }
        sleep(TOKEN_INTERVAL).await;
    }
}

/// Sends the token to a server that has its root. `is_foreign` means that the server is in another datacenter.
pub(crate) async fn ask(
    applicant: &Applicant<'_>,
    token: &Invitation,
    is_foreign: bool,
) -> Result<Grant, Failure> {
    let Applicant { settings, key, .. } = applicant;
    let contacts = Contacts::new(token.servers.clone(), settings).await;
    let expected = Expected::Roots {
        hashes: std::slice::from_ref(&token.root_hash),
        name: &token.server_name,
        now_ms: now_ms(),
        is_foreign,
    };
    let credential = Credential::JoinToken(token.secret.clone());
    apply::apply(contacts.servers(), (expected, &[]), (credential, String::new()), key, settings)
        .await
}

/// Repeats a request until it succeeds or is refused.
async fn persist(attempt: impl AsyncFn() -> Result<Grant, Failure>) -> Result<Grant> {
    let mut pause = PAUSE_MIN;
    let mut last_cause = String::new();
    loop {
        let cause = match attempt().await {
            Ok(grant) => return Ok(grant),
            Err(Failure::Unavailable(cause)) => cause,
            Err(failure) => bail!("cannot join the cluster: {failure}"),
        };
        if cause != last_cause {
            print_notice(&format!("==> Waiting for a certificate: {cause}"));
            last_cause = cause;
        }
        sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Writes the identity that a server has granted. `contacts` are the servers of the join token.
fn save(applicant: &Applicant<'_>, grant: Grant, contacts: Vec<String>) -> Result<()> {
    let mut identity = Identity::default();
    identity.take_revoked(&grant);
    let Grant { chain, roots, membership, authority, .. } = grant;
    let names = wanted_names(applicant.settings);
    let identity = Identity { roots, names, membership, contacts, authority, ..identity };
    Ok(applicant.directory.save_certificate(&chain, &identity)?)
}

/// Returns the names among the servers of a join token, with the port that these addresses have in the WAN pool.
fn wan_names(servers: &[String], wan: &[String]) -> Vec<String> {
    let Some(member) = wan.iter().find_map(|address| address.parse::<SocketAddr>().ok()) else {
        return Vec::new();
    };
    let mut names = Vec::new();
    for server in servers {
        if server.parse::<SocketAddr>().is_err()
            && let Some((host, _)) = server.rsplit_once(':')
        {
            names.push(format!("{host}:{}", member.port()));
        }
    }
    names
}
