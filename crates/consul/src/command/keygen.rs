//! `consul keygen`.

use jiff::Timestamp;
use serde_json::json;
use snapshots::seal::{ExposeSecret, Identities};

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output;
use crate::output::secret_file::{self, SAVE_SECRET, SecretFile};

flags! {
    /// Flags of `keygen`.
    struct KeygenFlags {
        /// Generate an identity file for encrypted snapshots instead.
        snapshot: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "keygen",
    arguments: &[],
    summary: "Generate a new encryption key",
    about: "Generate a random key for gossip encryption and print it. Pass it to all members of a cluster with -encrypt.\n\n\
            With -snapshot, generate a key pair for encrypted snapshots instead. The output is an identity file, which \
            -identity reads; the public key in it is the recipient for -encrypt-to. Don't store it with the snapshots.",
    example: "consul keygen\nconsul keygen -snapshot -save-secret=backup.key",
    flags: &[KeygenFlags::TABLE, output::FORMAT, SAVE_SECRET],
};

/// Size of a key in bytes, for AES-128 as in Consul 0.7.1.
const KEY_SIZE: usize = 16;

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let file = SecretFile::from_flags(parsed)?;
    if KeygenFlags::read(parsed).snapshot {
        let (identities, is_saved) = (Identities::generate(), file.is_some());
        let recipient = String::from_iter(identities.recipients().iter().map(ToString::to_string));
        let identity = identities.to_file(Timestamp::now());
        let result =
            json!({"Identity": identity.expose_secret().trim_end(), "Recipient": recipient});
        secret_file::deliver(file, result, "Identity", parsed, console)?;
        if is_saved {
            output::say(parsed, console, format!("Public key: {recipient}"));
        }
        return Ok(OK);
    }
    let key: [u8; KEY_SIZE] = rand::random();
    let result = json!({"Key": base64_simd::STANDARD.encode_to_string(key)});
    secret_file::deliver(file, result, "Key", parsed, console)?;
    Ok(OK)
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;

    #[test]
    fn keys_are_random() {
        let (one, two) = (consul(&["keygen"], b"", &[]), consul(&["keygen"], b"", &[]));
        let decoded = base64_simd::STANDARD.decode_to_vec(one.stdout.trim()).unwrap();
        assert_eq!((one.status, decoded.len()), (0, 16));
        assert_ne!(one.stdout, two.stdout);
    }

    #[test]
    fn snapshot_identities_are_age_files() {
        let made = consul(&["keygen", "-snapshot"], b"", &[]);
        let lines: Vec<&str> = made.stdout.lines().collect();
        assert_eq!(made.status, 0);
        assert!(lines[1].starts_with("# public key: age1"), "{lines:?}");
        assert!(lines[2].starts_with("AGE-SECRET-KEY-1"), "{lines:?}");
    }
}
