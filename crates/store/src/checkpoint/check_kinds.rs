//! The standard types of checks, in a form that releases before 0.2.0 can load.
//!
//! Those releases reject a check with a further field, but accept changes of any name.
//! So the type follows its check as a change at index 0, which they keep without effect until they reap it.

use std::io;

use model::{Check, Index, Text};
use wire::compact;

use super::{CheckpointWriter, kind};
use crate::tables::catalog::CatalogRows;

/// The first byte of the change's name. No `ChangeKind` has this number.
const PREFIX: u8 = 255;

/// Writes the records of a check.
pub(super) fn write_check(check: &Check, out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    let Some(number) = check.kind_number() else {
        return out.record(kind::CHECK, check);
    };
    out.record(kind::CHECK, &Check { details: None, ..check.clone() })?;
    let mut name = vec![PREFIX];
    let fields = (&check.node, &check.check_id, check.modify_index, number);
    compact::append(&mut name, &fields).map_err(io::Error::other)?;
    out.record(kind::CHANGE, &(Text::from(name), 0_u64))
}

/// Sets the type of a check if the name of a change holds one, and returns whether it does.
pub(super) fn load(name: &[u8], catalog: &mut CatalogRows) -> bool {
    let fields = name.strip_prefix(&[PREFIX]).map(compact::from_slice::<(Text, Text, Index, u8)>);
    let Some(Ok((node, id, modify_index, number))) = fields else {
        return false;
    };
    // An older release may have replaced the check and kept the change.
    if let Some(check) = catalog.check_mut(&node, &id).filter(|it| it.modify_index == modify_index)
    {
        check.set_kind_number(number);
    }
    true
}
