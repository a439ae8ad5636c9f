//! Small files that are replaced atomically: the identity, the vote, the manifest, the marker of a lost tail.
//!
//! They don't use `platform::file`, because the simulation must be able to delay, fail and lose each step through [`Disk`].

use std::io;
use std::time::Duration;

use crate::disk::Disk;

/// The server's id and the cluster's name.
pub(crate) const IDENTITY_FILE: &str = "identity";
/// The last vote of this server.
pub(crate) const VOTE_FILE: &str = "vote";
/// The members that an operator recovered.
pub(crate) const RECOVERED_FILE: &str = "recovered";
/// The number of the newest log segment.
pub(crate) const MANIFEST_FILE: &str = "manifest";
/// Marker that exists while this server doesn't vote, because the tail of its log was lost.
pub(crate) const LOST_TAIL_FILE: &str = "lost-tail";
/// Marker beside [`LOST_TAIL_FILE`]: this server has peers, whatever the rest of its log says about members.
pub(crate) const NEEDS_LEADER_FILE: &str = "needs-leader";
/// Marker of a server that has stopped because its cluster has given up its history.
pub(crate) const FENCED_FILE: &str = "fenced";
/// Marker beside [`FENCED_FILE`]: the server also gives up its id and its vote.
pub(crate) const NEW_ID_FILE: &str = "new-id";

/// File type and format version.
pub(crate) const MAGIC: &[u8; 8] = b"consfil1";

/// The newest version. All have one layout: version 2 only makes 0.5.0 refuse the directory, 3 also 0.6.0, and 4 also 0.7.0.
pub(crate) const MAGIC_NEWEST: &[u8; 8] = b"consfil4";

/// Size of magic, checksum and length.
const HEADER: usize = 16;

/// Maximum size of the content.
const CONTENT_MAX: usize = 64 << 10;

/// Encodes the content with magic, checksum and length.
pub(crate) fn encode(content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).expect("the content is at most CONTENT_MAX bytes");
    let mut out = Vec::with_capacity(HEADER + content.len());
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&crc32fast::hash(content).to_le_bytes());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(content);
    out
}

/// Verifies a small file, and returns its content.
pub(crate) fn decode(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (header, content) = bytes.split_first_chunk::<HEADER>().ok_or("the file is truncated")?;
    if !(&MAGIC[..]..=&MAGIC_NEWEST[..]).contains(&&header[..8]) {
        return Err("the file has another type");
    }
    let number = |at: usize| {
        u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
    };
    if number(12) as usize != content.len() {
        return Err("the length does not match");
    }
    if number(8) != crc32fast::hash(content) {
        return Err("the checksum does not match");
    }
    Ok(content)
}

/// Result of reading a small file.
pub(crate) enum Read {
    Missing,
    Content(Vec<u8>),
    Damaged(&'static str),
}

pub(crate) fn read(disk: &dyn Disk, name: &str) -> io::Result<Read> {
    let file = match disk.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Read::Missing),
        Err(error) => return Err(error),
    };
    let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    if length > HEADER + CONTENT_MAX {
        return Ok(Read::Damaged("the file is too long"));
    }
    let mut bytes = vec![0; length];
    file.read_at(0, &mut bytes)?;
    Ok(match decode(&bytes) {
        Ok(content) => Read::Content(content.to_vec()),
        Err(reason) => Read::Damaged(reason),
    })
}

/// Returns the cause that a marker file records, if it exists. A damaged marker still counts, with `fallback`.
pub(crate) fn read_marker(
    disk: &dyn Disk,
    name: &str,
    fallback: &str,
) -> io::Result<Option<String>> {
    Ok(match read(disk, name)? {
        Read::Missing => None,
        Read::Content(cause) => Some(String::from_utf8_lossy(&cause).into_owned()),
        Read::Damaged(_) => Some(fallback.to_owned()),
    })
}

/// Replaces a file atomically and durably: after a crash it has the old content or the new.
pub(crate) async fn replace(disk: &dyn Disk, name: &str, content: &[u8]) -> io::Result<()> {
    write(disk, name, content).await?;
    simulate_delay(disk).await;
    disk.sync_dir()
}

/// Replaces a file atomically. The caller has to sync the directory.
pub(crate) async fn write(disk: &dyn Disk, name: &str, content: &[u8]) -> io::Result<()> {
    let temporary = format!("{name}.tmp");
    let file = disk.create(&temporary)?;
    file.write_at(0, &encode(content))?;
    simulate_delay(disk).await;
    file.sync_data()?;
    disk.rename(&temporary, name)
}

/// Removes a file durably. Does nothing if there is none.
pub(crate) fn remove(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Ok(()) => disk.sync_dir(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Sleeps for the duration of a sync on a simulated disk. Does nothing on a real one.
pub(crate) async fn simulate_delay(disk: &dyn Disk) {
    let delay = disk.sync_delay();
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    while disk.is_stalled() {
        tokio::time::sleep(STALL_TICK).await;
    }
}

/// Interval at which a simulated disk that hangs is checked.
const STALL_TICK: Duration = Duration::from_millis(5);
