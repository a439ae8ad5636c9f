//! The types of checks in format 1, as numbers in places that releases before 0.2.0 ignore.

use model::{Check, CheckType, Index, Text};
use wire::compact;

/// The types with a number, which is their position. Other types are in the check's details.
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

fn set_number(check: &mut Check, number: u8) {
    check.details = None;
    check.set_kind(NUMBERED.get(usize::from(number)).cloned().unwrap_or_default());
}

/// Returns whether the check's details have nothing but a type with a number.
pub fn has_standard_type(check: &Check) -> bool {
    check.details.as_ref().and_then(|it| it.only_type()).is_some_and(|it| NUMBERED.contains(it))
}

/// Moves the type of a check in a registration out of its create index, which the store overwrites.
pub(super) fn reveal(check: &mut Check) {
    if let (None, Ok(number)) = (&check.details, u8::try_from(Index::MAX - check.create_index)) {
        check.create_index = 0;
        set_number(check, number);
    }
}

/// The type of a check in a checkpoint. It follows its check as a change at index 0.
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
