//! The rows of a state other than its keys, as one sorted sequence without the indexes of their tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::history::Image;

use super::RowKey;
use crate::state::State;
use crate::tables::catalog::CatalogRows;

/// Rows by their identity.
pub(crate) type Images = BTreeMap<RowKey, Image>;

/// Returns a row with its identity.
pub(crate) fn keyed(image: Image) -> (RowKey, Image) {
    (RowKey::of(&image), image)
}

impl State {
    /// Returns the rows that both history and snapshots have, except for the keys, sorted by their [`RowKey`].
    pub(crate) fn images(&self) -> impl Iterator<Item = Image> {
        let Self { catalog, sessions, acls, acl_definitions: definitions, queries, .. } = self;
        let services = catalog.services();
        // Their table is sorted by a hash of the name.
        let mut auth_methods = Vec::from_iter(definitions.auth_methods.stored());
        auth_methods.sort_by_cached_key(|method| method.name.to_lowercase());
        (catalog.nodes().cloned().map(Image::Node))
            .chain(services.map(|(node, row)| Image::Service(node.clone(), Arc::clone(row))))
            .chain(catalog.checks().cloned().map(Image::Check))
            .chain(sessions.iter().cloned().map(Image::Session))
            .chain(definitions.policies.stored().cloned().map(Image::Policy))
            .chain(definitions.roles.stored().cloned().map(Image::Role))
            .chain(acls.iter().cloned().map(Image::Token))
            .chain(queries.iter().cloned().map(Image::Query))
            .chain(auth_methods.into_iter().cloned().map(Image::AuthMethod))
            .chain(definitions.binding_rules.stored().cloned().map(Image::BindingRule))
            .chain(self.trust.iter().cloned().map(Image::Trust))
    }

    /// Builds the tables of a state that has none of these rows yet. Their order doesn't matter.
    pub(crate) fn load_images(&mut self, images: impl Iterator<Item = Image>) {
        let mut catalog = CatalogRows::default();
        for image in images {
            match image {
                Image::Node(row) => catalog.insert_node(Arc::unwrap_or_clone(row)),
                Image::Service(node, row) => {
                    catalog.insert_service(&node, Arc::unwrap_or_clone(row))
                }
                Image::Check(row) => catalog.insert_check(Arc::unwrap_or_clone(row)),
                Image::Session(row) => self.sessions.insert(Arc::unwrap_or_clone(row)),
                Image::Policy(row) => self.acl_definitions.insert(Arc::unwrap_or_clone(row)),
                Image::Role(row) => self.acl_definitions.insert(Arc::unwrap_or_clone(row)),
                Image::AuthMethod(row) => self.acl_definitions.insert(Arc::unwrap_or_clone(row)),
                Image::BindingRule(row) => self.acl_definitions.insert(Arc::unwrap_or_clone(row)),
                Image::Trust(row) => self.trust.insert(row),
                Image::Token(row) => self.acls.insert(Arc::unwrap_or_clone(row)),
                Image::Query(row) => self.queries.insert(Arc::unwrap_or_clone(row)),
                Image::Kv(_)
                | Image::Autopilot(_)
                | Image::Limits(_)
                | Image::Timeline(_)
                | Image::Backup(_)
                | Image::Export(_)
                | Image::Purge(_) => {}
            }
        }
        self.catalog = catalog.build();
    }
}
