//! Tokens, policies and roles for the transcripts: `given current-acl NAME`.

use std::sync::Arc;
use std::time::Duration;

use model::trust::{Enrollment, JoinRole, JoinToken, Root, Roots, TrustResponse, TrustStatus};
use model::{
    AclLink, AclOp, AclPolicy, AclRole, AclWritten, AuthMethod, BindingRule, CommandResponse,
    ConfigValue, NodeIdentity, OperationResponse, OwnToken, Privileges, ReadResponse,
    ResolvedToken, Secret, ServiceIdentity, TemplatedPolicy, Token, TokenDetails, TokenId, Uuid,
};
use rpc::Meta;
use testkit::FakeResponse;

pub(crate) fn response(name: &str, meta: &Meta) -> FakeResponse {
    if let Some(rules) = name.strip_prefix("grant ") {
        let grant = crate::fixtures::grant(rules);
        let resolved = ResolvedToken {
            grant,
            ttl: Duration::ZERO,
            expires_in: None,
            accessor: None,
            server: model::ResolvingServer::default(),
        };
        return FakeResponse::Operate(OperationResponse::Policy(Box::new(resolved)));
    }
    let written = |object| FakeResponse::Write(CommandResponse::Acl(object));
    let trust = |it| FakeResponse::Operate(OperationResponse::Trust(Box::new(it)));
    let response = match name {
        "written-token" => return written(AclWritten::Token(token())),
        "written-policy" => return written(AclWritten::Policy(policy())),
        "written-role" => return written(AclWritten::Role(role())),
        "written-method" => return written(AclWritten::AuthMethod(method())),
        "written-rule" => return written(AclWritten::BindingRule(rule())),
        "login" => return FakeResponse::Operate(OperationResponse::Token(login_token())),
        "trust-status" => return trust(TrustResponse::Status(trust_status())),
        "admin-token" => return trust(TrustResponse::Token(model::TokenId("new".into()))),
        "trust-done" => return trust(TrustResponse::Done),
        "join-token" => {
            return trust(TrustResponse::JoinToken(join_token(), Secret("text".into())));
        }
        "lasting-join-token" => {
            let token =
                JoinToken { is_founding: true, ..JoinToken::lasting(id(8), JoinRole::Server) };
            return trust(TrustResponse::JoinToken(token, Secret("text".into())));
        }
        "join-addresses" => return trust(TrustResponse::JoinAddresses(vec!["consul".to_owned()])),
        "method" => ReadResponse::AuthMethodGet(Some(method())),
        "no-method" => ReadResponse::AuthMethodGet(None),
        "methods" => ReadResponse::AuthMethodList(vec![method()]),
        "rule" => ReadResponse::BindingRuleGet(Some(rule())),
        "rules" => ReadResponse::BindingRuleList(vec![rule()]),
        "deleted" => return FakeResponse::Write(CommandResponse::Nothing),
        "token" => ReadResponse::TokenGet(Some(token())),
        "legacy-token" => ReadResponse::TokenGet(Some(legacy_token())),
        "lasting-token" => {
            let mut token = Arc::unwrap_or_clone(token());
            token.details.expires_ms = None;
            ReadResponse::TokenGet(Some(Arc::new(token)))
        }
        "no-token" => ReadResponse::TokenGet(None),
        "self" => ReadResponse::TokenSelf(Some(OwnToken(legacy_token()))),
        "no-self" => ReadResponse::TokenSelf(None),
        "tokens" => ReadResponse::TokenList(vec![token(), legacy_token(), login_token()]),
        "policy" => ReadResponse::PolicyGet(Some(policy())),
        "unenforced-policy" => ReadResponse::PolicyGet(Some(Arc::new(AclPolicy {
            enforce: Some(false),
            ..Arc::unwrap_or_clone(policy())
        }))),
        "no-policy" => ReadResponse::PolicyGet(None),
        "policies" => ReadResponse::PolicyList(vec![AclPolicy::built_in()[0].clone(), policy()]),
        "role" => ReadResponse::RoleGet(Some(role())),
        "no-role" => ReadResponse::RoleGet(None),
        "roles" => ReadResponse::RoleList(vec![role()]),
        other => panic!("unknown ACL response {other:?}"),
    };
    FakeResponse::Read(response, *meta)
}

/// Formats a change without its unset fields, and with the secret that `Debug` omits.
pub(crate) fn describe(op: &AclOp) -> String {
    let nil = Uuid::nil().to_string();
    let unset = ["\"\"", "[]", "None", "0", "false", &nil].map(|value| format!(": {value},"));
    let text = format!("{op:#?}");
    let set = text.lines().filter(|line| !unset.iter().any(|end| line.ends_with(end)));
    let text = set.map(str::trim).collect::<Vec<_>>().join(" ");
    let text = text.replace(" expiry_detail: TimeDetail { },", "");
    let text = text.replace(", }", " }").replace(", ]", " ]").replace(", )", " )");
    match op {
        AclOp::Bootstrap { token, .. }
        | AclOp::TokenCreate { token, .. }
        | AclOp::TokenUpdate(token) => {
            format!("{text} secret={:?}", token.secret.0)
        }
        _ => text,
    }
}

/// Returns the id that repeats one hexadecimal digit.
fn id(digit: u8) -> Uuid {
    Uuid::from_bytes([digit * 0x11; 16])
}

pub(crate) fn policy() -> Arc<AclPolicy> {
    Arc::new(AclPolicy {
        id: id(1),
        name: "ops".into(),
        description: "Operators".into(),
        rules: "operator = \"read\"".into(),
        datacenters: vec!["dc1".into()],
        create_index: 3,
        modify_index: 4,
        enforce: None,
    })
}

pub(crate) fn role() -> Arc<AclRole> {
    let privileges = Privileges {
        policies: vec![AclLink { id: id(1), name: "ops".into() }],
        service_identities: vec![ServiceIdentity { name: "web".into(), datacenters: Vec::new() }],
        node_identities: vec![NodeIdentity { name: "n1".into(), datacenter: "dc1".into() }],
        ..Privileges::default()
    };
    Arc::new(AclRole { id: id(2), name: "shop".into(), privileges, ..AclRole::default() })
}

pub(crate) fn token() -> Arc<Token> {
    let roles = vec![AclLink { id: id(2), name: "shop".into() }];
    let details = TokenDetails {
        privileges: Privileges { roles, ..role().privileges.clone() },
        created_ms: Some(1_700_000_000_000),
        expires_ms: Some(1_700_003_600_250),
        ..TokenDetails::with_accessor(id(3))
    };
    Arc::new(Token { secret: TokenId(id(4).to_string().into()), details, ..Token::default() })
}

fn legacy_token() -> Arc<Token> {
    Arc::new(Token {
        secret: TokenId("old".into()),
        description: "Legacy".into(),
        details: TokenDetails::with_accessor(id(5)),
        legacy_type: "client".into(),
        legacy_rules: "keyring = \"read\"".into(),
        create_index: 5,
        modify_index: 6,
    })
}

fn login_token() -> Arc<Token> {
    let mut details = TokenDetails::with_accessor(id(6));
    details.auth_method = "nomad".into();
    details.privileges.templates = vec![TemplatedPolicy {
        template: "builtin/service".into(),
        name: "db".into(),
        ..TemplatedPolicy::default()
    }];
    Arc::new(Token { details, ..Token::default() })
}

fn method() -> Arc<AuthMethod> {
    Arc::new(AuthMethod {
        name: "nomad".into(),
        kind: "jwt".into(),
        display_name: "Nomad".into(),
        description: "Workloads".into(),
        max_token_ttl: Duration::from_secs(300),
        token_locality: "local".into(),
        config: [("JWKSURL".into(), ConfigValue::Text("https://nomad/keys".into()))].into(),
        ..AuthMethod::default()
    })
}

fn rule() -> Arc<BindingRule> {
    Arc::new(BindingRule {
        id: id(7),
        auth_method: "nomad".into(),
        selector: "value.service is not empty".into(),
        bind_type: "templated-policy".into(),
        bind_name: "builtin/service".into(),
        bind_variable: "${value.service}".into(),
        ..BindingRule::default()
    })
}

fn join_token() -> JoinToken {
    JoinToken {
        id: id(8),
        expires_ms: 1_700_000_000_000,
        uses_left: Some(2),
        ..JoinToken::default()
    }
}

fn trust_status() -> TrustStatus {
    let root = Root { certificate: "root".into(), ..Root::default() };
    TrustStatus {
        roots: Roots { all: vec![root], retired: 0 },
        waits_for: vec!["n1".to_owned()],
        join_tokens: vec![join_token()],
        gossip_key: Some(model::trust::KeyReplacement {
            is_running: true,
            waits_for: vec![model::trust::KeyLaggards {
                datacenter: "dc1".to_owned(),
                is_unconfirmed: false,
                members: vec!["n1".to_owned()],
                member_count: 1,
                backups: vec!["/backup".to_owned()],
            }],
        }),
        nodes: vec![Enrollment {
            node: "n1".to_owned(),
            join_token: id(8),
            ..Enrollment::default()
        }],
    }
}
