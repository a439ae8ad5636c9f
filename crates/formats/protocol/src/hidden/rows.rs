//! The forms in which release 0.5.0 has a login's subject, a barred gossip key, and the kind of a refusal.

use std::sync::Arc;

use model::trust::{BarredGossipKey, ClusterSettings, Enrollment, TrustRow, Unenrolled};
use model::{AclToken, Text, TokenDetails};

/// Removes the subject of a login, which the token's description has too, and the spelling of the accessor.
pub fn hide_token(token: &mut Arc<AclToken>) {
    if token.details.as_ref().is_some_and(|it| !it.subject.is_empty() || it.capitals != 0) {
        hide_details(Arc::make_mut(token).details.get_or_insert_default());
    }
}

pub(super) fn hide_details(details: &mut TokenDetails) {
    (details.subject, details.capitals) = (Text::default(), 0);
}

/// Turns a barred gossip key into a revoked node with a reserved name. The name of the row stays.
pub fn hide_trust_row(row: &mut Arc<TrustRow>) {
    if let TrustRow::BarredGossipKey(BarredGossipKey { hash, barred_ms }) = &**row {
        *row = Arc::new(TrustRow::Revoked(Enrollment {
            node: BarredGossipKey::HOLDER.to_owned(),
            key_hash: hash.clone(),
            enrolled_ms: *barred_ms,
            ..Enrollment::default()
        }));
    }
}

/// Removes the fields that release 0.5.0 lacks.
pub fn hide_trust_fields(row: &mut Arc<TrustRow>) {
    match &**row {
        TrustRow::Revoked(it) if it.is_replaced => {
            *row = Arc::new(TrustRow::Revoked(Enrollment { is_replaced: false, ..it.clone() }));
        }
        TrustRow::Cluster(it)
            if it.backup.is_some() || !it.datacenters.is_empty() || !it.addresses.is_empty() =>
        {
            let (backup, datacenters, addresses) = Default::default();
            *row = Arc::new(TrustRow::Cluster(ClusterSettings {
                backup,
                datacenters,
                addresses,
                ..it.clone()
            }));
        }
        _ => {}
    }
}

/// Undoes [`hide_trust_row`]; `None` for any other row.
pub fn reveal_trust_row(row: &TrustRow) -> Option<TrustRow> {
    let TrustRow::Revoked(it) = row else { return None };
    let key = || BarredGossipKey { hash: it.key_hash.clone(), barred_ms: it.enrolled_ms };
    (it.node == BarredGossipKey::HOLDER).then(|| TrustRow::BarredGossipKey(key()))
}

/// Finds the kind in the text of a refusal by a server before 0.6.0.
pub fn reveal_unenrolled(text: &str) -> Option<Unenrolled> {
    [Unenrolled::Revoked, Unenrolled::Unknown].into_iter().find(|it| it.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_barred_gossip_key_keeps_its_name_and_content() {
        let key = TrustRow::BarredGossipKey(BarredGossipKey { hash: "h".into(), barred_ms: 5 });
        let mut row = Arc::new(key.clone());
        hide_trust_row(&mut row);
        assert!(matches!(&*row, TrustRow::Revoked(it) if it.node == "gossip:key"), "{row:?}");
        assert_eq!((row.name(), reveal_trust_row(&row)), (key.name(), Some(key)));
        assert_eq!(reveal_trust_row(&TrustRow::Revoked(Enrollment::default())), None);
    }

    #[test]
    fn the_texts_of_release_0_5_have_their_kinds() {
        for (text, kind) in [
            ("this node was revoked, or another has taken its name", Some(Unenrolled::Revoked)),
            ("the cluster doesn't know this node", Some(Unenrolled::Unknown)),
            ("another cause", None),
        ] {
            assert_eq!(reveal_unenrolled(text), kind);
        }
    }
}
