//! Writes a Raft directory from which HashiCorp's servers start.
//!
//! The layout is that of `file_snapshot.go` in hashicorp/raft, `bolt_store.go` in raft-boltdb, and `page.go` and `db.go` in Bolt. The
//! database has one key and is never read here, which doesn't justify a library.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek as _};
use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};
use wire::archive::{self, Configuration, Meta, Suffrage};

use super::freeze::Server;

const PAGE_SIZE: u32 = 4096;

/// The kinds of pages.
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// Replaces `raft` with a directory that has this snapshot, and these voters.
///
/// With a `term` above all that the servers have had, one that keeps its former directory can't win an election.
pub(super) fn write(raft: &Path, snapshot: File, servers: &[Server], term: u64) -> io::Result<()> {
    let staging = tempfile::tempdir_in(raft.parent().unwrap_or(raft))?;
    let mut state = tempfile::NamedTempFile::new_in(&staging)?;
    let mut writer = BufWriter::new(&mut state);
    let Meta { index, size, .. } =
        archive::unpack(snapshot, &mut writer).map_err(io::Error::other)?.meta;
    writer.into_inner()?.rewind()?;
    let mut checksum = Digest::new(CrcAlgorithm::Crc64Xz);
    io::copy(&mut state, &mut checksum)?;

    let id = format!("{term}-{index}-1");
    let folder = staging.path().join("snapshots").join(&id);
    let voter = |it: &Server| archive::Server {
        suffrage: Suffrage::VOTER,
        id: it.id.clone(),
        address: it.address.clone(),
    };
    let configuration = Configuration { servers: servers.iter().map(voter).collect() };
    let meta = serde_json::json!({
        "Version": 1, "ID": id, "Index": index, "Term": term, "Size": size,
        "Configuration": configuration, "ConfigurationIndex": 1,
        "CRC": base64_simd::STANDARD.encode_to_string(checksum.finalize().to_be_bytes()),
    });
    fs::create_dir_all(&folder)?;
    state.persist(folder.join("state.bin"))?;
    fs::write(folder.join("meta.json"), meta.to_string())?;
    // Without the database, terms would begin at 0 again, and a server that has only the snapshot would outrank those with later entries.
    fs::write(staging.path().join("raft.db"), database(term))?;
    if raft.exists() {
        fs::remove_dir_all(raft)?;
    }
    fs::rename(staging.keep(), raft)
}

/// Returns a database whose bucket `conf` has the current term. Bolt uses the machine's byte order, here little-endian.
fn database(term: u64) -> Vec<u8> {
    let (free_list, root, bucket, end) = (2, 3, 4, 5_u64);
    let meta = |transaction: u64| {
        let (magic, version, flags, sequence) = (0xED0C_DAED, 2, 0, 0);
        let mut bytes = [magic, version, PAGE_SIZE, flags].map(u32::to_le_bytes).concat();
        bytes.extend([root, sequence, free_list, end, transaction].map(u64::to_le_bytes).concat());
        let fnv_1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3);
        bytes.extend(bytes.iter().fold(0xCBF2_9CE4_8422_2325, fnv_1a).to_le_bytes());
        bytes
    };
    [
        page(0, META, 0, &meta(0)),
        page(1, META, 0, &meta(1)),
        page(free_list, FREE_LIST, 0, &[]),
        page(root, LEAF, 1, &element(true, b"conf", &[bucket, 0].map(u64::to_le_bytes).concat())),
        page(bucket, LEAF, 1, &element(false, b"CurrentTerm", &term.to_be_bytes())),
    ]
    .concat()
}

fn page(id: u64, kind: u16, elements: u16, content: &[u8]) -> Vec<u8> {
    let overflow = [0; 4];
    let mut page =
        [&id.to_le_bytes()[..], &kind.to_le_bytes(), &elements.to_le_bytes(), &overflow, content]
            .concat();
    page.resize(PAGE_SIZE as usize, 0);
    page
}

/// Returns the only element of a leaf. Its key follows its header of 16 bytes.
fn element(is_bucket: bool, key: &[u8], value: &[u8]) -> Vec<u8> {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("it fits into a page");
    let header = [is_bucket.into(), 16, length(key), length(value)].map(u32::to_le_bytes).concat();
    [&header[..], key, value].concat()
}
