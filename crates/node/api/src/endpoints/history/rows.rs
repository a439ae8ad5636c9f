//! The JSON of changes. Their objects have the form of their own endpoints.

use bodies::backup::BackupSettings;
use http_server::Response;
use model::Lane;
use model::history::{Change, Changes, Image, ShownImage};

use crate::call::json_rows;
use crate::endpoints::catalog::RowFormat;
use crate::endpoints::session::write_session;
use crate::json::{Embedded, Encode, Envelope, Serialized, object};

/// Returns a change as the JSON of `/v1/history/changes`, without secrets. The datacenter of a node is empty.
pub fn render_change(change: &Change) -> Vec<u8> {
    let mut out = Vec::new();
    write_change(change, &RowFormat::default(), &mut out);
    out
}

/// Returns the response with a page of changes. A long one is encoded in the background.
pub(super) fn changes(page: Changes, format: RowFormat, pretty: bool) -> Response {
    let body =
        bodies::history::Changes::without_changes(&page, |image| Embedded(Shown(image, &format)));
    let envelope = Envelope::of_first_list(&Serialized(body));
    json_rows(
        envelope,
        page.changes,
        move |change, out| write_change(&change, &format, out),
        pretty,
    )
}

fn write_change(change: &Change, format: &RowFormat, out: &mut Vec<u8>) {
    let body = bodies::history::Change::new(change, |image| Embedded(Shown(image, format)));
    Serialized(body).encode(out);
}

struct Shown<'a, T>(&'a T, &'a RowFormat);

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
            Image::Backup(settings) => Serialized(BackupSettings::from(&**settings)).encode(out),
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
