//! Finds what an agent's settings and tokens leave unprotected.

use agent::{Agent, Authorization, SharedToken};
use config::{Listener, Settings};
use doctor::facts::{Security, SecurityGap, TokenOrigin};
use model::{Access, Resource, Text};

use super::timeout::bounded;

/// A name that only rules for all names match.
const ANY_NAME: &[u8] = b"\x01";

/// What the servers say about a token and the access that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Allowed,
    Denied,
    /// They have no such token.
    Unknown,
}

/// The settings, which a reload doesn't change, and the tokens, which it may.
#[derive(Debug, Clone)]
pub struct Protection {
    configured: Security,
    /// Whether the servers may deny what the agent allows, since it resolves no tokens itself.
    is_guarded_by_servers: bool,
    dns_token: Option<SharedToken>,
    agent_token: SharedToken,
    /// The token that the cluster has issued to this node; empty without one.
    node_token: SharedToken,
}

impl Protection {
    /// Judges the settings, and keeps the tokens for each diagnosis.
    pub fn new(
        settings: &Settings,
        has_gossip_key: bool,
        dns_token: SharedToken,
        agent_token: SharedToken,
        node_token: SharedToken,
    ) -> Self {
        let tls = &settings.tls;
        let gaps = [
            (!has_gossip_key, SecurityGap::PlainGossip),
            (!tls.verify_outgoing && !tls.verify_server_hostname, SecurityGap::PlainCalls),
            (settings.server.enabled && !tls.verify_incoming, SecurityGap::UnverifiedMembers),
            (tls.verify_outgoing && !tls.verify_server_hostname, SecurityGap::UnverifiedServers),
        ];
        let exposed = |listener: &Listener| match listener {
            Listener::Tcp(address) if !address.ip().is_loopback() => Some(address.to_string()),
            Listener::Tcp(_) | Listener::Unix(_) => None,
        };
        let open_dns = settings.network.dns.iter().filter(|address| !address.ip().is_loopback());
        let configured = Security {
            gaps: gaps.into_iter().filter_map(|(is_open, gap)| is_open.then_some(gap)).collect(),
            plain_http: settings.network.http.iter().filter_map(exposed).collect(),
            open_dns: open_dns.map(ToString::to_string).collect(),
            unknown_dns_token: None,
        };
        let acl = &settings.acl.server;
        let may_deny = !settings.server.enabled || acl.default_policy == model::DefaultPolicy::Deny;
        Self {
            configured,
            is_guarded_by_servers: !acl.enforce_version_8 && !acl.datacenter.is_empty() && may_deny,
            dns_token: (!settings.network.dns.is_empty()).then_some(dns_token),
            agent_token,
            node_token,
        }
    }

    /// Adds what the tokens allow. One that can't be resolved now is left out; other rules report the cause.
    pub(super) async fn collect(&self, agent: &Agent) -> Security {
        let judge = async |token: Text, needs: &[(Resource, &[u8], Access)]| {
            let resolve = async { Ok::<_, String>(agent.acl().resolve(&token).await) };
            let verdict = match bounded(resolve).await {
                Ok(Ok(Authorization::Enforced(rules))) if rules.unresolved_error().is_some() => {
                    None
                }
                Ok(Ok(authorization)) => {
                    let allows = needs.iter().all(|(resource, name, access)| {
                        authorization.allows(*resource, name, *access)
                    });
                    Some(if allows { Verdict::Allowed } else { Verdict::Denied })
                }
                Ok(Err(error)) if *error.kind() == model::Error::AclNotFound => {
                    Some(if token.is_empty() { Verdict::Denied } else { Verdict::Unknown })
                }
                Ok(Err(_)) | Err(_) => None,
            };
            // The agent remembers this without servers, and also if it enforces no rules itself.
            if agent.acl().has_ended(&token) { Some(Verdict::Unknown) } else { verdict }
        };
        let dns =
            [(Resource::Service, ANY_NAME, Access::Read), (Resource::Node, ANY_NAME, Access::Read)];
        let open = [(Resource::Key, ANY_NAME, Access::Write)];
        let node = [(Resource::Node, agent.node().as_bytes(), Access::Write)];
        // A renewal may replace the tokens while the servers judge them.
        let dns_token = self.dns_token.as_ref().map(SharedToken::get);
        let dns_origin = dns_token.as_ref().map(|token| self.origin(token));
        let agent_token = self.agent_token.get();
        let agent_origin = self.origin(&agent_token);
        let (is_open, sees, writes) = tokio::join!(
            judge(Text::default(), &open),
            async { judge(dns_token?, &dns).await },
            judge(agent_token, &node),
        );
        let mut facts = self.configured.clone();
        let is_open = is_open == Some(Verdict::Allowed) && !self.is_guarded_by_servers;
        facts.gaps.extend(is_open.then_some(SecurityGap::OpenAccess));
        facts.gaps.extend((sees == Some(Verdict::Denied)).then_some(SecurityGap::BlindDns));
        if sees == Some(Verdict::Unknown) {
            facts.unknown_dns_token = dns_origin;
        }
        match (writes, agent_origin) {
            (Some(Verdict::Allowed) | None, _) => {}
            (Some(Verdict::Unknown), TokenOrigin::Cluster) => {
                facts.gaps.push(SecurityGap::DeletedNodeToken);
            }
            (Some(Verdict::Denied | Verdict::Unknown), _) => {
                facts.gaps.push(SecurityGap::NoAgentToken);
            }
        }
        facts
    }

    fn origin(&self, token: &Text) -> TokenOrigin {
        if !token.is_empty() && *token == self.node_token.get() {
            TokenOrigin::Cluster
        } else {
            TokenOrigin::Operator
        }
    }
}
