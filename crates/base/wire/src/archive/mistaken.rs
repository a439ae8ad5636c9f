//! Names the files that are mistaken for a snapshot, by their first bytes. It never quotes them, since they may be secret.

use std::io::{self, Read};

use super::{META, STATE, SUMS};

/// How many bytes tell what a file is: the first block of a tar.
const HEAD_SIZE: usize = 512;

/// What a file is instead of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mistaken {
    /// The tar of a snapshot, without its gzip layer.
    #[error("this is a snapshot that was unpacked to a tar archive; compress it again with gzip")]
    Unpacked,
    /// One of the three files in that tar.
    #[error(
        "this is one file of an unpacked snapshot; pack all three with: tar -czf FILE meta.json state.bin SHA256SUMS"
    )]
    Member,
    /// The three files in a directory.
    #[error(
        "this is a snapshot that was packed again with a directory; pack only its files with: tar -czf FILE meta.json \
         state.bin SHA256SUMS"
    )]
    Repacked,
    /// A file that was packed by the named program.
    #[error("this file was packed with {0}; extract the snapshot from it first")]
    Packed(&'static str),
    /// A snapshot with a second gzip layer.
    #[error("this file was compressed twice; remove the outer layer with gunzip")]
    CompressedTwice,
    /// A file in the format of age.
    #[error("this file is encrypted; use 'consul snapshot restore -identity=FILE'")]
    Encrypted,
    /// HTML or XML.
    #[error(
        "this is a web page, probably the error page of a proxy or a bucket; save the snapshot again"
    )]
    Page,
    /// JSON, or an error of an agent.
    #[error("this is a text, probably the error response to a download; save the snapshot again")]
    Response,
}

/// The first bytes of the files of other packers.
const PACKERS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "zip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ\0", "xz"),
    (b"BZh", "bzip2"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip"),
];

/// Parts of the errors with which agents and proxies answer a download, in lower case.
const ERRORS: [&str; 11] = [
    "permission denied",
    "acl not found",
    "no cluster leader",
    "no known consul servers",
    "no path to datacenter",
    "error",
    "not found",
    "bad gateway",
    "unavailable",
    "forbidden",
    "http request to an https server",
];

impl Mistaken {
    /// Recognizes a file that has no gzip header.
    pub(super) fn of_file(head: &[u8]) -> Option<Self> {
        if is_tar(head) {
            let name = head[..100].split(|it| *it == 0).next().unwrap_or_default();
            return Some(if is_member(name) { Self::Unpacked } else { Self::Packed("tar") });
        }
        if let Some((_, packer)) = PACKERS.iter().find(|(magic, _)| head.starts_with(magic)) {
            return Some(Self::Packed(packer));
        }
        if head.get(1..).is_some_and(|it| it.starts_with(b"\xa9LastIndex"))
            || head.starts_with(br#"{"Version":1,"ID":"#)
        {
            return Some(Self::Member);
        }
        let text = head.strip_prefix(b"\xef\xbb\xbf").unwrap_or(head).trim_ascii_start();
        if text.starts_with(b"age-encryption.org/") || text.starts_with(b"-----BEGIN AGE") {
            return Some(Self::Encrypted);
        }
        if text.iter().any(|it| it.is_ascii_control() && !it.is_ascii_whitespace()) {
            return None;
        }
        let lower = String::from_utf8_lossy(text).to_lowercase();
        match text.first()? {
            b'<' => Some(Self::Page),
            b'{' => Some(Self::Response),
            _ => ERRORS.iter().any(|it| lower.contains(it)).then_some(Self::Response),
        }
    }

    /// Recognizes the content of a gzip layer that is no tar.
    pub(super) fn of_content(head: &[u8]) -> Option<Self> {
        match Self::of_file(head) {
            _ if head.starts_with(b"\x1f\x8b\x08") => Some(Self::CompressedTwice),
            Some(Self::Encrypted | Self::Packed(_)) if !is_tar(head) => Some(Self::Packed("gzip")),
            Some(found @ (Self::Page | Self::Response | Self::Member)) => Some(found),
            _ => None,
        }
    }

    /// Recognizes a tar by the name of a file that no snapshot has.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        let (directory, last) = name.rsplit_once('/').unwrap_or(("", name));
        if matches!(last.rsplit_once('.'), Some((_, "snap" | "age"))) {
            return Some(Self::Packed("tar"));
        }
        let is_in_directory = !directory.is_empty() && is_member(last.as_bytes());
        match last {
            "" if directory == "." => Some(Self::Repacked),
            "" => Some(Self::Packed("tar")),
            _ => is_in_directory.then_some(Self::Repacked),
        }
    }
}

fn is_tar(head: &[u8]) -> bool {
    head.get(257..262) == Some(b"ustar")
}

fn is_member(name: &[u8]) -> bool {
    [META, STATE, SUMS].iter().any(|it| it.as_bytes() == name)
}

/// A reader that keeps a copy of the first bytes that pass.
pub(super) struct Head<'a, R> {
    pub(super) input: R,
    pub(super) seen: &'a mut Vec<u8>,
}

impl<R: Read> Head<'_, R> {
    /// Returns the first bytes, and reads those that have not passed yet. After an error there are fewer.
    pub(super) fn complete(&mut self) -> &[u8] {
        let missing = HEAD_SIZE - self.seen.len();
        let _ = self.input.by_ref().take(missing as u64).read_to_end(self.seen);
        self.seen
    }
}

impl<R: Read> Read for Head<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(into)?;
        self.seen.extend_from_slice(&into[..count.min(HEAD_SIZE - self.seen.len())]);
        Ok(count)
    }
}
