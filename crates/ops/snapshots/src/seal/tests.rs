//! Round trips, all kinds of damage, and files that age itself wrote.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, executor::block_on, stream};

use super::*;
use crate::fixtures;

/// A key pair that only these tests use, in the format of age-keygen.
const KEYGEN: &str = "# created: 2026-11-23T02:10:00Z\n\
    # public key: age13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf\n\
    AGE-SECRET-KEY-1RJ2JAYD44W0XMDYKVDGN6E24XLW70CL8QYWNYQM8FU9RZGTQJH5S8A9ESF\n";

fn seal(bytes: &[u8], recipients: &[Recipient]) -> Vec<u8> {
    seal_in_pieces(bytes, 1000, recipients)
}

fn seal_in_pieces(bytes: &[u8], size: usize, recipients: &[Recipient]) -> Vec<u8> {
    let pieces: Vec<io::Result<Bytes>> =
        bytes.chunks(size).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
    let pieces: Vec<Bytes> =
        block_on(encrypt(stream::iter(pieces).boxed(), recipients).try_collect()).unwrap();
    pieces.concat()
}

fn open(bytes: &[u8], identities: Option<&Identities>) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    SnapshotReader::new(bytes, identities)?.read_to_end(&mut plain)?;
    Ok(plain)
}

/// Converts a binary file to an armored one.
fn armored(bytes: &[u8]) -> Vec<u8> {
    let mut writer =
        age::armor::ArmoredWriter::wrap_output(Vec::new(), age::armor::Format::AsciiArmor).unwrap();
    writer.write_all(bytes).unwrap();
    writer.finish().unwrap()
}

fn identities(text: &str) -> Result<Identities, IdentitiesError> {
    Identities::read(text.as_bytes())
}

fn other() -> Identities {
    identities("AGE-SECRET-KEY-1GA2NNJX39KF6T0KF4VV65M55DV78GK6G4ZQ2ZMPKMU3PGF9JAMAS23EYNK")
        .unwrap()
}

#[test]
fn encryption_round_trips() {
    let (one, two) = (Identities::generate(), Identities::generate());
    let recipients = [one.recipients(), two.recipients()].concat();
    for (name, bytes) in fixtures::sound() {
        let sealed = seal(&bytes, &recipients);
        assert!(sealed.starts_with(b"age-encryption.org/v1\n"), "{name}");
        for identities in [&one, &two] {
            assert_eq!(open(&sealed, Some(identities)).unwrap(), bytes, "{name}");
        }
        assert_eq!(open(&armored(&sealed), Some(&one)).unwrap(), bytes, "{name}");
        // Unencrypted snapshots are read with or without identities.
        assert_eq!(open(&bytes, None).unwrap(), bytes, "{name}");
        assert_eq!(open(&bytes, Some(&one)).unwrap(), bytes, "{name}");
        let opened = SnapshotReader::new(&sealed[..], Some(&one)).unwrap();
        assert_eq!(
            crate::verify_restore(opened).unwrap(),
            crate::verify_restore(&bytes[..]).unwrap(),
            "{name}"
        );
    }
}

/// Both files were written by age 1.1.1, the second one with `-a`.
#[test]
fn decrypts_files_written_by_age() {
    let one = identities(KEYGEN).unwrap();
    let plain = fixtures::snapshot("empty.snap");
    for sealed in
        [&include_bytes!("by-age/empty.snap.age")[..], include_bytes!("by-age/empty.snap.txt")]
    {
        assert_eq!(open(sealed, Some(&one)).unwrap(), plain);
    }
}

/// Lengths around multiples of the chunk size, written in pieces of other sizes.
#[test]
fn every_length_round_trips() {
    const CHUNK: usize = 64 << 10;
    let one = Identities::generate();
    let content: Vec<u8> = (0..=u8::MAX).cycle().take(9 * CHUNK).collect();
    for length in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 9 * CHUNK] {
        for piece in [4096, CHUNK - 1, 5 * CHUNK, 9 * CHUNK] {
            let sealed = seal_in_pieces(&content[..length], piece, &one.recipients());
            assert_eq!(open(&sealed, Some(&one)).unwrap(), content[..length], "{length} {piece}");
        }
    }
}

#[test]
fn the_right_identity_is_asked_for() {
    let one = Identities::generate();
    let sealed = seal(b"a snapshot", &one.recipients());
    for sealed in [armored(&sealed), sealed] {
        let reason = |identities| open(&sealed, identities).unwrap_err().to_string();
        assert_eq!(reason(None), "the snapshot is encrypted; specify the key with -identity FILE");
        assert_eq!(
            reason(Some(&other())),
            "no identity matches: the snapshot is encrypted to other recipients"
        );
    }
}

/// Returns the bits to flip in the byte at this place. Each try costs a key exchange, so the quick size has one.
fn bits_at(place: usize) -> Range<usize> {
    testkit::size(place % 8..place % 8 + 1, 0..8)
}

/// Changes every byte of a small file. In a large one it changes the header and the end, and samples in between.
#[test]
fn every_flipped_bit_is_refused() {
    let one = Identities::generate();
    for (name, places) in [("empty.snap", usize::MAX), ("large-10k.snap", testkit::size(40, 400))] {
        let bytes = fixtures::snapshot(name);
        let sealed = seal(&bytes, &one.recipients());
        let step = (sealed.len() / places).max(1);
        let edges = (0..400).chain(sealed.len() - 100..sealed.len()).step_by(testkit::size(10, 1));
        let between = (0..sealed.len()).step_by(step);
        for place in BTreeSet::from_iter(edges.chain(between)) {
            // In a large file, each sampled byte has one of its bits flipped.
            let bits = if step == 1 { bits_at(place) } else { place % 8..place % 8 + 1 };
            for bit in bits {
                let mut flipped = sealed.clone();
                flipped[place] ^= 1 << bit;
                let refused = match SnapshotReader::new(&flipped[..], Some(&one)) {
                    Err(_) => true,
                    Ok(mut opened) if opened.is_encrypted() => {
                        io::copy(&mut opened, &mut io::sink()).is_err()
                    }
                    // Without the magic prefix it isn't detected as encrypted, and is no valid archive either.
                    Ok(opened) => crate::verify_restore(opened).is_err(),
                };
                assert!(refused, "{name}: {place} {bit}");
            }
        }
    }
}

#[test]
fn bit_flips_in_armor_are_rejected_or_harmless() {
    let one = Identities::generate();
    let bytes = fixtures::snapshot("empty.snap");
    let text = armored(&seal(&bytes, &one.recipients()));
    let mut harmless = 0;
    for place in 0..text.len() {
        for bit in bits_at(place) {
            let mut flipped = text.clone();
            flipped[place] ^= 1 << bit;
            match SnapshotReader::new(&flipped[..], Some(&one)) {
                Err(_) => {}
                Ok(opened) if !opened.is_encrypted() => {
                    crate::verify_restore(opened).unwrap_err();
                }
                Ok(mut opened) => {
                    let mut plain = Vec::new();
                    if opened.read_to_end(&mut plain).is_ok() {
                        // Only the end of the last line isn't significant.
                        assert_eq!(plain, bytes, "{place} {bit}");
                        harmless += 1;
                    }
                }
            }
        }
    }
    assert!(harmless <= 16, "{harmless}");
}

#[test]
fn every_cut_is_refused() {
    let one = Identities::generate();
    let bytes = fixtures::snapshot("three-servers.snap");
    let sealed = seal(&bytes, &one.recipients());
    for end in 4..sealed.len() {
        let reason = open(&sealed[..end], Some(&one)).unwrap_err().to_string();
        assert!(reason.starts_with("the encrypted snapshot is "), "{end}: {reason}");
    }
    let text = armored(&sealed);
    // The trailing line break is optional.
    for end in 4..text.len() - 1 {
        open(&text[..end], Some(&one)).unwrap_err();
    }
    // Missing chunks at the end are detected as well.
    let long = seal(&vec![7; 3 << 16], &one.recipients());
    let header = long.len() - 3 * ((64 << 10) + 16);
    for chunks in 0..3 {
        open(&long[..header + chunks * ((64 << 10) + 16)], Some(&one)).unwrap_err();
    }
}

#[test]
fn trailing_data_is_rejected() {
    let one = Identities::generate();
    for length in [0, 10, 64 << 10] {
        let sealed = seal(&vec![1; length], &one.recipients());
        for more in [&b"\0"[..], b"\n", &sealed, &[0; 70_000]] {
            open(&[&sealed, more].concat(), Some(&one)).unwrap_err();
        }
        open(&[&armored(&sealed), &b"x"[..]].concat(), Some(&one)).unwrap_err();
    }
}

/// After an error no further data is returned.
#[test]
fn reads_keep_failing_after_an_error() {
    let one = Identities::generate();
    let mut sealed = seal(&vec![1; 5 << 16], &one.recipients());
    let middle = sealed.len() / 2;
    sealed[middle] ^= 1;
    let mut opened = SnapshotReader::new(&sealed[..], Some(&one)).unwrap();
    opened.read_to_end(&mut Vec::new()).unwrap_err();
    opened.read(&mut [0; 100]).unwrap_err();
    opened.read(&mut [0; 100]).unwrap_err();
}

/// Endless headers and lines are rejected without buffering them.
#[test]
fn input_lengths_are_bounded() {
    let one = Identities::generate();
    let endless = |line: &'static [u8]| {
        let mut first = true;
        std::iter::from_fn(move || {
            Some(if std::mem::take(&mut first) { &b"age-encryption.org/v1\n"[..] } else { line })
        })
    };
    for line in [&b"-> X25519 a\n\n"[..], b"->", b"x", b"\n"] {
        let why = SnapshotReader::new(Pieces(endless(line), b""), Some(&one)).unwrap_err();
        std::assert_matches!(why, DecryptionError::Header, "{why}");
    }
    let mut first = true;
    let text = std::iter::from_fn(move || {
        Some(if std::mem::take(&mut first) {
            &b"-----BEGIN AGE ENCRYPTED FILE-----\n"[..]
        } else {
            b"AAAA"
        })
    });
    let why = SnapshotReader::new(Pieces(text, b""), Some(&one)).unwrap_err();
    std::assert_matches!(why, DecryptionError::Corrupt, "{why}");
}

/// Reads the chunks of an iterator.
struct Pieces<I>(I, &'static [u8]);

impl<I: Iterator<Item = &'static [u8]>> Read for Pieces<I> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0.next().unwrap_or_default();
        }
        self.1.read(into)
    }
}

#[test]
fn passphrases_and_later_versions_are_told_apart() {
    let one = Identities::generate();
    let mut recipient = age::scrypt::Recipient::new("a passphrase".to_owned().into());
    recipient.set_work_factor(1);
    let encryptor = age::Encryptor::with_recipients(std::iter::once(&recipient as _)).unwrap();
    let mut writer = encryptor.wrap_output(Vec::new()).unwrap();
    writer.write_all(b"text").unwrap();
    let sealed = writer.finish().unwrap();
    for identities in [None, Some(&one)] {
        std::assert_matches!(
            SnapshotReader::new(&sealed[..], identities),
            Err(DecryptionError::Passphrase)
        );
    }
    let later = b"age-encryption.org/v2\nand so on, whatever that will be\n";
    std::assert_matches!(
        SnapshotReader::new(&later[..], Some(&one)),
        Err(DecryptionError::Version)
    );
    // Identity files may be encrypted as well.
    std::assert_matches!(Identities::read(&sealed[..]), Err(IdentitiesError::PassphraseProtected));
    std::assert_matches!(
        Identities::read(&armored(&sealed)[..]),
        Err(IdentitiesError::PassphraseProtected)
    );
}

#[test]
fn a_source_error_ends_the_encrypted_stream() {
    let one = Identities::generate();
    let pieces =
        vec![Ok(Bytes::from(vec![1; 200_000])), Err(io::Error::other("the server is gone"))];
    let mut sealed = encrypt(stream::iter(pieces).boxed(), &one.recipients());
    let (bytes, error) = block_on(async {
        let mut bytes = Vec::new();
        loop {
            match sealed.next().await.unwrap() {
                Ok(piece) => bytes.extend(piece),
                Err(error) => break (bytes, error),
            }
        }
    });
    assert_eq!(error.to_string(), "the server is gone");
    assert!(block_on(sealed.next()).is_none());
    assert_eq!(
        open(&bytes, Some(&one)).unwrap_err().to_string(),
        "the encrypted snapshot is truncated"
    );
}

#[test]
fn encryption_requires_a_recipient() {
    let content = stream::iter([Ok(Bytes::from_static(b"secret"))]).boxed();
    let pieces: Vec<_> = block_on(encrypt(content, &[]).collect());
    assert_eq!(pieces.len(), 1);
    assert_eq!(
        pieces[0].as_ref().unwrap_err().to_string(),
        "there are no recipients to encrypt the snapshot to"
    );
}

#[test]
fn recipients_are_read() {
    let one = identities(KEYGEN).unwrap();
    let text = "age13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf";
    let recipient: Recipient = text.parse().unwrap();
    assert_eq!(recipient.to_string(), text);
    assert_eq!(one.recipients(), std::slice::from_ref(&recipient));
    assert_eq!(format!(" {text}\n").parse::<Recipient>().unwrap(), recipient);
    let cases = [
        (KEYGEN.lines().last().unwrap(), InvalidRecipient::Identity),
        ("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFJf", InvalidRecipient::Ssh),
        ("age1pq1qqqq", InvalidRecipient::UnsupportedType),
        ("age1yubikey1qqqq", InvalidRecipient::UnsupportedType),
        (&text[..50], InvalidRecipient::Malformed),
        ("ops@example.com", InvalidRecipient::Malformed),
        ("", InvalidRecipient::Malformed),
    ];
    for (text, expected) in cases {
        assert_eq!(text.parse::<Recipient>().unwrap_err(), expected, "{text}");
    }
}

#[test]
fn identities_are_read() {
    identities(KEYGEN).unwrap();
    assert_eq!(identities(&KEYGEN.replace('\n', "\r\n")).unwrap().0.len(), 1);
    assert_eq!(identities(&KEYGEN.repeat(3)).unwrap().0.len(), 3);
    let marked = format!("\u{feff}{KEYGEN}");
    let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [marked.as_bytes(), &wide] {
        assert_eq!(Identities::read(bytes).unwrap().0.len(), 1);
    }
    std::assert_matches!(Identities::read(&wide[2..]), Err(IdentitiesError::Text(_)));
    let secret = KEYGEN.lines().last().unwrap();
    let cases = [
        ("", "no identity found; an identity begins with AGE-SECRET-KEY-1"),
        ("# nothing\n\n", "no identity found; an identity begins with AGE-SECRET-KEY-1"),
        (&secret[..70], "line 1: invalid or incomplete identity"),
        (
            "\nage13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf",
            "line 2: this is a recipient, the public key; an identity begins with AGE-SECRET-KEY-1",
        ),
        (
            "-----BEGIN OPENSSH PRIVATE KEY-----\n",
            "line 1: this is a key for another program; create an identity with age-keygen",
        ),
        (
            "AGE-PLUGIN-YUBIKEY-1QQQQ",
            "line 1: unsupported type of identity; decrypt the snapshot with age",
        ),
        ("\u{1f511}", "line 1: invalid or incomplete identity"),
    ];
    for (text, expected) in cases {
        assert_eq!(identities(text).unwrap_err().to_string(), expected, "{text}");
    }
    let long = io::repeat(b'#');
    std::assert_matches!(Identities::read(long), Err(IdentitiesError::TooLong));
    let missing = Identities::from_file(std::path::Path::new("/nonexistent/key")).unwrap_err();
    assert!(missing.to_string().starts_with("cannot be read: "), "{missing}");
}

/// Generated identities can be read back.
#[test]
fn generated_identities_are_parsed() {
    let made = Identities::generate();
    let file = made.to_file(jiff::Timestamp::UNIX_EPOCH);
    let text = file.expose_secret();
    let public = format!("# public key: {}", made.recipients()[0]);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[..2], ["# created: 1970-01-01T00:00:00Z", &public]);
    assert_eq!(identities(text).unwrap().recipients(), made.recipients());
    assert_eq!(identities(&text.to_lowercase()).unwrap().recipients(), made.recipients());
    let recipient = made.recipients().remove(0);
    assert_eq!(recipient.to_string().to_uppercase().parse(), Ok(recipient));
}

#[test]
fn secrets_are_not_shown() {
    let secret = KEYGEN.lines().last().unwrap();
    let secret_part = &secret[30..50];
    let shown = format!("{:?}", identities(KEYGEN).unwrap());
    assert!(shown.contains("age13zkp9lpp") && !shown.contains("SECRET"), "{shown}");
    let broken = identities(&secret.replace(&secret[50..52], "b")).unwrap_err();
    assert!(!format!("{broken:?} {broken}").contains(secret_part), "{broken:?}");
    let misplaced = secret.parse::<Recipient>().unwrap_err();
    assert!(!format!("{misplaced:?} {misplaced}").contains(secret_part));
}
