//! Answers reads of keys from the copy of their folder, as a server would.

use model::{
    Access, Index, KvEntry, ReadRequest, ReadResponse, Resource, Text, clean_path,
    truncate_at_separator,
};

use super::answering::Answer;
use super::{NoCopy, Rights};
use crate::{Meta, WithMeta};

/// Returns the key or the prefix of a read; `None` for any other read.
pub(super) fn path(request: &ReadRequest) -> Option<&Text> {
    match request {
        ReadRequest::KvGet(read) => Some(&read.key),
        ReadRequest::KvList(read) => Some(&read.prefix),
        ReadRequest::KvKeys(read) => Some(&read.prefix),
        _ => None,
    }
}

/// Returns that path without empty, `.` and `..` segments.
pub(super) fn cleaned_path(request: &ReadRequest) -> Option<Text> {
    let path = path(request)?;
    Some(clean_path(path).map_or_else(|| path.clone(), Text::from))
}

/// Answers from the sorted entries of a folder with this index.
///
/// # Errors
/// If a session holds one of the keys. That session may have ended, and a reader must not take its holder for the leader.
pub(super) fn answer(
    request: &ReadRequest,
    entries: &[KvEntry],
    index: Index,
    rights: &Rights,
) -> Result<Answer, NoCopy> {
    let written = path(request).ok_or(NoCopy::OutsideFolders)?;
    let permissions = &rights.permissions;
    let is_one_key = matches!(request, ReadRequest::KvGet(_));
    let matching = |path: &Text| {
        let rest = &entries[entries.partition_point(|entry| entry.key() < &path[..])..];
        let matches = |entry: &KvEntry| {
            if is_one_key { entry.key() == &path[..] } else { entry.key().starts_with(path) }
        };
        &rest[..rest.partition_point(matches)]
    };
    // As at a server, a path that isn't clean means itself if there is such a key.
    let path = if matching(written).is_empty() {
        cleaned_path(request).ok_or(NoCopy::OutsideFolders)?
    } else {
        written.clone()
    };

    let needed =
        if is_one_key { Some(Access::Read) } else { rights.needs_list.then_some(Access::List) };
    if let Some(Err(denial)) =
        needed.map(|access| permissions.require(Resource::Key, &path, access))
    {
        return Ok(Err(denial));
    }
    let mut may_read = permissions.allows_in_order(Resource::Key, Access::Read);
    let visible = Vec::from_iter(matching(&path).iter().filter(|entry| may_read(entry.key())));
    if visible.iter().any(|entry| entry.session().is_some()) {
        return Err(NoCopy::HeldKey);
    }

    let mut meta = Meta { index, ..Meta::default() };
    meta.is_filtered =
        !is_one_key && !permissions.allows_prefix(Resource::Key, &path, Access::Read);
    let response = match request {
        ReadRequest::KvKeys(read) => {
            let shown = |entry: &&KvEntry| {
                Text::from(truncate_at_separator(entry.key(), path.len(), &read.separator))
            };
            let mut keys = Vec::from_iter(visible.iter().map(shown));
            keys.dedup();
            ReadResponse::KvKeys(keys)
        }
        ReadRequest::KvList(_) => ReadResponse::KvList(visible.into_iter().cloned().collect()),
        _ => {
            let entry = visible.into_iter().next().cloned();
            meta.index = entry.as_ref().map_or(index, KvEntry::modify_index);
            ReadResponse::KvGet(entry)
        }
    };
    Ok(Ok(WithMeta { response, meta }))
}
