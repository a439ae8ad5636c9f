//! A member's tags in memberlist's `Meta`.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::msgpack::{Decoder, Encoder};

use super::message::Alive;
use crate::config::{TAGS_SIZE_MAX, TagsError};
use crate::error::DecodeError;
use crate::member::Versions;
use crate::published::Profile;

/// The first byte of tags.
const MAGIC: u8 = 0xff;

/// The tag that only our agents have. Its value is the label of their pool.
const OURS: &str = "_serf";

/// What a member says about itself, with the tags that are not published.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) profile: Arc<Profile>,
    pub(super) meta: Box<[u8]>,
}

impl Record {
    /// Returns the record, and the label of the member's pool if it has one.
    pub(super) fn of(alive: &Alive<'_>) -> (Self, Option<String>) {
        let mut tags = decode(alive.meta).unwrap_or_default();
        let label = tags.remove(OURS);
        let [min, max, current, serf @ ..] = alive.versions;
        let profile = Profile {
            name: alive.name.to_owned(),
            tags,
            protocol: Versions { min, max, current },
            delegate: Versions { min: serf[0], max: serf[1], current: serf[2] },
            is_hashicorp: label.is_none(),
        };
        (Self { profile: Arc::new(profile), meta: alive.meta.into() }, label)
    }

    /// Returns the record of this member.
    pub(super) fn own(profile: Arc<Profile>, label: &str) -> Self {
        Self { meta: encode(&profile.tags, label).into(), profile }
    }

    pub(super) fn alive(&self, address: std::net::SocketAddr, incarnation: u32) -> Alive<'_> {
        let Profile { name, protocol: own, delegate: serf, .. } = &*self.profile;
        let versions = [own.min, own.max, own.current, serf.min, serf.max, serf.current];
        Alive { name, address, incarnation, meta: &self.meta, versions }
    }
}

/// Checks that these tags of this member fit into its statements.
pub(crate) fn check(tags: &BTreeMap<String, String>, label: &str) -> Result<(), TagsError> {
    let size = encode(tags, label).len();
    if size > TAGS_SIZE_MAX { Err(TagsError { size }) } else { Ok(()) }
}

fn encode(tags: &BTreeMap<String, String>, label: &str) -> Vec<u8> {
    let mut meta = vec![MAGIC];
    let mut out = Encoder::new(&mut meta);
    out.map_len(tags.len() + 1);
    for (name, value) in tags.iter().map(|(name, value)| (&**name, &**value)).chain([(OURS, label)])
    {
        out.raw(name.as_bytes()).raw(value.as_bytes());
    }
    meta
}

fn decode(meta: &[u8]) -> Result<BTreeMap<String, String>, DecodeError> {
    let mut decoder = Decoder::new(meta.strip_prefix(&[MAGIC]).ok_or(DecodeError::Format)?);
    let count = decoder.map()?.unwrap_or_default();
    let mut text = || decoder.bytes().map(|it| String::from_utf8_lossy(it).into_owned());
    (0..count).map(|_| Ok((text()?, text()?))).collect()
}
