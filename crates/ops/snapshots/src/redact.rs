//! Removes secrets from a snapshot, so that it can be shared for support; `docs/reference/snapshots.md` describes this for operators.
//!
//! | kept | redacted |
//! | --- | --- |
//! | names of nodes, services, checks, keys, sessions, queries and tokens; addresses, ports, ids of sessions and queries | |
//! | keys, their flags, locks and indexes | values: as many `x` as there were bytes |
//! | status of checks | output, notes and the strings in definitions of checks: as many `x` |
//! | policies and roles; of tokens all but the secret, and the accessor of a chosen one | secret ids, also in queries: replaced by the same random id everywhere; `anonymous` is kept |
//! | tags; of a tag such as `version=2` the part before the `=` | the part after it, and metadata values: a short hash, the same for equal values |
//! | metadata of the snapshot, coordinates, tombstones | records of types that this release doesn't know, since they may contain secrets |
//!
//! Replacements are hashes with a random salt that is discarded, so secrets can't be guessed by trying, and equal values have
//! different replacements in different files.
//! The result is a valid snapshot: it can be inspected and compared. Its header has a mark, by which a cluster with data refuses it.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read, Write};

use data_encoding::HEXLOWER;
use model::{ANONYMOUS, AclToken, Check, DefinitionValue, KvParts, Text, TextMap, Uuid};
use rand::Rng;
use sha2::{Digest, Sha256};
use state::archive::{Header, Record, RecordFilter, RecordValidator};
use wire::archive::{Contents, Meta};
use wire::msgpack::RecordReader;
use zeroize::Zeroizing;

use crate::items::{SnapshotError, rejection};
use crate::pipe::{PipeReader, repack, unpack};

/// The result of redacting a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redacted {
    /// The archive's metadata, unchanged but for the size.
    pub meta: Meta,
    /// The number of omitted records of unknown types, by type byte; [`state::archive::TypeName`] names them.
    pub omitted: BTreeMap<u8, u64>,
}

/// Why redacting a snapshot failed.
#[derive(Debug, thiserror::Error)]
pub enum RedactError {
    /// The snapshot is invalid or can't be read.
    #[error(transparent)]
    Unreadable(#[from] SnapshotError),
    /// The result can't be written.
    #[error("cannot write the redacted snapshot: {0}")]
    Write(#[from] io::Error),
}

/// Writes a copy of a snapshot without its secrets; the module documentation lists them.
///
/// `output` is written only after all of `input` was read and verified. Until then the redacted state is in an unnamed temporary
/// file; the original state is never written to disk.
///
/// # Errors
/// If `input` is invalid or can't be read, or `output` can't be written. Any output is then incomplete.
pub fn redact(input: impl Read, output: impl Write) -> Result<Redacted, RedactError> {
    let mut scratch = tempfile::tempfile()?;
    let state = BufWriter::with_capacity(256 << 10, &mut scratch);
    let (contents, rewritten) = unpack(input, |records| rewrite(records, state));
    let Contents { meta, .. } = contents.map_err(SnapshotError::from)?;
    let omitted = rewritten?;
    Ok(Redacted { meta: repack(scratch, meta, output)?, omitted })
}

/// Writes the redacted state, and returns the number of omitted records by type.
fn rewrite(state: &mut PipeReader, mut out: impl Write) -> Result<BTreeMap<u8, u64>, RedactError> {
    let mut reader = RecordReader::open(state).map_err(SnapshotError::state)?;
    let mut rules = RecordValidator::default();
    let mut redactor = Redactor::new();
    let mut omitted = BTreeMap::new();
    let mut bytes = Vec::new();
    let header = Header::decode(reader.header()).map_err(SnapshotError::state)?;
    // Guesses of a secret could be tested against the hashes of deleted tokens.
    Header { is_redacted: true, removed_tokens: Text::default(), ..header }.encode(&mut bytes);
    out.write_all(&bytes)?;
    let mut filter = RecordFilter::default();
    while let Some(record) = reader.next_record().map_err(SnapshotError::state)? {
        if !filter.keeps(&record).map_err(SnapshotError::state)? {
            *omitted.entry(record.kind).or_default() += 1;
            continue;
        }
        let mut taken = rules
            .validate(record.kind, record.bytes)
            .map_err(|refusal| rejection(&record, refusal))?;
        bytes.clear();
        redactor.redact_record(&mut taken, &mut bytes);
        out.write_all(&bytes)?;
    }
    out.flush()?;
    Ok(omitted)
}

/// Replaces secrets, consistently within one snapshot.
struct Redactor {
    salt: Zeroizing<[u8; 32]>,
    /// A buffer of `x`, as long as the longest value so far.
    filler: Vec<u8>,
}

impl Redactor {
    fn new() -> Self {
        let mut salt = Zeroizing::new([0; 32]);
        rand::rng().fill_bytes(&mut *salt);
        Self { salt, filler: Vec::new() }
    }

    /// Writes a record with its secrets replaced.
    fn redact_record(&mut self, record: &mut Record<'_>, out: &mut Vec<u8>) {
        match record {
            Record::Register(registration) => {
                self.redact_values(&mut registration.node.meta, false);
                if let Some(service) = &mut registration.service {
                    self.redact_values(&mut service.meta, false);
                    self.redact_tags(service.tags.as_deref_mut(), false);
                }
                registration.checks.iter_mut().for_each(|check| self.redact_check(check));
            }
            Record::Kv(entry) => {
                let covered = KvParts { value: self.filler(entry.value.len()), ..*entry };
                return Record::Kv(covered).encode(out);
            }
            Record::Acl(row) => self.redact_acl(row),
            Record::Query(row) => {
                let is_template = !row.template.kind.is_empty();
                row.token = self.redact_token(&row.token);
                self.redact_tags(row.service.tags.as_deref_mut(), is_template);
                self.redact_values(&mut row.service.node_meta, is_template);
                if let Some(details) = &mut row.service.details {
                    self.redact_values(&mut details.service_meta, is_template);
                }
            }
            Record::AuthMethod(row) => row.hide_secret(),
            // Without its keys, an authority could not be restored.
            Record::Trust(_) => return,
            Record::BindingRule(_)
            | Record::Session(_)
            | Record::AclPolicy(_)
            | Record::AclRole(_)
            | Record::Tombstone(..)
            | Record::Coordinates(_)
            | Record::ReplicatedKey(_) => {}
        }
        record.encode(out);
    }

    fn redact_acl(&self, row: &mut AclToken) {
        if row.has_chosen_secret()
            && let Some(details) = &mut row.details
        {
            details.accessor = Uuid::from_bytes(self.hash(b"accessor", &row.id));
        }
        row.id = self.redact_token(&row.id);
    }

    /// URLs, headers, bodies and arguments in a definition may contain credentials.
    fn redact_check(&mut self, check: &mut Check) {
        let mut cover = |text: &mut Text| *text = Text::from(self.filler(text.len()));
        cover(&mut check.notes);
        cover(&mut check.output);
        let mut definition = check.definition().clone();
        for value in definition.values_mut() {
            match value {
                DefinitionValue::Text(text) => cover(text),
                DefinitionValue::List(list) => list.iter_mut().for_each(&mut cover),
                DefinitionValue::Header(header) => {
                    header.values_mut().flatten().for_each(&mut cover)
                }
                DefinitionValue::Flag(_)
                | DefinitionValue::Size(_)
                | DefinitionValue::Duration(_) => {}
            }
        }
        check.set_definition(definition);
    }

    /// Returns the replacement for the secret id of a token.
    fn redact_token(&self, token: &Text) -> Text {
        if token.is_empty() || *token == ANONYMOUS {
            return token.clone();
        }
        Text::from(Uuid::from_bytes(self.hash(b"token", token)).to_string())
    }

    fn redact_values(&self, pairs: &mut TextMap, is_template: bool) {
        for value in pairs.values_mut() {
            *value = self.redact_value(value, is_template);
        }
    }

    fn redact_tags(&self, tags: Option<&mut [Text]>, is_template: bool) {
        for tag in tags.into_iter().flatten() {
            if let Some(at) = tag.iter().position(|byte| *byte == b'=') {
                let (name, value) = tag.split_at(at + 1);
                *tag = Text::from([name, &self.redact_value(value, is_template)].concat());
            }
        }
    }

    /// Returns the replacement for a tag or metadata value. Equal values have equal replacements, so filters still match.
    fn redact_value(&self, value: &[u8], is_template: bool) -> Text {
        // Template variables aren't secret, and the query depends on them.
        if value.is_empty() || (is_template && value.windows(2).any(|pair| pair == b"${")) {
            return Text::from(value);
        }
        Text::from(HEXLOWER.encode(&self.hash(b"value", value)[..6]))
    }

    fn hash(&self, kind: &[u8], secret: &[u8]) -> [u8; 16] {
        let hash = Sha256::new()
            .chain_update(*self.salt)
            .chain_update(kind)
            .chain_update([0])
            .chain_update(secret);
        let mut half = [0; 16];
        half.copy_from_slice(&hash.finalize()[..16]);
        half
    }

    fn filler(&mut self, len: usize) -> &[u8] {
        if self.filler.len() < len {
            self.filler.resize(len, b'x');
        }
        &self.filler[..len]
    }
}

#[cfg(test)]
mod tests {
    use model::{
        Node, PreparedQuery, QueryDetails, QueryService, QueryTemplate, Registration, Service,
    };

    use super::*;
    use crate::fixtures::{archive_of, sound};

    fn redacted(archive: &[u8]) -> (Vec<u8>, Redacted) {
        let mut out = Vec::new();
        let redacted = redact(archive, &mut out).unwrap();
        (out, redacted)
    }

    fn state(archive: &[u8]) -> Vec<u8> {
        let mut state = Vec::new();
        wire::archive::unpack(archive, &mut state).unwrap();
        state
    }

    /// Calls `each` for the records of a state.
    fn each_record(state: &[u8], mut each: impl FnMut(Record<'_>)) {
        let mut reader = RecordReader::open(state).unwrap();
        let mut rules = RecordValidator::default();
        let mut filter = RecordFilter::default();
        while let Some(record) = reader.next_record().unwrap() {
            if filter.keeps(&record).unwrap() {
                each(rules.validate(record.kind, record.bytes).unwrap());
            }
        }
    }

    /// Returns the secrets of a state, and its records without them.
    fn secrets_and_rest(state: &[u8]) -> (Vec<Vec<u8>>, Vec<u8>) {
        let (mut secrets, mut rest) = (Vec::new(), Vec::new());
        let mut covered = Vec::new();
        each_record(state, |mut record| {
            let mut add = |secret: &[u8]| secrets.push(secret.to_vec());
            match &mut record {
                Record::Register(registration) => {
                    for check in &mut registration.checks {
                        add(&std::mem::take(&mut check.output));
                        add(&std::mem::take(&mut check.notes));
                    }
                }
                Record::Kv(entry) => add(std::mem::take(&mut entry.value)),
                Record::Acl(row) if row.id != ANONYMOUS => add(&std::mem::take(&mut row.id)),
                Record::Query(row) => add(&std::mem::take(&mut row.token)),
                _ => {}
            }
            covered.clear();
            record.encode(&mut covered);
            rest.extend_from_slice(&covered);
        });
        // Shorter ones may occur by chance.
        secrets.retain(|secret| secret.len() >= 6);
        (secrets, rest)
    }

    fn holds(state: &[u8], text: &[u8]) -> bool {
        memchr::memmem::find(state, text).is_some()
    }

    #[test]
    fn check_definitions_lose_their_strings() {
        let checks = vec![testkit::catalog::defined_check(Check::default())];
        let registration = model::Registration { checks, ..Default::default() };
        let mut bytes = Vec::new();
        Redactor::new().redact_record(&mut Record::Register(registration), &mut bytes);
        let text = String::from_utf8_lossy(&bytes);
        let kept = ["X-Key", "s3cret", "db.example", "ping"].map(|word| text.contains(word));
        assert_eq!(kept, [true, false, false, false]);
    }

    #[test]
    fn accessors_that_could_reveal_a_secret_are_replaced() {
        let accessor = Uuid::from_u128(300);
        for (id, is_kept) in [("root", false), ("0e4c0b04-7d5c-4a5f-9a4d-4a1a4f5b3e11", true)] {
            let mut row = AclToken { id: id.into(), ..AclToken::default() }.with_accessor(accessor);
            Redactor::new().redact_acl(&mut row);
            assert_eq!(row.details.unwrap().accessor == accessor, is_kept, "{id}");
        }
    }

    #[test]
    fn nothing_secret_is_left_and_the_rest_stays() {
        let mut searched = 0;
        for (name, archive) in sound() {
            let (out, redacted) = redacted(&archive);
            let (before, after) = (
                crate::verify_restore(&archive[..]).unwrap(),
                crate::verify_restore(&out[..]).unwrap(),
            );
            assert_eq!(before.digest.counts, after.digest.counts, "{name}");
            assert_eq!(redacted.meta, after.meta, "{name}");
            let same_size = Meta { size: before.meta.size, ..after.meta };
            assert_eq!(same_size, before.meta, "{name}");

            let (secrets, rest) = secrets_and_rest(&state(&archive));
            let after = state(&out);
            // A value may also occur elsewhere, for example as the name of a service.
            let secrets: Vec<_> = secrets
                .into_iter()
                .filter(|secret| !holds(&rest, secret))
                // Some values are identical to their replacement.
                .filter(|secret| secret.iter().any(|byte| *byte != b'x'))
                .take(300)
                .collect();
            for secret in &secrets {
                let text = String::from_utf8_lossy(secret);
                assert!(!holds(&after, secret), "{name}: {text}");
            }
            searched += secrets.len();
        }
        assert!(searched > 300, "{searched}");
    }

    #[test]
    fn a_redacted_snapshot_has_the_keys_and_lengths_of_before() {
        for (name, archive) in sound() {
            let shape = |state: &[u8]| {
                let mut keys = Vec::new();
                each_record(state, |record| {
                    if let Record::Kv(entry) = record {
                        keys.push((
                            entry.key.to_vec(),
                            entry.value.len(),
                            entry.flags,
                            entry.lock_index,
                            entry.session,
                            entry.create_index,
                            entry.modify_index,
                        ));
                    }
                });
                keys
            };
            assert_eq!(shape(&state(&archive)), shape(&state(&redacted(&archive).0)), "{name}");
        }
    }

    #[test]
    fn unknown_data_is_omitted() {
        let archive = crate::fixtures::snapshot("from-1.4.0.snap");
        let (out, redacted) = redacted(&archive);
        let report = crate::inspect(&archive[..], &crate::Options::default()).unwrap();
        let skipped: u64 = report.skipped.iter().map(|tally| tally.count).sum();
        assert!(skipped > 0);
        // A sidecar proxy and its two checks are omitted too.
        assert_eq!(redacted.omitted.values().sum::<u64>(), skipped + 3);
        let report = crate::inspect(&out[..], &crate::Options::default()).unwrap();
        assert!(report.skipped.is_empty() && report.fault.is_none());
    }

    /// Equal tokens, tags and metadata values stay equal, and have different replacements in another file.
    #[test]
    fn equal_secrets_are_redacted_equally_within_a_file() {
        let token = "0e4c0b04-7d5c-4a5f-9a4d-4a1a4f5b3e11";
        let texts = |texts: &[&str]| Some(texts.iter().map(|text| Text::from(*text)).collect());
        let meta = TextMap::from([(Text::from("rack"), Text::from("secret rack"))]);
        let archive = archive_of(&[
            Record::Register(Registration {
                node: Node { name: Text::from("web1"), meta: meta.clone(), ..Node::default() },
                service: Some(Service {
                    id: Text::from("web"),
                    name: Text::from("web"),
                    tags: texts(&["v1", "auth=user:password", "="]),
                    meta: meta.clone(),
                    ..Service::default()
                }),
                checks: Vec::new(),
                ..Default::default()
            }),
            Record::Acl(AclToken {
                id: Text::from(token),
                rules: Text::from("key \"\" { policy = \"read\" }"),
                ..AclToken::default()
            }),
            Record::Acl(AclToken { id: Text::from(ANONYMOUS), ..AclToken::default() }),
            Record::Query(PreparedQuery {
                id: Uuid::from_u128(7),
                name: Text::from("query"),
                token: Text::from(token),
                template: QueryTemplate {
                    kind: "name_prefix_match".into(),
                    regexp: Text::default(),
                },
                service: QueryService {
                    service: Text::from("web"),
                    tags: texts(&["v1", "auth=user:password", "!old=${name.full}"]),
                    node_meta: meta,
                    ..QueryService::default()
                },
                ..PreparedQuery::default()
            }),
        ]);
        let mut ids = Vec::new();
        for _ in 0..2 {
            let (out, _) = redacted(&archive);
            let (mut tokens, mut tags, mut metas) = (Vec::new(), Vec::new(), Vec::new());
            each_record(&state(&out), |record| match record {
                Record::Register(registration) => {
                    let service = registration.service.unwrap();
                    tags.push(service.tags.unwrap());
                    metas.extend([registration.node.meta, service.meta]);
                }
                Record::Acl(row) => tokens.push(row.id),
                Record::Query(row) => {
                    tokens.push(row.token);
                    tags.push(row.service.tags.unwrap());
                    metas.push(row.service.node_meta);
                }
                _ => {}
            });
            assert_eq!(tokens[0], tokens[2]);
            assert_eq!(tokens[1], ANONYMOUS);
            assert_ne!(tokens[0], token);
            assert_eq!(tokens[0].len(), 36);
            assert_eq!(tags[0][..2], tags[1][..2]);
            assert_eq!(tags[0][0], "v1");
            assert_eq!(tags[0][2], "=");
            assert!(tags[0][1].starts_with(b"auth=") && !tags[0][1].ends_with(b"password"));
            assert_eq!(tags[1][2], "!old=${name.full}");
            assert!(metas.iter().all(|other| *other == metas[0]));
            assert!(metas[0].values().all(|value| *value != "secret rack"));
            ids.push(tokens.remove(0));
        }
        assert_ne!(ids[0], ids[1]);
    }

    #[test]
    fn values_with_variables_are_redacted_outside_of_templates() {
        let tags = Some(vec![Text::from("url=user:password@${host}")]);
        let meta = TextMap::from([(Text::from("url"), Text::from("user:password@${host}"))]);
        let details = QueryDetails { service_meta: meta.clone(), ..QueryDetails::default() };
        let archive = archive_of(&[
            Record::Register(Registration {
                node: Node { name: Text::from("web1"), meta: meta.clone(), ..Node::default() },
                service: Some(Service {
                    id: Text::from("web"),
                    name: Text::from("web"),
                    tags: tags.clone(),
                    meta: meta.clone(),
                    ..Service::default()
                }),
                checks: Vec::new(),
                ..Default::default()
            }),
            Record::Query(PreparedQuery {
                id: Uuid::from_u128(7),
                service: QueryService {
                    tags,
                    node_meta: meta,
                    details: details.if_set(),
                    ..QueryService::default()
                },
                ..PreparedQuery::default()
            }),
        ]);
        let (out, _) = redacted(&archive);
        let text = String::from_utf8_lossy(&state(&out)).into_owned();
        assert!(text.contains("ServiceMeta") && !text.contains("password"), "{text}");
    }

    #[test]
    fn a_damaged_archive_produces_no_output() {
        let archive = crate::fixtures::snapshot("three-servers.snap");
        for end in 0..archive.len() {
            let mut out = Vec::new();
            redact(&archive[..end], &mut out).unwrap_err();
            assert!(out.is_empty());
        }
    }

    #[test]
    fn write_errors_are_reported() {
        struct Full(usize);
        impl Write for Full {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                match self.0.checked_sub(bytes.len()) {
                    None => Err(io::ErrorKind::StorageFull.into()),
                    Some(left) => {
                        self.0 = left;
                        Ok(bytes.len())
                    }
                }
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let archive = crate::fixtures::snapshot("full-0.7.1.snap");
        for room in [0, 10, 100, 1000] {
            let why = redact(&archive[..], Full(room)).unwrap_err();
            std::assert_matches!(why, RedactError::Write(_), "{why}");
        }
    }
}
