//! The methods with which client agents get and renew the certificates of `auto_encrypt`.

use std::time::Duration;

use authority::spiffe::{self, Facts};
use model::trust::{SignedRequest, TrustRequest, TrustResponse};
use model::{Error, operation};
use rpc::{Meta, OperateOptions};

use super::call::{Call, Reply, unexpected};
use crate::codec::trust::{IssuedCert, Root, Roots, SignRequest, SignedResponse};
use crate::codec::{QueryOptions, encode};

/// The longest wait of a query for the roots, and so the time until an agent learns of a rotation.
const ROOTS_WAIT_MAX: Duration = Duration::from_secs(60);

const CERTIFICATE: &str = "CERTIFICATE";

/// Returns the TLS settings if this server signs certificates. Otherwise it shows no roots either, which a secondary
/// datacenter would take for those of its service mesh.
fn require_auto_encrypt(call: Call<'_>) -> Result<&tls::Tls, Error> {
    call.config().auto_encrypt.as_ref().ok_or_else(|| {
        Error::invalid("these servers have no service mesh, and no auto_encrypt.allow_tls")
    })
}

async fn ask(
    call: Call<'_>,
    request: TrustRequest,
    options: OperateOptions,
) -> Result<TrustResponse, Error> {
    require_auto_encrypt(call)?;
    Ok(*call.operate(operation::Trust(Box::new(request)), options).await?)
}

async fn issue(
    call: Call<'_>,
    request: SignRequest,
) -> Result<(IssuedCert, model::trust::Roots), Error> {
    let SignRequest { csr, options } = request;
    let response = ask(call, TrustRequest::SignRequest(csr), (&options).into()).await?;
    let TrustResponse::Signed(signed) = response else { return Err(unexpected()) };
    let SignedRequest { roots, certificate, node, index } = *signed;
    let facts = facts(&certificate)?;
    let datacenter = call.datacenter(&options.datacenter);
    let issued = IssuedCert {
        serial: facts.serial,
        chain: authority::roots::chain_pem(&certificate, &roots),
        agent_uri: spiffe::agent_id(&roots, &datacenter.to_str_lossy(), &node),
        agent: node,
        valid_after: Some(facts.not_before_ms).into(),
        valid_before: Some(facts.not_after_ms).into(),
        create_index: index,
        modify_index: index,
    };
    Ok((issued, roots))
}

pub(super) async fn sign_first(call: Call<'_>, request: SignRequest) -> Reply {
    let tls = require_auto_encrypt(call)?;
    let (issued, roots) = issue(call, request).await?;
    // An agent keeps these until it restarts, so they must not include roots that will be retired.
    let is_manual = |der: &&Vec<u8>| roots.all.iter().all(|root| *root.certificate != ***der);
    let authorities = tls.authorities();
    let manual_roots =
        authorities.iter().filter(is_manual).map(|der| authority::pem(CERTIFICATE, der));
    Ok(encode(&SignedResponse {
        roots: shown(&roots, issued.modify_index)?,
        issued,
        manual_roots: manual_roots.collect(),
        verify_server_hostname: tls.config().verify_server_hostname,
    }))
}

pub(super) async fn sign(call: Call<'_>, request: SignRequest) -> Reply {
    Ok(encode(&issue(call, request).await?.0))
}

/// Returns the roots. They have no index of their own, so each blocking query ends with the next one.
pub(super) async fn roots(call: Call<'_>, options: QueryOptions) -> Reply {
    require_auto_encrypt(call)?;
    let capped = QueryOptions { wait: call.wait(&options).min(ROOTS_WAIT_MAX), ..options.clone() };
    tokio::time::sleep(call.wait(&capped)).await;
    match ask(call, TrustRequest::Roots, (&options).into()).await? {
        TrustResponse::Roots(roots) => Ok(encode(&shown(&roots, options.index.saturating_add(1))?)),
        _ => Err(unexpected()),
    }
}

fn facts(certificate: &[u8]) -> Result<Facts, Error> {
    Facts::of(certificate).map_err(|error| Error::Internal(error.to_string()))
}

fn shown(roots: &model::trust::Roots, index: u64) -> Result<Roots, Error> {
    let mut shown = Vec::new();
    for root in roots.trusted() {
        let Facts { id, key_id, not_before_ms, not_after_ms, .. } = facts(&root.certificate)?;
        shown.push(Root {
            id,
            name: "Consul CA Root Cert".to_owned(),
            certificate: authority::pem(CERTIFICATE, &root.certificate),
            key_id,
            not_before: Some(not_before_ms).into(),
            not_after: Some(not_after_ms).into(),
            active: false,
        });
    }
    // An agent would stop trusting the roots that it has.
    let active = shown.last_mut().ok_or_else(|| {
        Error::Unavailable("the certificate authority is not created yet".to_owned())
    })?;
    active.active = true;
    Ok(Roots {
        active_id: active.id.clone(),
        trust_domain: spiffe::trust_domain(roots),
        roots: shown,
        meta: Meta { index, known_leader: true, ..Meta::default() },
    })
}
