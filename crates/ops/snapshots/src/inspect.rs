//! Verifies a snapshot and counts its records by type and by key prefix.
//!
//! The archive is read once. Its state is passed in chunks to one thread that counts and one that validates, so memory use doesn't
//! grow with the snapshot, and nothing is written to disk.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::sync::mpsc::SyncSender;
use std::thread;

use bytes::Bytes;
use state::archive::{RecordKind, StateError, TypeName, UnknownRecords, Verified};
use wire::archive::{self, ArchiveError, Contents, Meta};
use wire::msgpack::{DecodeError, Decoder, RecordError, RecordReader};

use crate::pipe::{PipeReader, join_thread, pipe, unpack};

/// What to count in addition to the types.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Counts keys by prefix, if set.
    pub keys: Option<KeyDetails>,
}

/// How to count keys by prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyDetails {
    /// The number of `/`-separated components in a prefix, at least 1.
    pub depth: usize,
    /// Only keys with this prefix are counted.
    pub filter: Vec<u8>,
}

/// The result of an inspection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The archive's metadata.
    pub meta: Meta,
    /// The actual size of the state, in bytes.
    pub state_size: u64,
    /// About the memory that the state takes on a server, in bytes; `None` if its records are invalid.
    pub memory_size: Option<u64>,
    /// The first reason why a restore would reject the snapshot.
    /// The counts then cover the records before the first one that can't be parsed.
    pub fault: Option<String>,
    /// The records that this release supports, by type, largest total first.
    pub types: Vec<Usage>,
    /// The records of other releases, by type, largest total first.
    pub skipped: Vec<Usage>,
    /// The objects that a restore leaves out, or that behave differently afterwards.
    pub warnings: Vec<String>,
    /// The keys by prefix, largest total first; empty unless requested.
    pub keys: Vec<Usage>,
}

/// The number and size of a group of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The type or prefix that the records share.
    pub name: String,
    /// The number of records.
    pub count: u64,
    /// Their size in bytes, including the type bytes.
    pub size: u64,
}

/// Verifies an archive and counts its contents.
///
/// # Errors
/// If the archive is invalid. For a valid archive with invalid state, the [`Report`] has a `fault` instead.
pub fn inspect(input: impl Read, options: &Options) -> Result<Report, ArchiveError> {
    thread::scope(|scope| {
        let (to_counting, counting) = pipe();
        let (to_judging, judging) = pipe();
        let counting = scope.spawn(move || count(counting, options));
        let judging = scope.spawn(move || verify_state(judging));
        let contents = archive::unpack(input, &mut TeeWriter(to_counting, to_judging));
        // Joining resumes a thread's panic: that is a bug of this program, not a damaged file.
        let counts = join_thread(counting);
        let verdict = join_thread(judging);
        let Contents { meta, state_size } = contents?;
        let (types, skipped) = counts
            .kinds
            .into_iter()
            .partition::<Vec<_>, _>(|(byte, _, _)| RecordKind::from_byte(*byte).is_some());
        let fault = meta.check_restorable(state_size).err().map(|error| error.to_string());
        Ok(Report {
            meta,
            state_size,
            fault: fault.or_else(|| verdict.as_ref().err().map(ToString::to_string)),
            memory_size: verdict.as_ref().ok().map(|verified| verified.memory_bytes),
            warnings: verdict.map(|verified| verified.warnings).unwrap_or_default(),
            types: sorted(types.into_iter().map(named)),
            skipped: sorted(skipped.into_iter().map(named)),
            keys: sorted(counts.keys),
        })
    })
}

/// Verifies an archive like [`inspect`] without counting, and returns the first reason why a restore would reject it.
///
/// # Errors
/// If the archive is invalid.
pub fn find_fault(input: impl Read) -> Result<Option<String>, ArchiveError> {
    let (contents, verdict) =
        unpack(input, |state| state::archive::verify(state, UnknownRecords::Skip));
    let Contents { meta, state_size } = contents?;
    let fault = meta.check_restorable(state_size).err().map(|error| error.to_string());
    Ok(fault.or_else(|| verdict.err().map(|error| error.to_string())))
}

fn named((byte, count, size): (u8, u64, u64)) -> Usage {
    Usage { name: TypeName(byte).to_string(), count, size }
}

fn sorted(tallies: impl IntoIterator<Item = Usage>) -> Vec<Usage> {
    let mut tallies: Vec<Usage> = tallies.into_iter().collect();
    tallies.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.name.cmp(&b.name)));
    tallies
}

/// Verifies the state like a restore, with a further warning for a redacted one.
fn verify_state(mut state: PipeReader) -> Result<Verified, StateError> {
    let verdict = state::archive::verify(&mut state, UnknownRecords::Skip);
    state.drain();
    verdict.map(|mut verified| {
        verified
            .warnings
            .extend(verified.provenance.is_redacted.then(|| crate::digest::REDACTED.to_owned()));
        verified
    })
}

#[derive(Debug)]
struct Counts {
    /// The type byte, count and size of each type that occurs.
    kinds: Vec<(u8, u64, u64)>,
    keys: Vec<Usage>,
}

fn count(mut state: PipeReader, options: &Options) -> Counts {
    let mut by_kind = [(0_u64, 0_u64); 256];
    let mut prefixes = Prefixes::default();
    // An error only ends the count; `verify_state` reports it.
    let _: Result<(), RecordError> = (|| {
        let mut records = RecordReader::open(&mut state)?;
        // The size of the header is added to the first record.
        let mut header_size = records.header().len() as u64;
        while let Some(record) = records.next_record()? {
            let size = 1 + record.bytes.len() as u64 + std::mem::take(&mut header_size);
            let (count, sum) = &mut by_kind[usize::from(record.kind)];
            *count += 1;
            *sum += size;
            if let Some(details) = &options.keys
                && record.kind == RecordKind::Kvs.byte()
                && let Ok(key) = key_of(record.bytes)
                && key.starts_with(&details.filter)
            {
                prefixes.add(prefix(key, details.depth), size);
            }
        }
        Ok(())
    })();
    state.drain();
    Counts {
        kinds: (0..=u8::MAX)
            .zip(by_kind)
            .filter(|(_, (count, _))| *count > 0)
            .map(|(byte, (count, size))| (byte, count, size))
            .collect(),
        keys: prefixes.into_tallies(),
    }
}

fn key_of(record: &[u8]) -> Result<&[u8], DecodeError> {
    // The fields in Consul 0.7.1's order, up to the key.
    const FIELDS: &[&str] = &["LockIndex", "Key"];
    let mut key: &[u8] = &[];
    Decoder::new(record).fields(FIELDS, |value, field| {
        if field == 1 {
            key = value.raw()?;
            Ok(())
        } else {
            value.skip()
        }
    })?;
    Ok(key)
}

/// Returns the first `depth` components of a key.
fn prefix(key: &[u8], depth: usize) -> &[u8] {
    let end = key.iter().enumerate().filter(|(_, byte)| **byte == b'/').nth(depth.max(1) - 1);
    match end {
        Some((end, _)) => &key[..end],
        None => key,
    }
}

/// Counts keys by prefix, with bounded memory.
#[derive(Debug, Default)]
struct Prefixes {
    counts: HashMap<Box<[u8]>, (u64, u64)>,
    names_size: usize,
    /// The count and size of keys whose prefix didn't fit.
    others: (u64, u64),
}

impl Prefixes {
    /// The maximum memory for prefixes, including the overhead of the map.
    const SIZE_MAX: usize = 64 << 20;
    /// The estimated overhead per prefix.
    const OVERHEAD: usize = 64;

    fn add(&mut self, name: &[u8], size: u64) {
        let (count, sum) = if let Some(known) = self.counts.get_mut(name) {
            known
        } else if self.names_size + name.len() + Self::OVERHEAD <= Self::SIZE_MAX {
            self.names_size += name.len() + Self::OVERHEAD;
            self.counts.entry(name.into()).or_default()
        } else {
            &mut self.others
        };
        *count += 1;
        *sum += size;
    }

    fn into_tallies(self) -> Vec<Usage> {
        let others = (self.others.0 > 0).then(|| Usage {
            name: "(other prefixes)".to_owned(),
            count: self.others.0,
            size: self.others.1,
        });
        let known = self.counts.into_iter().map(|(name, (count, size))| Usage {
            name: String::from_utf8_lossy(&name).into_owned(),
            count,
            size,
        });
        known.chain(others).collect()
    }
}

/// Writes the same bytes to two pipes.
struct TeeWriter(SyncSender<Bytes>, SyncSender<Bytes>);

impl Write for TeeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes);
        self.0.send(piece.clone()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.1.send(piece).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    fn fixture(name: &str) -> Vec<u8> {
        fs::read(
            PathBuf::from(env!("CARGO_MANIFEST_DIR"))
                .join("../../../fixtures/snapshots")
                .join(name),
        )
        .unwrap()
    }

    fn shown(tallies: &[Usage]) -> Vec<(&str, u64, u64)> {
        tallies.iter().map(|tally| (tally.name.as_str(), tally.count, tally.size)).collect()
    }

    /// Computes count and size per type from the records that another decoder extracted from the same file.
    fn expected(lines: &str) -> Vec<(String, u64, u64)> {
        let mut kinds: Vec<(String, u64, u64)> = Vec::new();
        let mut header = 0;
        for line in lines.lines() {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            let Some(byte) = line["TypeByte"].as_u64() else {
                header = line["Len"].as_u64().unwrap_or(header);
                continue;
            };
            let name = TypeName(u8::try_from(byte).unwrap()).to_string();
            // Those lengths don't include the type byte.
            let size = 1 + line["Len"].as_u64().unwrap() + std::mem::take(&mut header);
            match kinds.iter_mut().find(|(known, _, _)| *known == name) {
                Some((_, count, sum)) => (*count, *sum) = (*count + 1, *sum + size),
                None => kinds.push((name, 1, size)),
            }
        }
        kinds.sort_by(|a, b| b.2.cmp(&a.2).then_with(|| a.0.cmp(&b.0)));
        kinds
    }

    #[test]
    fn counts_what_another_decoder_counts() {
        for name in ["full-0.7.1", "empty", "three-servers", "from-1.4.0"] {
            let report =
                inspect(&fixture(&format!("{name}.snap"))[..], &Options::default()).unwrap();
            let lines = String::from_utf8(fixture(&format!("{name}.decoded.jsonl"))).unwrap();
            let (known, unknown): (Vec<_>, Vec<_>) =
                expected(&lines).into_iter().partition(|(kind_name, _, _)| {
                    report.types.iter().any(|tally| tally.name == *kind_name)
                });
            let known: Vec<_> = known.iter().map(|(n, c, s)| (n.as_str(), *c, *s)).collect();
            let unknown: Vec<_> = unknown.iter().map(|(n, c, s)| (n.as_str(), *c, *s)).collect();
            assert_eq!(shown(&report.types), known, "{name}");
            assert_eq!(shown(&report.skipped), unknown, "{name}");
            let total: u64 =
                report.types.iter().chain(&report.skipped).map(|tally| tally.size).sum();
            assert_eq!(total, report.state_size, "{name}");
        }
        let newer = inspect(&fixture("from-1.4.0.snap")[..], &Options::default()).unwrap();
        assert!(newer.types.iter().any(|tally| tally.name == "ACLToken"), "{newer:?}");
    }

    #[test]
    fn counts_keys_by_prefix() {
        let keys = |depth, filter: &str| {
            let details = KeyDetails { depth, filter: filter.as_bytes().to_vec() };
            inspect(&fixture("large-10k.snap")[..], &Options { keys: Some(details) }).unwrap().keys
        };
        let all: u64 = keys(1, "").iter().map(|tally| tally.count).sum();
        assert!(all >= 10_000, "{all}");
        assert_eq!(all, keys(9, "").iter().map(|tally| tally.count).sum::<u64>());
        let first = keys(1, "").remove(0).name;
        assert!(keys(2, &first).iter().all(|tally| tally.name.starts_with(&first)));
        assert!(keys(2, "no such prefix").is_empty());
    }

    #[test]
    fn prefixes() {
        let cases = [
            ("a", 2, "a"),
            ("a/b", 1, "a"),
            ("a/b/c", 2, "a/b"),
            ("a/b/", 2, "a/b"),
            ("/a", 1, ""),
            ("a//b", 2, "a/"),
            ("a", 0, "a"),
        ];
        for (key, depth, expected) in cases {
            assert_eq!(prefix(key.as_bytes(), depth), expected.as_bytes(), "{key} {depth}");
        }
    }

    #[test]
    fn a_flood_of_prefixes_is_bounded() {
        let mut prefixes = Prefixes::default();
        let long = vec![b'x'; 1 << 20];
        for number in 0..66_u8 {
            prefixes.add(&[&long[..], &[number]].concat(), 1);
        }
        assert!(prefixes.names_size <= Prefixes::SIZE_MAX);
        let tallies = prefixes.into_tallies();
        assert!(tallies.iter().any(|tally| tally.name == "(other prefixes)"));
        assert_eq!(tallies.iter().map(|tally| tally.count).sum::<u64>(), 66);
    }

    /// Compares the verdict on each edge case with the recorded one of Consul 0.7.1, and never panics.
    #[test]
    fn judges_the_edge_files_as_the_original_does() {
        let observed: serde_json::Value =
            serde_json::from_slice(&fixture("edge/observed-0.7.1.json")).unwrap();
        let observed = observed.as_object().unwrap();
        assert!(observed.len() > 50);
        // These texts come from Go's standard library or depend on random choices.
        let own_text = ["reject-meta-not-json", "reject-gzip-of-nothing", "reject-missing-sums"];
        // These are rejected on purpose.
        let stricter = ["accept-cut-gzip-trailer", "accept-junk-after-gzip"];
        // Consul 0.7.1 rejects these because of a bug.
        let quirks = ["quirk-meta-object-512", "quirk-meta-object-1536"];
        let mut seen = 0;
        for (name, observation) in observed {
            let bytes = fixture(&format!("edge/{name}.snap"));
            let judged =
                inspect(&bytes[..], &Options::default()).map_err(|reason| reason.to_string());
            let line = observation["inspect_stdout_first_line"].as_str().unwrap();
            let refusal = line.strip_prefix("Error verifying snapshot: ");
            let name = name.as_str();
            if stricter.contains(&name) {
                judged.unwrap_err();
            } else if quirks.contains(&name) {
                judged.unwrap();
            } else if let Some(refusal) = refusal {
                let reason = judged.unwrap_err();
                if !own_text.contains(&name) {
                    // The recorded lines are truncated.
                    assert!(reason.starts_with(refusal), "{name}: {reason:?} is not {refusal:?}");
                }
            } else {
                judged.unwrap_or_else(|reason| panic!("{name}: {reason}"));
            }
            seen += 1;
        }
        assert_eq!(seen, observed.len());
    }

    #[test]
    fn names_what_a_restore_would_refuse() {
        let observed: serde_json::Value =
            serde_json::from_slice(&fixture("edge/observed-0.7.1.json")).unwrap();
        for name in observed.as_object().unwrap().keys() {
            let Ok(report) =
                inspect(&fixture(&format!("edge/{name}.snap"))[..], &Options::default())
            else {
                continue;
            };
            assert_eq!(
                report.fault.is_some(),
                (name.starts_with("crash-") && name != "crash-bad-template")
                    || name.starts_with("reject-"),
                "{name}: {:?}",
                report.fault
            );
        }
        let report = |name: &str| inspect(&fixture(name)[..], &Options::default()).unwrap();
        let cut = report("edge/crash-state-truncated.snap");
        assert!(cut.fault.unwrap().starts_with("unexpected EOF (record "));
        assert!(!cut.types.is_empty());
        let unknown = report("edge/crash-unknown-type-99.snap");
        assert_eq!(unknown.skipped[0].name, "Unknown(99)");
        assert!(unknown.fault.unwrap().starts_with("Unrecognized msg type: [99]"));
        assert_eq!(report("from-1.4.0.snap").fault, None);
    }

    #[test]
    fn every_cut_is_refused() {
        let bytes = fixture("three-servers.snap");
        for end in 0..bytes.len() {
            inspect(&bytes[..end], &Options::default()).unwrap_err();
        }
    }
}
