//! The responses to requests that history can't serve: 409, 410, and 404 for an index without a record.

use http_server::{Response, StatusCode};
use model::Text;
use model::history::{Kind, Missing, Refusal};

use crate::call::json;
use crate::json::{Encode, Object, object};

/// Returns the response to a refusal.
pub(super) fn response(refusal: &Refusal, pretty: bool) -> Response {
    let mut response = json(refusal, pretty);
    response.status = match refusal {
        Refusal::Missing(_) => StatusCode::GONE,
        Refusal::NoRecord(_) => StatusCode::NOT_FOUND,
        Refusal::Disabled
        | Refusal::AmbiguousTime(..)
        | Refusal::Changed(..)
        | Refusal::RevivesTokens(_) => StatusCode::CONFLICT,
    };
    response
}

impl Encode for Refusal {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| match self {
            Self::Missing(Missing { reason, range, cursor }) => {
                o.field("Reason", reason.name())
                    .field("From", &range.from)
                    .field("To", &range.to)
                    .field("Cursor", &cursor.to_string());
            }
            Self::NoRecord(index) => {
                let message = format!("History has no record with index {index}.");
                o.field("Reason", "no-record").field("Message", &message).field("Index", index);
            }
            Self::Disabled => {
                let message = "History is disabled; 'consul history enable' starts it.";
                conflict(o, "disabled", message, &[], 0, &[]);
            }
            Self::AmbiguousTime(one, other) => {
                let message = format!(
                    "A clock went backwards across this time; use index {one} or {other} instead."
                );
                conflict(o, "ambiguous", &message, &[], 0, &[*one, *other]);
            }
            Self::Changed(objects, count) => {
                let objects: Vec<_> =
                    objects.iter().map(|(kind, name)| Named(*kind, name)).collect();
                let subject = if *count == 1 { "object has" } else { "objects have" };
                let message = format!("{count} {subject} changed since, so nothing was written.");
                conflict(o, "changed", &message, &objects, *count, &[]);
            }
            Self::RevivesTokens(accessors) => {
                let tokens: Vec<_> = accessors.iter().map(|it| Named(Kind::Token, it)).collect();
                let message =
                    "The secret of a deleted token would be valid again, so nothing was written.";
                conflict(o, "revives-token", message, &tokens, tokens.len() as u64, &[]);
            }
        });
    }
}

/// Writes the fields that every 409 has.
fn conflict(
    o: &mut Object<'_>,
    reason: &str,
    message: &str,
    objects: &[Named<'_>],
    count: u64,
    candidates: &[u64],
) {
    o.field("Reason", reason)
        .field("Message", message)
        .field("Objects", objects)
        .field("Count", &count)
        .field("Candidates", candidates);
}

struct Named<'a>(Kind, &'a Text);

impl Encode for Named<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Kind", self.0.name()).field("Name", self.1);
        });
    }
}
