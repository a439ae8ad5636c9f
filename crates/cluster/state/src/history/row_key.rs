//! The identity of a recorded row, and its lookup in the state.

use std::sync::Arc;

use model::history::{HistoryState, Image, Kind};
use model::{AclToken, Lane, Text, Token, Uuid, parse_uuid};

use crate::state::State;
use crate::tables::acl_accessor::accessor;
use crate::tables::acl_token::describe;
use crate::view::View;

/// The key of a row in its table. Names of the catalog are in lower case.
///
/// A change's name can't serve: a token is stored by its secret, and `NODE/ID` may split at any slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowKey {
    Kv(Text),
    Node(Text),
    Service(Text, Text),
    Check(Text, Text),
    Session(Uuid),
    Policy(Uuid),
    Role(Uuid),
    Token(model::TokenId),
    Query(Uuid),
    Autopilot,
    Limits,
    Timeline,
    Purge,
    AuthMethod(Text),
    BindingRule(Uuid),
    Trust(Text),
    Backup,
    Export,
}

impl RowKey {
    /// Returns the key of an image's row.
    pub(crate) fn of(image: &Image) -> Self {
        match image {
            Image::Kv(row) => Self::Kv(row.key().into()),
            Image::Node(row) => Self::Node(row.name.to_lowercase()),
            Image::Service(node, row) => Self::Service(node.to_lowercase(), row.id.to_lowercase()),
            Image::Check(row) => Self::Check(row.node.to_lowercase(), row.check_id.to_lowercase()),
            Image::Session(row) => Self::Session(row.id),
            Image::Policy(row) => Self::Policy(row.id),
            Image::Role(row) => Self::Role(row.id),
            Image::Token(row) => Self::Token(model::TokenId(row.id.clone())),
            Image::Query(row) => Self::Query(row.id),
            Image::Autopilot(_) => Self::Autopilot,
            Image::Limits(_) => Self::Limits,
            Image::Timeline(_) => Self::Timeline,
            Image::Purge(_) => Self::Purge,
            Image::AuthMethod(row) => Self::AuthMethod(row.name.to_lowercase()),
            Image::BindingRule(row) => Self::BindingRule(row.id),
            Image::Trust(row) => Self::Trust(row.name()),
            Image::Backup(_) => Self::Backup,
            Image::Export(_) => Self::Export,
        }
    }

    /// Returns the keys that a name may stand for, except that of a token.
    pub(super) fn candidates(kind: Kind, name: &[u8]) -> Vec<Self> {
        let name = &*kind.normalize(name);
        let by_id = |key: fn(Uuid) -> Self| parse_uuid(name).map(key).into_iter().collect();
        let on_node = |key: fn(Text, Text) -> Self| {
            let slashes = memchr::memchr_iter(b'/', name);
            slashes.map(|at| key(name[..at].into(), name[at + 1..].into())).collect()
        };
        match (kind, name) {
            (Kind::Kv, _) => vec![Self::Kv(name.into())],
            (Kind::Node, _) => vec![Self::Node(name.into())],
            (Kind::Service, _) => on_node(Self::Service),
            (Kind::Check, _) => on_node(Self::Check),
            (Kind::Session, _) => by_id(Self::Session),
            (Kind::Policy, _) => by_id(Self::Policy),
            (Kind::Role, _) => by_id(Self::Role),
            (Kind::AuthMethod, _) => vec![Self::AuthMethod(name.into())],
            (Kind::BindingRule, _) => by_id(Self::BindingRule),
            (Kind::Trust, _) => vec![Self::Trust(name.into())],
            (Kind::Query, _) => by_id(Self::Query),
            (Kind::Operator, b"autopilot") => vec![Self::Autopilot],
            (Kind::Operator, b"limits") => vec![Self::Limits],
            (Kind::Operator, b"backup") => vec![Self::Backup],
            (Kind::Token | Kind::Operator | Kind::History, _) => Vec::new(),
        }
    }

    /// Returns the name of the row in a change; `image` is one of its versions.
    pub(crate) fn into_name(self, image: &Image) -> Text {
        match (self, image) {
            (Self::Kv(name) | Self::Node(name) | Self::AuthMethod(name) | Self::Trust(name), _) => {
                name
            }
            (Self::Service(node, id) | Self::Check(node, id), _) => {
                [&*node, b"/", &*id].concat().into()
            }
            (
                Self::Session(id)
                | Self::Policy(id)
                | Self::Role(id)
                | Self::Query(id)
                | Self::BindingRule(id),
                _,
            ) => id.to_string().into(),
            (Self::Token(_), Image::Token(token)) => accessor(token).to_string().into(),
            (Self::Token(_), _) => Text::default(),
            (Self::Autopilot, _) => "autopilot".into(),
            (Self::Limits, _) => "limits".into(),
            (Self::Timeline, _) => "timeline".into(),
            (Self::Purge, _) => "purge".into(),
            (Self::Backup, _) => "backup".into(),
            (Self::Export, _) => "export".into(),
        }
    }
}

impl State {
    /// Returns the stored row. A built-in policy is stored only after it was changed.
    pub(crate) fn row(&self, key: &RowKey) -> Option<Image> {
        let Self { catalog, acl_definitions: definitions, .. } = self;
        match key {
            RowKey::Kv(key) => self.kv.get(key).cloned().map(Image::Kv),
            RowKey::Node(name) => catalog.node(name).cloned().map(Image::Node),
            RowKey::Service(node, id) => {
                let row = Arc::clone(catalog.service(node, id)?);
                Some(Image::Service(catalog.node(node).map_or(node, |it| &it.name).clone(), row))
            }
            RowKey::Check(node, id) => catalog.check(node, id).cloned().map(Image::Check),
            RowKey::Session(id) => self.sessions.get(*id).cloned().map(Image::Session),
            RowKey::Policy(id) => definitions.policies.get_stored(*id).cloned().map(Image::Policy),
            RowKey::Role(id) => definitions.roles.get_stored(*id).cloned().map(Image::Role),
            RowKey::Token(id) => self.acls.get(&id.0).cloned().map(Image::Token),
            RowKey::Query(id) => self.queries.get(*id).cloned().map(Image::Query),
            RowKey::AuthMethod(name) => {
                definitions.auth_method(name).cloned().map(Image::AuthMethod)
            }
            RowKey::BindingRule(id) => {
                definitions.binding_rule(*id).cloned().map(Image::BindingRule)
            }
            RowKey::Trust(name) => self
                .trust
                .get(name)
                .cloned()
                .map(crate::tables::trust::recorded_form)
                .map(Image::Trust),
            // History doesn't show whether the cleanup is a default, and release 0.7.0 couldn't read that in a store.
            RowKey::Autopilot => self.autopilot.as_deref().map(|rules| {
                let shown = model::AutopilotConfig { is_cleanup_default: false, ..*rules };
                Image::Autopilot(shown.into())
            }),
            RowKey::Limits => {
                Some(Image::Limits(Lane::ALL.into_iter().zip(self.lane_limits).collect()))
            }
            RowKey::Backup => self.backup.clone().map(Image::Backup),
            RowKey::Timeline | RowKey::Purge | RowKey::Export => None,
        }
    }

    /// Returns the stored row that a change names.
    pub(crate) fn named_row(&self, kind: Kind, name: &[u8]) -> Option<Image> {
        if kind == Kind::Token {
            return self.acls.by_accessor(parse_uuid(name)?).cloned().map(Image::Token);
        }
        RowKey::candidates(kind, name).iter().find_map(|key| self.row(key))
    }
}

impl View {
    /// Returns the state of history; `None` while it is disabled.
    pub fn history(&self) -> Option<&HistoryState> {
        self.state().history.as_ref()
    }

    /// Returns the current version of the object that a change names.
    pub fn row(&self, kind: Kind, name: &[u8]) -> Option<Image> {
        self.state().named_row(kind, name)
    }

    /// Returns a version of a token as the current API shows it, with its secret. Links have their current names.
    pub fn show_token(&self, token: &Arc<AclToken>) -> Arc<Token> {
        describe(self.state(), token)
    }

    /// Returns the stored or derived accessor of a token.
    pub fn accessor_of(token: &AclToken) -> Uuid {
        accessor(token)
    }
}
