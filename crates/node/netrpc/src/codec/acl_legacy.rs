//! Tokens with rules of their own: the methods of `ACL` before Consul 1.4.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use hashicorp::records;
use model::{AclToken, Text};
use rpc::Meta;

use super::{QueryOptions, WriteRequest};

records! {
    /// The request of `ACL.Apply`, whose response is the id.
    AclRequest {
        verb: Text = "Op",
        token: AclToken = "ACL",
        ..options: WriteRequest,
    }

    /// The request of `ACL.Get` and `ACL.GetPolicy`.
    AclIdRequest {
        id: Text = "ACL",
        etag: Text = "ETag",
        ..options: QueryOptions,
    }

    /// The response of `ACL.Get` and `ACL.List`.
    Acls {
        tokens: Vec<Arc<AclToken>> = "ACLs",
        ..meta: Meta,
    }

    /// The response of `ACL.GetPolicy`. The parent is `allow`, `deny` or `manage`.
    ResolvedPolicy {
        etag: Text = "ETag",
        parent: Text = "Parent",
        policy: Option<Rules> = "Policy",
        ttl: Duration = "TTL",
        ..meta: Meta,
    }

    /// Parsed rules, all of which are about prefixes.
    Rules {
        id: Text = "ID",
        agents: Vec<NodeRule> = "Agents",
        keys: Vec<PrefixRule> = "Keys",
        nodes: Vec<NameRule> = "Nodes",
        services: Vec<NameRule> = "Services",
        sessions: Vec<NodeRule> = "Sessions",
        events: Vec<EventRule> = "Events",
        queries: Vec<PrefixRule> = "PreparedQueries",
        keyring: Text = "Keyring",
        operator: Text = "Operator",
    }

    /// A rule for agents or sessions.
    NodeRule {
        prefix: Text = "Node",
        access: Text = "Policy",
    }

    /// A rule for keys or queries.
    PrefixRule {
        prefix: Text = "Prefix",
        access: Text = "Policy",
    }

    /// A rule for nodes or services.
    NameRule {
        prefix: Text = "Name",
        access: Text = "Policy",
    }

    /// A rule for events.
    EventRule {
        prefix: Text = "Event",
        access: Text = "Policy",
    }
}

impl ResolvedPolicy {
    /// Creates a response whose `ETag` and `ID`, by which agents cache compiled rules, follow from the content.
    pub fn new(parent: &str, mut rules: Rules, ttl: Duration) -> Self {
        let digits = HEXLOWER.encode(&super::acl::hash(&rules));
        let etag = format!("{parent}:{digits}").into();
        rules.id = digits.into();
        Self { etag, parent: parent.into(), policy: Some(rules), ttl, meta: Meta::default() }
    }
}
