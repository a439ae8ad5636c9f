//! Registrations in format 1, whose later fields are in indexes that the store overwrites.

use model::{Command, Index, Registration, RegistrationMode};

use super::check_types;

// The values of the node's create index.
const SKIP_UNCHANGED: Index = Index::MAX;
const KEEP_NODE: Index = Index::MAX - 1;

/// The value of the node's modify index.
const KEEP_UNCHANGED_NODE: Index = Index::MAX;

/// Moves the later fields of a registration out of its indexes. Other commands stay as they are.
pub(super) fn reveal(command: &mut Command) {
    let Command::Register(registration) = command else { return };
    let Registration { node, service: _, checks, mode, keeps_unchanged_node } = &mut **registration;
    (*mode, node.create_index) = match node.create_index {
        SKIP_UNCHANGED => (RegistrationMode::SkipUnchanged, 0),
        KEEP_NODE => (RegistrationMode::KeepNode, 0),
        index => (RegistrationMode::Write, index),
    };
    (*keeps_unchanged_node, node.modify_index) = match node.modify_index {
        KEEP_UNCHANGED_NODE => (true, 0),
        index => (false, index),
    };
    checks.iter_mut().for_each(check_types::reveal);
}

#[cfg(test)]
mod tests {
    use model::CheckType;

    use super::*;

    #[test]
    fn what_release_0_3_has_stored_has_its_fields() {
        use RegistrationMode::{KeepNode, SkipUnchanged, Write};
        let check = b"\x91\x9a\xc4\x04web1\xc4\rservice:api-1\xc4\x04HTTP\xc4\x07passing\xc4\x06a note\xc4\x06200 OK\
            \xc4\x05api-1\xc4\x03api\xcf\xff\xff\xff\xff\xff\xff\xff\xf8\x10";
        for (indexes, expected) in [
            (b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff\x00", (SkipUnchanged, false)),
            (b"\xcf\xff\xff\xff\xff\xff\xff\xff\xfe\x00", (KeepNode, false)),
            (b"\x00\xcf\xff\xff\xff\xff\xff\xff\xff\xff", (Write, true)),
        ] {
            let stored =
                [&b"\x93\x97\xc4\x00\xc4\x00\xc0\xc4\x00\x80"[..], indexes, b"\xc0", check];
            let mut command =
                Command::Register(wire::compact::from_slice(&stored.concat()).unwrap());
            reveal(&mut command);
            let Command::Register(read) = command else { unreachable!() };
            assert_eq!((read.mode, read.keeps_unchanged_node), expected);
            assert_eq!((read.node.create_index, read.node.modify_index), (0, 0));
            let kind = read.checks[0].details.as_ref().and_then(|it| it.only_type());
            assert_eq!((kind, read.checks[0].create_index), (Some(&CheckType::Ttl), 0));
        }
    }
}
