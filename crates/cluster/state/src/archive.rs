//! The state in Consul 0.7.1's snapshot format.
//!
//! It consists of a header object and records, each a type byte and an object in the old MessagePack dialect.
//! Consul 0.7.1 can restore these snapshots, unless they have records of replicated keys or of the current ACL API. They don't contain data that only this program keeps: deadlines, last changes, and indexes of the catalog.
//! The exact state is in a [checkpoint](crate::checkpoint).
//!
//! To save a snapshot, call [`size`], then [`write()`], with the same view.
//! To restore one, call [`verify`] on the file, then split it into [`Chunks`], which a [`Loader`] on every server reads.
//! For a partial restore these are [`resolve_target`], [`resolve_source`], [`verify_for_restore`] and [`Chunks::of_part`], and the loaded part is merged into the current state.
//! A new type of record is a table in `hashicorp`, a function here that decodes and validates it, and a variant of [`RecordKind`]; the compiler then reports what else it needs.

use std::io::{self, Write};

use hashicorp::encode_record;

use crate::state::State;
use crate::view::View;

mod acl;
mod autopilot;
mod catalog;
mod coordinate;
mod copy;
mod credentials;
mod deleted_tokens;
mod enterprise;
mod error;
mod header;
mod import;
mod invalid_record;
mod items;
mod kind;
mod kv;
mod kv_replication;
mod loader;
mod mark;
mod mesh_authority;
mod part;
mod provenance;
mod query;
mod selection;
mod session;
mod trust;
mod validator;
mod verify;

pub use crate::tables::kv_replication::ReplicatedKey;
pub use autopilot::encode_autopilot;
pub use credentials::{Credentials, Revision};
pub use deleted_tokens::{TokenReview, TokenRule};
pub use error::{RecordPosition, StateError};
pub use header::Header;
pub use import::{RecordFilter, Warnings};
pub use invalid_record::{InvalidRecord, RowError, UuidError};
pub use items::{Item, ItemKind, ItemReader, ItemVisitor, is_known};
use kind::begin;
pub use kind::{RecordKind, TypeName, is_newer, type_name};
pub use loader::Loader;
pub use mesh_authority::MeshAuthority;
pub use provenance::{Provenance, ProvenanceReader};
pub use selection::{SelectionError, resolve_source, resolve_target};
pub(crate) use validator::INDEX_MAX;
pub use validator::{Record, RecordValidator};
pub use verify::{
    Chunks, RecordStats, UnknownRecords, Verified, load, verify, verify_each, verify_for_restore,
};

/// The size at which the write buffer is flushed, in bytes.
const WRITE_SIZE: usize = 64 << 10;

/// Writes the header and all records. Returns the number of bytes.
///
/// Memory use doesn't depend on the size of the state.
///
/// # Errors
/// The errors of `out`.
pub fn write(view: &View, out: &mut impl Write) -> io::Result<u64> {
    let mut written = 0;
    let mut gathered = Vec::with_capacity(2 * WRITE_SIZE);
    for_each_record(view.state(), view.state().kv.iter(), |encode| {
        encode(&mut gathered);
        if gathered.len() >= WRITE_SIZE {
            out.write_all(&gathered)?;
            written += gathered.len() as u64;
            gathered.clear();
        }
        Ok::<_, io::Error>(())
    })?;
    out.write_all(&gathered)?;
    Ok(written + gathered.len() as u64)
}

/// Returns the number of bytes that [`write()`] will write, which the archive's metadata and tar header contain.
pub fn size(view: &View) -> u64 {
    // Most bytes are values of keys, which need not be read for this.
    let mut size = view.state().kv.heads().map(|it| 1 + kv::size(&it.parts()) as u64).sum();
    let mut record = Vec::new();
    let counted = for_each_record(view.state(), std::iter::empty(), |encode| {
        encode(&mut record);
        size += record.len() as u64;
        record.clear();
        Ok::<_, !>(())
    });
    match counted {
        Ok(()) => size,
    }
}

/// Calls `emit` for the header and every record, in Consul 0.7.1's order, with a function that encodes it.
fn for_each_record<'a, E>(
    state: &State,
    keys: impl Iterator<Item = &'a model::KvEntry>,
    mut emit: impl FnMut(&dyn Fn(&mut Vec<u8>)) -> Result<(), E>,
) -> Result<(), E> {
    emit(&|out| Header::of(state).encode(out))?;
    for node in state.catalog.nodes() {
        let lower = node.name.to_lowercase();
        emit(&|out| catalog::encode(begin(out, RecordKind::Register), node, None, None))?;
        for (_, service) in state.catalog.services_of(&lower) {
            emit(&|out| {
                catalog::encode(begin(out, RecordKind::Register), node, Some(service), None)
            })?;
        }
        for check in state.catalog.checks_of(&lower) {
            emit(&|out| {
                catalog::encode(begin(out, RecordKind::Register), node, None, Some(check))
            })?;
        }
    }
    for row in state.coordinates.iter() {
        emit(&|out| coordinate::encode(begin(out, RecordKind::Coordinates), row))?;
    }
    for row in state.sessions.iter() {
        emit(&|out| session::encode(begin(out, RecordKind::Session), row))?;
    }
    for row in state.acls.iter() {
        emit(&|out| acl::encode_token(out, row))?;
    }
    for row in state.acl_definitions.policies.stored() {
        emit(&|out| encode_record(begin(out, RecordKind::AclPolicy), row))?;
    }
    for row in state.acl_definitions.roles.stored() {
        emit(&|out| encode_record(begin(out, RecordKind::AclRole), row))?;
    }
    for row in state.acl_definitions.auth_methods.stored() {
        emit(&|out| encode_record(begin(out, RecordKind::AuthMethod), row))?;
    }
    for row in state.acl_definitions.binding_rules.stored() {
        emit(&|out| encode_record(begin(out, RecordKind::BindingRule), row))?;
    }
    for row in state.trust.iter() {
        emit(&|out| trust::encode(begin(out, RecordKind::Trust), row))?;
    }
    for row in keys {
        emit(&|out| kv::encode(begin(out, RecordKind::Kvs), &row.parts()))?;
    }
    for (key, index) in state.tombstones.iter() {
        emit(&|out| kv::encode_tombstone(begin(out, RecordKind::Tombstone), &key, index))?;
    }
    for row in state.queries.iter() {
        emit(&|out| query::encode(begin(out, RecordKind::Query), row))?;
    }
    for key in state.kv_replicas.keys() {
        emit(&|out| kv_replication::encode(begin(out, RecordKind::ReplicatedKey), &key))?;
    }
    Ok(())
}
