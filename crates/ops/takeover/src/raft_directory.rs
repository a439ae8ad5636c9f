//! Writes a Raft directory from which HashiCorp's servers start.
//!
//! The layout is that of `file_snapshot.go` in hashicorp/raft, `bolt_store.go` in raft-boltdb, and `page.go` and `db.go` in Bolt. The
//! database has two keys and is never read here, which doesn't justify a library.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek as _};
use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};
use wire::archive::{self, Configuration, Meta, Suffrage};

use crate::ticket::Voter;

const PAGE_SIZE: u32 = 4096;

/// The kinds of pages.
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// Replaces `raft` with a directory that has this snapshot, and these voters.
///
/// With a `term` above all that the servers have had, one that keeps its former directory can't win an election.
///
/// # Errors
/// Those of the file system, and [`io::ErrorKind::InvalidData`] if the snapshot can't be unpacked.
pub fn write(raft: &Path, snapshot: File, servers: &[Voter], term: u64) -> io::Result<()> {
    let parent = raft.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let staging = tempfile::tempdir_in(parent)?;
    let mut state = tempfile::NamedTempFile::new_in(&staging)?;
    let mut writer = BufWriter::new(&mut state);
    let unpacked = archive::unpack(snapshot, &mut writer);
    let Meta { index, size, .. } =
        unpacked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?.meta;
    writer.into_inner()?.rewind()?;
    let mut checksum = Digest::new(CrcAlgorithm::Crc64Xz);
    io::copy(&mut state, &mut checksum)?;

    let id = format!("{term}-{index}-1");
    let folder = staging.path().join("snapshots").join(&id);
    let voter = |it: &Voter| archive::Server {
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
    state.persist(folder.join("state.bin"))?.sync_all()?;
    // Without the database, terms would begin at 0 again, and a server that has only the snapshot would outrank those with later entries.
    let files = [
        (folder.join("meta.json"), meta.to_string().into_bytes()),
        (staging.path().join("raft.db"), database(index, term)),
    ];
    for (path, content) in files {
        fs::write(&path, content)?;
        File::open(path)?.sync_all()?;
    }
    for directory in folder.ancestors().take(3) {
        File::open(directory)?.sync_all()?;
    }
    // A crash must not leave a part of the former directory under this name.
    let discarded = tempfile::tempdir_in(parent)?;
    if raft.exists() {
        fs::rename(raft, discarded.path().join("raft"))?;
    }
    fs::rename(staging.keep(), raft)?;
    File::open(parent)?.sync_all()
}

/// Returns the term and the index of a directory that [`write()`] has made; `None` if there is no such directory.
///
/// # Errors
/// Those of the file system.
pub fn inspect(raft: &Path) -> io::Result<Option<(u64, u64)>> {
    let folder = match fs::read_dir(raft.join("snapshots")) {
        Ok(mut folders) => folders.next().transpose()?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    Ok(folder.and_then(|folder| {
        let name = folder.file_name();
        let mut numbers = name.to_str()?.split('-').map(|it| it.parse::<u64>().ok());
        Some((numbers.next()??, numbers.next()??))
    }))
}

/// Returns the entry at which the snapshot ends, as the `Log` of hashicorp/raft in MessagePack. Its type is `LogNoop`.
///
/// With an empty log, `maybeBootstrap` in Consul's `server_serf.go` obeys `bootstrap_expect`: it asks each server in gossip for its
/// peers, and waits a minute for one that is gone.
fn last_entry(index: u64, term: u64) -> Vec<u8> {
    let (index, term) = (index.to_be_bytes(), term.to_be_bytes());
    [&b"\x83\xa5Index\xcf"[..], &index, b"\xa4Term\xcf", &term, b"\xa4Type\x01"].concat()
}

/// Returns a database whose bucket `conf` has the current term, and `logs` the last entry. Bolt uses the machine's byte order, here
/// little-endian.
fn database(index: u64, term: u64) -> Vec<u8> {
    let (free_list, root, conf, logs, end) = (2, 3, 4, 5, 6_u64);
    let meta = |transaction: u64| {
        let (magic, version, flags, sequence) = (0xED0C_DAED, 2, 0, 0);
        let mut bytes = [magic, version, PAGE_SIZE, flags].map(u32::to_le_bytes).concat();
        bytes.extend([root, sequence, free_list, end, transaction].map(u64::to_le_bytes).concat());
        let fnv_1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3);
        bytes.extend(bytes.iter().fold(0xCBF2_9CE4_8422_2325, fnv_1a).to_le_bytes());
        bytes
    };
    let bucket = |page: u64| [page, 0].map(u64::to_le_bytes).concat();
    [
        page(0, META, 0, &meta(0)),
        page(1, META, 0, &meta(1)),
        page(free_list, FREE_LIST, 0, &[]),
        leaf(root, true, &[(b"conf", &bucket(conf)), (b"logs", &bucket(logs))]),
        leaf(conf, false, &[(b"CurrentTerm", &term.to_be_bytes())]),
        leaf(logs, false, &[(&index.to_be_bytes(), &last_entry(index, term))]),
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

/// Returns a leaf. The headers of all elements come first, each with the distance from itself to its key.
fn leaf(id: u64, has_buckets: bool, elements: &[(&[u8], &[u8])]) -> Vec<u8> {
    const HEADER_SIZE: usize = 16;
    let (mut headers, mut data) = (Vec::new(), Vec::new());
    for (number, (key, value)) in elements.iter().enumerate() {
        let distance = (elements.len() - number) * HEADER_SIZE + data.len();
        for field in [usize::from(has_buckets), distance, key.len(), value.len()] {
            headers.extend(u32::try_from(field).expect("it fits into a page").to_le_bytes());
        }
        data.extend([*key, *value].concat());
    }
    let count = u16::try_from(elements.len()).expect("they fit into a page");
    page(id, LEAF, count, &[headers, data].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the keys and values of a leaf, as `leafPageElement` in Bolt's `page.go` finds them.
    fn elements(database: &[u8], id: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        let page = &database[id * 4096..];
        let field = |at: usize| u32::from_le_bytes(page[at..at + 4].try_into().unwrap()) as usize;
        let element = |number: usize| {
            let header = 16 + 16 * number;
            let (key, rest) = page[header + field(header + 4)..].split_at(field(header + 8));
            (key.to_vec(), rest[..field(header + 12)].to_vec())
        };
        (0..usize::from(page[10])).map(element).collect()
    }

    #[test]
    fn the_database_has_the_term_and_a_log_that_ends_at_the_snapshot() {
        let database = database(77, 9);
        let bucket = |name: &[u8]| {
            let (_, value) = elements(&database, 3).into_iter().find(|it| it.0 == name).unwrap();
            elements(&database, usize::from(value[0]))
        };
        assert_eq!(bucket(b"conf"), [(b"CurrentTerm".to_vec(), 9_u64.to_be_bytes().to_vec())]);
        let entry =
            b"\x83\xa5Index\xcf\0\0\0\0\0\0\0\x4d\xa4Term\xcf\0\0\0\0\0\0\0\x09\xa4Type\x01";
        assert_eq!(bucket(b"logs"), [(77_u64.to_be_bytes().to_vec(), entry.to_vec())]);
    }
}
