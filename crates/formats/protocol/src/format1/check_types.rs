//! The types of checks, as numbers in places that releases before 0.2.0 ignore.
//!
//! Every check of an agent has a type. As a further field, it would have prevented a downgrade of every cluster.

use model::{Check, CheckType, Index, Text};
use wire::compact::{self, EncodeError};

/// The types with a number, which is their position. Other types are in the check's details, and need level 3.
static NUMBERED: [CheckType; 10] = {
    use CheckType as T;
    [
        T::Script,
        T::Docker,
        T::Http,
        T::Tcp,
        T::Udp,
        T::Grpc,
        T::H2Ping,
        T::Ttl,
        T::Alias,
        T::Maintenance,
    ]
};

/// The first byte of the name of a change that holds a type. No kind of change has this number.
const PREFIX: u8 = 255;

/// Returns the number of the check's type, if its details have nothing else.
fn number(check: &Check) -> Option<u8> {
    let kind = check.details.as_ref()?.only_type()?;
    NUMBERED.iter().position(|it| it == kind)?.try_into().ok()
}

fn set_number(check: &mut Check, number: u8) {
    check.details = None;
    check.set_kind(NUMBERED.get(usize::from(number)).cloned().unwrap_or_default());
}

/// Returns whether all of the check's details are hidden in this format, so that every release accepts it.
pub fn hides_type(check: &Check) -> bool {
    number(check).is_some()
}

/// Moves the type of a check in a registration into its create index, which the store overwrites.
pub(super) fn hide(check: &mut Check) {
    if let Some(number) = number(check) {
        (check.create_index, check.details) = (Index::MAX - Index::from(number), None);
    } else if u8::try_from(Index::MAX - check.create_index).is_ok() {
        check.create_index = 0;
    }
}

/// Undoes [`hide`].
pub(super) fn reveal(check: &mut Check) {
    if let (None, Ok(number)) = (&check.details, u8::try_from(Index::MAX - check.create_index)) {
        check.create_index = 0;
        set_number(check, number);
    }
}

/// The type of a check in a checkpoint.
///
/// Older releases reject a check with a further field, but accept changes of any name. So the type follows its check as
/// a change at index 0, which they keep without effect until they reap it.
#[derive(Debug)]
pub struct HiddenType {
    /// The check's node.
    pub node: Text,
    /// The check's id.
    pub check_id: Text,
    modify_index: Index,
    number: u8,
}

impl HiddenType {
    /// Splits a check into the row and the name of the change, if its type is hidden.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn split(check: &Check) -> Result<Option<(Check, Text)>, EncodeError> {
        let Some(number) = number(check) else { return Ok(None) };
        let mut name = vec![PREFIX];
        compact::append(&mut name, &(&check.node, &check.check_id, check.modify_index, number))?;
        Ok(Some((Check { details: None, ..check.clone() }, name.into())))
    }

    /// Returns the type that the name of a change holds, if any.
    pub fn from_change(name: &[u8]) -> Option<Self> {
        let (node, check_id, modify_index, number) =
            compact::from_slice(name.strip_prefix(&[PREFIX])?).ok()?;
        Some(Self { node, check_id, modify_index, number })
    }

    /// Gives its check the type, unless an older release has replaced the check and kept the change.
    pub fn restore(&self, check: &mut Check) {
        if check.modify_index == self.modify_index {
            set_number(check, self.number);
        }
    }
}
