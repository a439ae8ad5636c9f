//! Judges the lasting join token in a server's own settings.
//!
//! A running server doesn't need it, but its replacement will have the same one. So a token that would admit no server is a
//! fault on a healthy day. The server announces it in gossip, which every agent sees without a leader or a permission.

use std::time::Duration;

use model::trust::{ClusterSettings, JoinRole, Roots, TrustRow};

use crate::admission::Rows;
use crate::hash;
use crate::join_token::{self, Invitation};

/// The gossip tag in which a server announces a [`Fault`].
pub const TAG: &str = "_token";

/// How long before its end a token is reported.
const NOTICE: Duration = Duration::from_hours(14 * 24);

/// What a server has found in its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reading {
    /// There is no file, or it is empty.
    Missing,
    /// The file can't be read, or has no whole token, for this reason.
    Unreadable(String),
    /// A token.
    Token(Box<Invitation>),
}

/// Why a server's own token admits no server, or soon won't.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Fault {
    #[error("is missing")]
    Missing,
    #[error("is unreadable")]
    Unreadable,
    #[error("belongs to another cluster or datacenter")]
    Foreign,
    #[error("is for client agents")]
    ForClients,
    /// The row of an expired token is deleted after a day.
    #[error("is unknown to the cluster: it was revoked, or has expired")]
    Revoked,
    #[error("has expired")]
    Expired,
    #[error("is used up")]
    UsedUp,
    /// It works until this time, in milliseconds since 1970.
    #[error("expires soon")]
    Expires(u64),
}

impl Fault {
    /// Returns the value of the [`TAG`].
    pub fn to_tag(self) -> String {
        let word = match self {
            Self::Missing => "missing",
            Self::Unreadable => "unreadable",
            Self::Foreign => "foreign",
            Self::ForClients => "client",
            Self::Revoked => "revoked",
            Self::Expired => "expired",
            Self::UsedUp => "used",
            Self::Expires(at_ms) => return at_ms.to_string(),
        };
        word.to_owned()
    }

    /// Parses the value of the [`TAG`].
    pub fn from_tag(tag: &str) -> Option<Self> {
        match tag {
            "missing" => Some(Self::Missing),
            "unreadable" => Some(Self::Unreadable),
            "foreign" => Some(Self::Foreign),
            "client" => Some(Self::ForClients),
            "revoked" => Some(Self::Revoked),
            "expired" => Some(Self::Expired),
            "used" => Some(Self::UsedUp),
            time => time.parse().ok().map(Self::Expires),
        }
    }
}

/// What a token is compared with.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The settings of the server's datacenter.
    pub cluster: &'a ClusterSettings,
    /// Its roots.
    pub roots: &'a Roots,
    /// Whether the last token that the server has read was a lasting one. Any other may be removed after its use.
    pub was_lasting: bool,
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// Returns what is wrong with a server's own token. `rows` are those of a state that is current.
pub fn judge(reading: &Reading, rows: Rows<'_>, context: Context<'_>) -> Option<Fault> {
    let token = match reading {
        Reading::Missing => return context.was_lasting.then_some(Fault::Missing),
        Reading::Unreadable(_) => return Some(Fault::Unreadable),
        Reading::Token(token) => token,
    };
    let lasting = token.lasting.as_ref()?;
    // A cluster that was founded anew from the same secrets has the same first root, but no later one.
    let has_root = context.roots.all.iter().any(|root| hash(&root.certificate) == token.root_hash);
    if !has_root || lasting.datacenter != context.cluster.datacenter {
        return Some(Fault::Foreign);
    }
    if token.role == JoinRole::Client {
        return Some(Fault::ForClients);
    }
    let row = rows(&TrustRow::join_token_name(join_token::id(&token.secret)));
    let Some(TrustRow::JoinToken(record)) = row.as_deref() else { return Some(Fault::Revoked) };
    if record.is_expired(context.now_ms) {
        Some(Fault::Expired)
    } else if record.uses_left == Some(0) {
        Some(Fault::UsedUp)
    } else if Duration::from_millis(record.expires_ms - context.now_ms) <= NOTICE {
        Some(Fault::Expires(record.expires_ms))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Uuid;
    use model::trust::JoinToken;

    use super::*;
    use crate::join_token::Lasting;
    use crate::roots;

    const NOW: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    fn cluster(datacenter: &str) -> ClusterSettings {
        ClusterSettings { datacenter: datacenter.to_owned(), ..ClusterSettings::default() }
    }

    fn lasting(datacenter: &str, roots: &Roots, role: JoinRole) -> Reading {
        let cluster = cluster(datacenter);
        let mut token = Invitation::new(&cluster, roots, role, &[], 8300);
        token.lasting = Some(Lasting::of_cluster(&cluster, roots));
        Reading::Token(Box::new(token))
    }

    #[test]
    fn only_a_lasting_token_has_to_keep_working() {
        let [roots, other] = [(); 2].map(|()| roots::rotate(None, NOW).unwrap().roots);
        let own = lasting("dc1", &roots, JoinRole::Server);
        let short = Invitation::new(&cluster("dc1"), &roots, JoinRole::Server, &[], 8300);
        let valid = JoinToken::lasting(Uuid::nil(), JoinRole::Server);
        let until = |expires_ms| Some(JoinToken { expires_ms, ..valid.clone() });
        let used_up = JoinToken { uses_left: Some(0), ..valid.clone() };
        for (reading, record, was_lasting, expected) in [
            (own.clone(), Some(valid.clone()), true, None),
            (own.clone(), until(NOW + 15 * DAY), true, None),
            (own.clone(), until(NOW + DAY), true, Some(Fault::Expires(NOW + DAY))),
            (own.clone(), until(NOW), true, Some(Fault::Expired)),
            (own.clone(), Some(used_up), true, Some(Fault::UsedUp)),
            (own, None, true, Some(Fault::Revoked)),
            (lasting("dc1", &other, JoinRole::Server), None, true, Some(Fault::Foreign)),
            (lasting("dc2", &roots, JoinRole::Server), None, true, Some(Fault::Foreign)),
            (lasting("dc1", &roots, JoinRole::Client), None, true, Some(Fault::ForClients)),
            (Reading::Unreadable("denied".to_owned()), None, false, Some(Fault::Unreadable)),
            (Reading::Missing, None, true, Some(Fault::Missing)),
            (Reading::Missing, None, false, None),
            (Reading::Token(Box::new(short)), None, false, None),
        ] {
            let row = record.map(|record| Arc::new(TrustRow::JoinToken(record)));
            let context =
                Context { cluster: &cluster("dc1"), roots: &roots, was_lasting, now_ms: NOW };
            assert_eq!(judge(&reading, &|_| row.clone(), context), expected, "{reading:?}");
            if let Some(fault) = expected {
                assert_eq!(Fault::from_tag(&fault.to_tag()), Some(fault));
            }
        }
    }
}
