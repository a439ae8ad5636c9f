//! Samples of the messages of logins and of the certificate authority.

use std::sync::Arc;

use model::trust::{
    Application, Authority, ClusterSettings, Credential, Enrollment, Issued, JoinRole, JoinToken,
    Membership, NewJoinToken, Root, Roots, SignedApplication, TrustChange, TrustRequest,
    TrustResponse, TrustRow, TrustStatus,
};
use model::{
    AuthMethod, AuthMethodGet, AuthMethodList, BindingRuleGet, BindingRuleList, Command,
    ConfigValue, Operation, OperationResponse, ReadRequest, ReadResponse, Secret, TokenId, Uuid,
};

use testkit::each_variant;

use super::{Messages, encoded};

pub(super) fn method() -> AuthMethod {
    let values = [
        ConfigValue::Text("t".into()),
        ConfigValue::Number(-1),
        ConfigValue::Bool(true),
        ConfigValue::List(vec!["l".into()]),
        ConfigValue::Map([("k".into(), "v".into())].into()),
    ];
    let config = ["a", "b", "c", "d", "e"].map(Into::into).into_iter().zip(values).collect();
    AuthMethod { name: "m".into(), config, ..AuthMethod::default() }
}

fn authority() -> Authority {
    Authority { roots: Roots { all: vec![Root::default()], retired: 0 }, ..Authority::default() }
}

pub(super) fn rows() -> [TrustRow; 6] {
    [
        TrustRow::Authority(authority()),
        TrustRow::Cluster(ClusterSettings::default()),
        TrustRow::JoinToken(JoinToken::default()),
        TrustRow::Node(Enrollment::default()),
        TrustRow::Revoked(Enrollment::default()),
        TrustRow::BarredGossipKey(model::trust::BarredGossipKey::default()),
    ]
}

pub(super) fn command() -> Command {
    let mut change = TrustChange::default();
    change.delete(TrustRow::Node(Enrollment::default()));
    change.put(None, TrustRow::Revoked(Enrollment::default()));
    change.deleted_tokens.push(Enrollment::default().token);
    Command::Trust(Box::new(change))
}

pub(super) fn requests() -> [ReadRequest; 5] {
    [
        AuthMethodGet("m".into()).into(),
        AuthMethodList.into(),
        BindingRuleGet(Uuid::nil()).into(),
        BindingRuleList("m".into()).into(),
        model::TokenLinks(TokenId("t".into())).into(),
    ]
}

pub(super) fn responses() -> [ReadResponse; 5] {
    [
        ReadResponse::AuthMethodGet(Some(Arc::new(method()))),
        ReadResponse::AuthMethodList(vec![Arc::default()]),
        ReadResponse::BindingRuleGet(Some(Arc::default())),
        ReadResponse::BindingRuleList(Vec::new()),
        ReadResponse::TokenLinks(Some(model::LinkedObjects::default())),
    ]
}

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::Trust(Box::new(TrustRequest::Roots)),
        Operation::Login(Box::default()),
        Operation::Logout,
    ]
}

pub(super) fn operated() -> [OperationResponse; 2] {
    [
        OperationResponse::Trust(Box::new(TrustResponse::Roots(Roots::default()))),
        OperationResponse::Token(Arc::default()),
    ]
}

pub(super) fn parts() -> Messages {
    let requests = [
        TrustRequest::Roots,
        TrustRequest::Apply(SignedApplication::default()),
        TrustRequest::CreateJoinToken(NewJoinToken::default()),
        TrustRequest::RevokeJoinToken(Uuid::nil()),
        TrustRequest::RevokeNode("n".to_owned()),
        TrustRequest::RevokeNodeOnly("n".to_owned()),
        TrustRequest::RevokeNodeAndToken("n".to_owned()),
        TrustRequest::JoinAddresses,
        TrustRequest::SetJoinAddresses(vec!["a".to_owned()]),
        TrustRequest::Rotate,
        TrustRequest::Status,
        TrustRequest::Export,
        TrustRequest::SignRequest("r".into()),
        TrustRequest::GossipKeys(model::trust::GossipKeysReport::default()),
        TrustRequest::ReplaceAdminToken,
        TrustRequest::ReplaceReplicationToken("d".to_owned()),
        TrustRequest::UseReplicationToken(TokenId::default()),
    ];
    let responses = [
        TrustResponse::Roots(Roots::default()),
        TrustResponse::Issued(Box::new(Issued {
            replaced_servers: Vec::new(),
            generation: None,
            membership: Some(Membership::default()),
            ..Issued::default()
        })),
        TrustResponse::JoinToken(JoinToken::default(), Secret::default()),
        TrustResponse::Status(TrustStatus::default()),
        TrustResponse::Authority(authority()),
        TrustResponse::Signed(Box::default()),
        TrustResponse::GossipKeys(model::trust::GossipKeysReport {
            waits_for: vec![model::trust::KeyLaggards::default()],
            ..Default::default()
        }),
        TrustResponse::Token(TokenId::default()),
        TrustResponse::Done,
        TrustResponse::JoinAddresses(vec!["a".to_owned()]),
    ];
    let credentials = [
        Credential::JoinToken(Secret::default()),
        Credential::Renewal(TokenId::default()),
        Credential::AutoEncrypt(TokenId::default()),
    ];
    let application = Application {
        gossip_keys: String::new(),
        node: "n".to_owned(),
        is_server: true,
        public_key: "k".into(),
        names: Vec::new(),
        credential: credentials[0].clone(),
    };
    let roles = [JoinRole::Client, JoinRole::Server, JoinRole::Datacenter("d".to_owned())];
    [
        encoded(each_variant!(TrustRequest { Roots, Apply, CreateJoinToken, RevokeJoinToken, RevokeNode, RevokeNodeOnly, RevokeNodeAndToken, JoinAddresses, SetJoinAddresses, Rotate, Status, Export, SignRequest, GossipKeys, ReplaceAdminToken, ReplaceReplicationToken, UseReplicationToken } of requests)),
        encoded(each_variant!(TrustResponse { Roots, Issued, JoinToken, Status, Authority, Signed, GossipKeys, Token, Done, JoinAddresses } of responses)),
        encoded(each_variant!(TrustRow { Authority, Cluster, JoinToken, Node, Revoked, BarredGossipKey } of rows())),
        encoded(each_variant!(Credential { JoinToken, Renewal, AutoEncrypt } of credentials)),
        encoded(each_variant!(JoinRole { Client, Server, Datacenter } of roles)),
        encoded(vec![("Application".to_owned(), application)]),
        encoded(vec![("NewJoinToken.is_lasting".to_owned(), NewJoinToken { is_lasting: true, ..NewJoinToken::default() })]),
        encoded(vec![("JoinToken.is_lasting".to_owned(), JoinToken { is_lasting: true, is_founding: true, ..JoinToken::default() })]),
        encoded(vec![("ClusterSettings.admin_token_hash".to_owned(), ClusterSettings { admin_token_hash: "h".into(), ..ClusterSettings::default() })]),
        encoded(vec![("NewEvent.id".to_owned(), model::NewEvent { id: Some(Uuid::max()), ..Default::default() })]),
    ]
    .concat()
}
