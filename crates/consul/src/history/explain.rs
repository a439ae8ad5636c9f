//! Why a request to history has failed, and what to do next.

use std::fmt::Write as _;

use anyhow::{Result, anyhow};
use client::history::{Gap, Missing, MissingReason, Outcome, Refusal, UndoScope};
use telemetry::escape;
use wording::cause;

use crate::http;
use crate::outcome::hints;

/// The permission that the past of keys needs.
pub(crate) const NEEDS_KEYS: &str =
    "earlier versions need a token with write access to the key, or to the whole prefix";

/// The permission that purges and settings need.
pub(crate) const NEEDS_MANAGEMENT: &str = "this command needs a management token";

/// The number of objects that a conflict lists.
const OBJECTS_MAX: usize = 20;

/// Returns the result of a call, or explains its failure. `needs` names the permission that the call requires.
pub(crate) fn outcome<T>(result: Result<Outcome<T>, client::Error>, needs: &str) -> Result<T> {
    result.map_err(|error| failure(error, needs))?.map_err(|refused| refusal(&refused))
}

/// Like [`outcome`], for an undo. Unlike a revert of keys, it can leave out an object whose earlier version is purged.
pub(crate) fn undo_outcome<T>(
    result: Result<Outcome<T>, client::Error>,
    needs: &str,
    scope: &UndoScope,
) -> Result<T> {
    match (&result, scope) {
        (Ok(Err(Refusal::Missing(part))), UndoScope::Record(_) | UndoScope::Author { .. })
            if part.reason == MissingReason::Purged =>
        {
            Err(anyhow!(
                "Error! {}\nOnly a backup may still have that version. To undo the rest, write the purged object yourself \
                 and add -skip-changed; 'consul history list' names it.",
                missing(part)
            ))
        }
        _ => outcome(result, needs),
    }
}

/// Explains an error. `needs` names the permission that the call requires.
pub(crate) fn failure(error: client::Error, needs: &str) -> anyhow::Error {
    let client::Error::Unexpected { code: 400 | 403 | 409, body } = &error else {
        return anyhow!(error).context(http::QUERY_ERROR);
    };
    let text = hints::refusal(body.trim_end().trim_start_matches("rpc error: "));
    let message = if cause::is_permission_denied(&error) {
        format!("Error! {text}\nNote: {needs}; pass one with -token or CONSUL_HTTP_TOKEN.")
    } else {
        format!("Error! {text}")
    };
    cause::reword(message, error)
}

/// Explains a refusal.
pub(crate) fn refusal(refusal: &Refusal) -> anyhow::Error {
    anyhow!("Error! {}", refusal_text(refusal))
}

/// Returns the cause of a refusal, and in further lines what to do.
pub(crate) fn refusal_text(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Disabled => {
            "History is disabled.\n'consul history enable' records all changes from then on.".into()
        }
        Refusal::Missing(part) => format!("{}\n{}", missing(part), remedy(part.reason)),
        Refusal::AmbiguousTime(one, other) => format!(
            "A server's clock went backwards across this time, so it may mean index {one} or {other}.\n\
             Use one of these indexes in place of the time."
        ),
        Refusal::NoRecord(index) => format!(
            "History has no record with index {index}.\n'consul history list' shows the index of each change."
        ),
        Refusal::Changed(objects, count) => {
            let names = objects.iter().map(|(kind, name)| (kind.name(), name.as_bytes()));
            format!(
                "Nothing was written, because {count} {} changed since:\n{}\
                 'consul history list -name=NAME -diff' shows the later changes; 'consul history undo -skip-changed' leaves them, and \
                 -force overwrites them.",
                if *count == 1 { "object has" } else { "objects have" },
                lines(names, *count),
            )
        }
        Refusal::RevivesTokens(accessors) => format!(
            "Nothing was written, because the secrets of these deleted tokens would be valid again:\n{}\
             Create new tokens, or use -force if no secret has leaked.",
            lines(accessors.iter().map(|it| ("token", it.as_bytes())), accessors.len() as u64),
        ),
    }
}

/// Returns a line for each of the first objects, and one that counts the others.
fn lines<'a>(objects: impl Iterator<Item = (&'a str, &'a [u8])>, count: u64) -> String {
    let (mut text, mut rest) = (String::new(), count);
    for (kind, name) in objects.take(OBJECTS_MAX) {
        let _ = writeln!(text, "  {kind} {}", escape::bytes(name));
        rest = rest.saturating_sub(1);
    }
    if rest > 0 {
        let _ = writeln!(text, "  and {rest} more");
    }
    text
}

/// Says what is missing.
pub(crate) fn missing(missing: &Missing) -> String {
    let range = indexes(missing.range);
    match missing.reason {
        MissingReason::Expired => {
            format!(
                "History doesn't reach back that far: it begins after index {}.",
                missing.range.to
            )
        }
        MissingReason::Gap => format!("The server's history has a gap at {range}."),
        MissingReason::Timeline => {
            "That point is in another timeline: a restore or 'consul history enable' came after it."
                .to_owned()
        }
        MissingReason::Diverged => {
            format!("The cluster has lost {range}, or has not come that far.")
        }
        MissingReason::Excluded => "These keys are excluded from history.".to_owned(),
        MissingReason::Purged => format!("A purge has removed a version at {range}."),
    }
}

fn remedy(reason: MissingReason) -> &'static str {
    match reason {
        MissingReason::Expired => {
            "'consul history status' shows the oldest record. A backup may have older ones: see 'consul snapshot restore -at'."
        }
        MissingReason::Gap => {
            "Servers fill gaps from their peers: try again later, or ask another server with -stale and -http-addr."
        }
        MissingReason::Timeline | MissingReason::Diverged => {
            "'consul history status' shows where the current timeline begins. A backup may have the earlier one: see \
             'consul snapshot list -timelines'."
        }
        MissingReason::Excluded => {
            "'consul history status' lists the excluded prefixes. Choose a prefix outside of them, or restore the keys \
             from a snapshot."
        }
        MissingReason::Purged => {
            "Choose a later point or other keys. Only a backup may still have that version."
        }
    }
}

/// Names a range: `index 5`, or `indexes 5 to 7`.
pub(crate) fn indexes(Gap { from, to }: Gap) -> String {
    if from == to { format!("index {from}") } else { format!("indexes {from} to {to}") }
}
