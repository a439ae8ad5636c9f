//! Sample messages of the current ACL API, for the recordings.

use std::sync::Arc;
use std::time::Duration;

use model::*;
use testkit::each_variant;

use super::{Messages, encoded};

const ID: Uuid = Uuid::from_u128(300);

fn privileges() -> Privileges {
    let datacenters = || vec!["dc1".into()];
    Privileges {
        policies: vec![AclLink::by_id(ID)],
        roles: vec![AclLink::by_name("r")],
        service_identities: vec![ServiceIdentity {
            name: "web".into(),
            datacenters: datacenters(),
        }],
        node_identities: vec![NodeIdentity { name: "n1".into(), datacenter: "dc2".into() }],
        templates: vec![TemplatedPolicy {
            id: "i".into(),
            template: "t".into(),
            name: "n".into(),
            datacenters: datacenters(),
        }],
    }
}

fn token() -> Token {
    let details = TokenDetails {
        accessor: ID,
        privileges: privileges(),
        is_local: true,
        created_ms: Some(1),
        expires_ms: Some(2),
        auth_method: "jwt".into(),
        ..TokenDetails::default()
    };
    Token {
        secret: TokenId("s".into()),
        description: "d".into(),
        details,
        legacy_type: "client".into(),
        legacy_rules: "#".into(),
        create_index: 3,
        modify_index: 4,
    }
}

fn policy() -> AclPolicy {
    AclPolicy {
        id: ID,
        name: "p".into(),
        description: "d".into(),
        rules: "#".into(),
        datacenters: vec!["dc1".into()],
        create_index: 5,
        modify_index: 6,
        enforce: None,
    }
}

pub(super) fn partly_enforced() -> PartlyEnforced {
    let rule = (Rule::prefix(Resource::Key, "a", Access::Read), "p".into());
    PartlyEnforced::new(&[], &[rule], Access::Write)
}

fn role() -> AclRole {
    let (name, description) = ("r".into(), "d".into());
    AclRole {
        id: ID,
        name,
        description,
        privileges: privileges(),
        create_index: 7,
        modify_index: 8,
    }
}

/// Appends the reads to `others`.
pub(super) fn requests(mut others: Vec<ReadRequest>) -> Vec<ReadRequest> {
    others.append(&mut vec![
        TokenGet(ID).into(),
        TokenSelf(token().secret).into(),
        TokenList.into(),
        PolicyGet(AclLink::by_id(ID)).into(),
        PolicyList.into(),
        RoleGet(AclLink::by_name("r")).into(),
        RoleList.into(),
        AclObjects.into(),
    ]);
    others
}

/// Appends their responses to `others`.
pub(super) fn responses(mut others: Vec<ReadResponse>) -> Vec<ReadResponse> {
    let row = AclToken { details: Some(Box::new(token().details)), ..AclToken::default() };
    others.extend([
        ReadResponse::TokenGet(Some(Arc::new(token()))),
        ReadResponse::TokenSelf(Some(OwnToken(Arc::default()))),
        ReadResponse::TokenList(vec![Arc::default()]),
        ReadResponse::PolicyGet(Some(Arc::new(policy()))),
        ReadResponse::PolicyList(vec![Arc::default()]),
        ReadResponse::RoleGet(Some(Arc::new(role()))),
        ReadResponse::RoleList(vec![Arc::default()]),
        ReadResponse::AclObjects(vec![
            AclObject::Token(Arc::new(row)),
            AclObject::Policy(Arc::default()),
            AclObject::Role(Arc::default()),
        ]),
    ]);
    others
}

/// The values that are fields of other messages.
pub(super) fn parts() -> Messages {
    let ops = [
        AclOp::Bootstrap { token: Token::default(), checked_at: 9 },
        AclOp::TokenCreate { token: token(), ttl: Some(Duration::from_secs(10)) },
        AclOp::TokenUpdate(Token::default()),
        AclOp::TokenClone { source: ID, token: Token::default() },
        AclOp::TokenDelete(ID),
        AclOp::TokensExpire { is_local: true, now_ms: 11 },
        AclOp::PolicyCreate(policy()),
        AclOp::PolicyUpdate(policy()),
        AclOp::PolicyDelete(ID),
        AclOp::RoleCreate(role()),
        AclOp::RoleUpdate(AclRole::default()),
        AclOp::RoleDelete(ID),
        AclOp::AuthMethodSet { method: super::identity::method(), is_update: true },
        AclOp::AuthMethodDelete("m".into()),
        AclOp::BindingRuleCreate(Default::default()),
        AclOp::BindingRuleUpdate(Default::default()),
        AclOp::BindingRuleDelete(ID),
        AclOp::Login { token: token(), method_index: 1 },
    ];
    let written = [
        AclWritten::Token(Arc::default()),
        AclWritten::Policy(Arc::default()),
        AclWritten::Role(Arc::default()),
        AclWritten::AuthMethod(Arc::default()),
        AclWritten::BindingRule(Arc::default()),
    ];
    let keys = [
        AclKey::Token(token().secret),
        AclKey::Policy(ID),
        AclKey::Role(ID),
        AclKey::AuthMethod("m".into()),
        AclKey::BindingRule(ID),
    ];
    let exact = Policy::merge([Rule::exact(Resource::Key, "a", Access::List)], Access::Deny);
    let (ttl, expires_in) = (Duration::from_secs(12), Some(Duration::from_secs(13)));
    let resolved = ResolvedToken {
        grant: Grant::Rules(exact),
        ttl,
        expires_in,
        accessor: None,
        server: model::ResolvingServer::default(),
    };
    [
        encoded(each_variant!(AclOp {
            Bootstrap, TokenCreate, TokenUpdate, TokenClone, TokenDelete, TokensExpire,
            PolicyCreate, PolicyUpdate, PolicyDelete, RoleCreate, RoleUpdate, RoleDelete,
            AuthMethodSet, AuthMethodDelete, BindingRuleCreate, BindingRuleUpdate, BindingRuleDelete, Login,
        } of ops)),
        encoded(each_variant!(AclWritten { Token, Policy, Role, AuthMethod, BindingRule } of written)),
        encoded(each_variant!(AclKey { Token, Policy, Role, AuthMethod, BindingRule } of keys)),
        encoded(vec![("ResolvedRules".to_owned(), resolved)]),
        encoded(vec![(
            "UnenforcedPolicy".to_owned(),
            AclPolicy { enforce: Some(false), ..policy() },
        )]),
    ]
    .concat()
}
