//! The JSON of changes, of the result of an undo, and of the status.

use http_server::Response;
use jiff::Timestamp;
use model::history::{
    Action, Archive, Author, Change, Changes, Cursor, Gap, Image, KeyCount, Kind, Left, Reverted,
    ShownImage, Status, Withheld,
};
use model::{Lane, Text};

use crate::call::json_rows;
use crate::endpoints::catalog::RowFormat;
use crate::endpoints::session::write_session;
use crate::json::{Encode, Envelope, Object, object, render, table};

/// Returns a change as the JSON of `/v1/history/changes`, without secrets. The datacenter of a node is empty.
pub fn render_change(change: &Change) -> Vec<u8> {
    render(&Shown(change, &RowFormat::default()), false)
}

/// Returns the response with a page of changes. A long one is encoded in the background.
pub(super) fn changes(page: Changes, format: RowFormat, pretty: bool) -> Response {
    let restores = Vec::from_iter(page.restores.iter().map(|restore| Shown(restore, &format)));
    let envelope = Envelope::nested(b"[]", |out, changes| {
        object(out, |o| {
            o.field("Changes", changes)
                .field("Cursor", &page.cursor.to_string())
                .field("More", &page.more)
                .field("Gaps", &page.gaps)
                .field("Restores", &restores);
        });
    });
    json_rows(
        envelope,
        page.changes,
        move |change, out| Shown(&change, &format).encode(out),
        pretty,
    )
}

struct Shown<'a, T>(&'a T, &'a RowFormat);

impl Encode for Shown<'_, Change> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(change, format) = *self;
        let withheld = match change.withheld {
            None => "",
            Some(Withheld::Acl) => "acl",
            Some(Withheld::Purged) => "purged",
        };
        object(out, |o| {
            o.field("Index", &change.index)
                .field("Time", &time(change.time_ms))
                .field("Timeline", &change.timeline)
                .field("Operation", &change.operation)
                .field("Author", &change.author)
                .field("Kind", change.kind.name())
                .field("Name", &change.name)
                .field("Action", change.action.name())
                .field("Before", &change.before.as_ref().map(|image| Shown(image, format)))
                .field("After", &change.after.as_ref().map(|image| Shown(image, format)))
                .field("Withheld", withheld);
        });
    }
}

impl Encode for Shown<'_, ShownImage> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self.0.clone().without_secrets() {
            ShownImage::Row(image) => Shown(&image, self.1).encode(out),
            ShownImage::Token(token) => token.encode(out),
        }
    }
}

impl Encode for Shown<'_, Image> {
    fn encode(&self, out: &mut Vec<u8>) {
        let rows = self.1;
        match self.0 {
            Image::Kv(entry) => entry.encode(out),
            Image::Node(node) => rows.show(node).encode(out),
            Image::Service(_, service) => rows.show(service).encode(out),
            Image::Check(check) => rows.show(check).encode(out),
            Image::Session(session) => object(out, |o| write_session(session, o)),
            Image::Policy(policy) => policy.encode(out),
            Image::AuthMethod(method) => method.encode(out),
            Image::BindingRule(rule) => rule.encode(out),
            Image::Trust(row) => row.encode(out),
            Image::Role(role) => role.encode(out),
            // A token is shown as a `ShownImage::Token`.
            Image::Token(_) => None::<bool>.encode(out),
            Image::Query(query) => query.encode(out),
            Image::Autopilot(config) => config.encode(out),
            Image::Backup(settings) => settings.encode(out),
            Image::Export(index) => object(out, |o| {
                o.field("SnapshotIndex", index);
            }),
            Image::Limits(budgets) => object(out, |o| {
                o.field("Lanes", &budgets.iter().map(Budget).collect::<Vec<_>>());
            }),
            Image::Timeline(timeline) => object(out, |o| {
                o.field("Timeline", &timeline.id)
                    .field("Origin", timeline.origin.name())
                    .field("ExcludePrefixes", &timeline.exclude_prefixes);
            }),
            Image::Purge(purge) => object(out, |o| {
                o.field("Kind", purge.kind.name());
                if purge.is_prefix {
                    o.field("Prefix", &purge.name);
                } else {
                    o.field("Name", &purge.name);
                }
            }),
        }
    }
}

struct Budget<'a>(&'a (Lane, u64));

impl Encode for Budget<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (lane, limit) = self.0;
        object(out, |o| {
            o.field("Name", lane.name()).field("Limit", limit);
        });
    }
}

impl Encode for Author {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Accessor", &self.accessor.map(|id| id.to_string()).unwrap_or_default())
                .field("Description", &self.description)
                .field("Address", &self.address);
        });
    }
}

table!(Encode for Gap {
    from = "From",
    to = "To",
});

table!(Encode for KeyCount {
    created = "Created",
    changed = "Changed",
    deleted = "Deleted",
    first = "First",
});

impl Encode for Reverted {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Index", &self.index)
                .field("Created", &self.created)
                .field("Changed", &self.changed)
                .field("Deleted", &self.deleted)
                .field("Skipped", &self.skipped)
                .field("Objects", &self.objects.iter().map(Written).collect::<Vec<_>>())
                .field("Left", &self.left);
            if let Some(restore) = &self.restore {
                o.field("Restore", restore);
            }
            if self.returning_tokens.count > 0 {
                o.field("ReturningTokens", &self.returning_tokens.names)
                    .field("ReturningTokenCount", &self.returning_tokens.count);
            }
            if let Some(fingerprint) = self.fingerprint {
                o.field("Fingerprint", format!("{fingerprint:016x}").as_str());
            }
        });
    }
}

impl Encode for Left {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { reason, kind, name } = self;
        object(out, |o| {
            o.field("Reason", reason.name()).field("Kind", kind.name()).field("Name", name);
        });
    }
}

struct Written<'a>(&'a (Action, Kind, Text));

impl Encode for Written<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (action, kind, name) = self.0;
        object(out, |o| {
            o.field("Action", action.name()).field("Kind", kind.name()).field("Name", name);
        });
    }
}

impl Encode for Status {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            write_timeline(self, o);
            o.field("FirstIndex", &self.first.index)
                .field("FirstTime", &known_time(self.first.time_ms))
                .field("LastIndex", &self.last.index)
                .field("LastTime", &known_time(self.last.time_ms))
                .field("Bytes", &self.bytes)
                .field("Gaps", &self.gaps)
                .field("Archives", &self.archives);
            if let Some(cut) = &self.cut_short {
                o.field("Warning", &cut.message).field("Remedy", &cut.remedy);
            }
            if !self.restores.is_empty() {
                o.field("Restores", &self.restores);
            }
            if !self.losses.is_empty() {
                o.field("Losses", &self.losses);
            }
        });
    }
}

/// Writes the fields that are empty while history is disabled.
fn write_timeline(status: &Status, o: &mut Object<'_>) {
    let timeline = status.timeline.as_deref();
    let end = timeline.map(|it| Cursor::after(it.id, status.last).to_string());
    o.field("Enabled", &timeline.is_some())
        .field("Timeline", &timeline.map(|it| it.id.to_string()).unwrap_or_default())
        .field("TimelineIndex", &timeline.map_or(0, |it| it.first_index))
        .field("Origin", timeline.map_or("", |it| it.origin.name()))
        .field("ExcludePrefixes", timeline.map_or(&[][..], |it| it.exclude_prefixes.as_slice()))
        .field("Cursor", &end.unwrap_or_default());
}

impl Encode for Archive {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { position, lag_ms } = self;
        object(out, |o| {
            o.field("Destination", &position.destination.name())
                .field("Timeline", &position.timeline)
                .field("Index", &position.last.index)
                .field("Time", &known_time(position.last.time_ms))
                .field("FirstIndex", &position.first.index)
                .field("FirstTime", &known_time(position.first.time_ms))
                .field("LagSeconds", &(lag_ms / 1000));
        });
    }
}

/// Formats a time with three digits of the fraction, so that times sort as texts.
fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// Like [`time`], but empty for 0.
pub(crate) fn known_time(ms: u64) -> String {
    if ms == 0 { String::new() } else { time(ms) }
}
