//! The formats of rows, and the JSON of nodes, checks and instances.

use std::collections::BTreeMap;
use std::sync::Arc;

use gocompat::GoDuration;
use http_server::Response;
use model::{Check, DefinitionValue, Instance, Node, Text};

use crate::call::{Call, json_rows};
use crate::json::{Encode, Envelope, Lossy, Object, object};

/// What the JSON of a row depends on besides the row.
#[derive(Clone, Default)]
pub(crate) struct RowFormat {
    /// The datacenter that the rows come from.
    pub(crate) datacenter: Text,
    /// Whether a node's empty `Meta` and a check's empty `ServiceTags` are `null`, as in transactions.
    pub(crate) empty_is_null: bool,
}

impl Call<'_> {
    /// The format of the rows in the response.
    pub(crate) fn row_format(&self) -> RowFormat {
        RowFormat { datacenter: self.datacenter_name(), empty_is_null: false }
    }
}

impl RowFormat {
    /// Returns a row as a JSON object.
    pub(crate) fn show<'a, T: EncodeRow>(&'a self, row: &'a T) -> impl Encode {
        EncodeWith(move |out: &mut Vec<u8>| object(out, |o| row.write_fields(o, self)))
    }

    /// Returns a response with a list of any length.
    pub(crate) fn list<T: EncodeRow + Send + 'static>(
        self,
        rows: Vec<T>,
        pretty: bool,
    ) -> Response {
        json_rows(Envelope::array(), rows, move |row, out| self.show(&row).encode(out), pretty)
    }

    /// Returns a collection, or `None` if it is written as `null`.
    fn nullable<T>(&self, collection: T, is_empty: bool) -> Option<T> {
        (!(self.empty_is_null && is_empty)).then_some(collection)
    }
}

/// A value that a closure encodes.
struct EncodeWith<F>(F);

impl<F: Fn(&mut Vec<u8>)> Encode for EncodeWith<F> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0(out);
    }
}

/// A JSON object whose fields depend on a [`RowFormat`].
pub(crate) trait EncodeRow {
    /// Writes all fields.
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat);
}

impl<T: EncodeRow> EncodeRow for Arc<T> {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        (**self).write_fields(o, format);
    }
}

impl<T: EncodeRow> EncodeRow for BTreeMap<Text, T> {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        for (id, row) in self {
            o.entry(id, &format.show(row));
        }
    }
}

impl EncodeRow for Node {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        write_node_identity(self, o, format);
        let (meta, locality) = (self.shown_meta(), self.locality());
        o.field("Meta", &format.nullable(&*meta, meta.is_empty()));
        if !locality.is_empty() {
            o.field("Locality", &locality);
        }
        o.field("CreateIndex", &self.create_index).field("ModifyIndex", &self.modify_index);
    }
}

pub(super) fn write_node_identity(node: &Node, o: &mut Object<'_>, format: &RowFormat) {
    o.field("ID", &node.id)
        .field("Node", &node.name)
        .field("Address", &node.address)
        .field("Datacenter", &format.datacenter)
        .field("TaggedAddresses", &node.tagged_addresses);
}

impl EncodeRow for Instance {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        let checks = self.checks.iter().map(|check| {
            EncodeWith(move |out: &mut Vec<u8>| {
                object(out, |o| write_check(check, self.tags_of(check), o, format));
            })
        });
        o.field("Node", &format.show(&self.node))
            .field("Service", &format.show(&self.service))
            .field("Checks", &checks.collect::<Vec<_>>());
    }
}

impl EncodeRow for Check {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        write_check(self, self.service_tags(), o, format);
    }
}

fn write_check(check: &Check, service_tags: &[Text], o: &mut Object<'_>, format: &RowFormat) {
    write_check_result(check, o);
    o.field("ServiceTags", &format.nullable(service_tags, service_tags.is_empty()))
        .field("Type", &Lossy(check.kind().name()))
        .field("Definition", check.definition())
        .field("CreateIndex", &check.create_index)
        .field("ModifyIndex", &check.modify_index);
}

/// Writes a check in a summary. Since the lists are long, it lacks its definition and its service's tags.
pub(crate) fn write_short_check(check: &Check, o: &mut Object<'_>) {
    write_check_result(check, o);
    o.field("CreateIndex", &check.create_index).field("ModifyIndex", &check.modify_index);
}

fn write_check_result(check: &Check, o: &mut Object<'_>) {
    o.field("Node", &check.node)
        .field("CheckID", &check.check_id)
        .field("Name", &check.name)
        .field("Status", &check.status)
        .field("Notes", &check.notes)
        .field("Output", &check.output)
        .field("ServiceID", &check.service_id)
        .field("ServiceName", &check.service_name);
}

impl Encode for DefinitionValue {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => text.encode(out),
            Self::Flag(flag) => flag.encode(out),
            Self::Size(size) => size.encode(out),
            Self::Duration(nanos) => GoDuration(*nanos).to_string().encode(out),
            Self::List(list) => list.encode(out),
            Self::Header(header) => header.encode(out),
        }
    }
}
