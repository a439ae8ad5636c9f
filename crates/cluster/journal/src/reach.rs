//! Why a journal doesn't reach as far as its age allows, and which keys fill it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use model::Text;
use model::history::{CutShort, Kind, Timeline};
use state::history::WholeRecord;

use crate::limits::Limits;

/// The number of names that stand for the last `history.max_bytes` of changes.
const SAMPLES: usize = 256;

/// What the journal has seen since the server's start.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// What has made the last segment go; `None` for its age.
    pub(crate) limit: Option<Limit>,
    /// The changed key at even distances in the bytes of all changes; `None` for other objects.
    samples: VecDeque<Option<Text>>,
    /// The bytes since the last sample.
    passed: u64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    Size,
    FreeSpace,
}

impl Reach {
    /// Takes a record of this weight.
    pub(crate) fn note(&mut self, record: &WholeRecord, bytes: u64, limits: Limits) {
        let distance = (limits.max_bytes / SAMPLES as u64).max(1);
        self.passed += bytes;
        let due = usize::try_from(self.passed / distance).map_or(SAMPLES, |it| it.min(SAMPLES));
        self.passed %= distance;
        for number in 0..due {
            let middle = (2 * number + 1) * record.head().total as usize / (2 * due);
            let position = u32::try_from(middle).unwrap_or(0);
            let sampled = record.changes(position..position + 1);
            let key = sampled.first().filter(|change| change.kind == Kind::Kv);
            self.samples.push_front(key.map(|change| change.name.clone()));
        }
        self.samples.truncate(SAMPLES);
    }

    /// Returns the heaviest folder or key, and its share in percent. A deeper one must have four fifths of its parent.
    fn heaviest(&self) -> Option<(&[u8], usize)> {
        let (mut prefix, mut count): (&[u8], _) = (&[], 0);
        loop {
            let mut deeper = BTreeMap::<&[u8], usize>::new();
            for key in self.samples.iter().flatten() {
                if let Some(rest @ [_, ..]) = key.strip_prefix(prefix) {
                    let end = memchr::memchr(b'/', rest).map_or(rest.len(), |at| at + 1);
                    *deeper.entry(&key[..prefix.len() + end]).or_default() += 1;
                }
            }
            match deeper.into_iter().max_by_key(|(_, found)| *found) {
                Some((next, found)) if found * 5 >= count * 4 => (prefix, count) = (next, found),
                _ => return (count > 0).then(|| (prefix, count * 100 / self.samples.len())),
            }
        }
    }

    /// Returns the warning for a journal that covers this much time, unless its cause is excluded already.
    pub(crate) fn warning(
        &self,
        span: Duration,
        limits: Limits,
        timeline: &Timeline,
    ) -> Option<CutShort> {
        let (cause, raise) = match self.limit.filter(|_| span < limits.max_age)? {
            Limit::Size => ("history.max_bytes is used up", "Raise history.max_bytes"),
            Limit::FreeSpace => ("the disk is nearly full", "Free space on the disk"),
        };
        let (span, age) = (rounded(span), rounded(limits.max_age));
        let message = format!("history reaches back {span} instead of {age}, because {cause}");
        let Some((prefix, percent)) = self.heaviest() else {
            return Some(CutShort { message, remedy: raise.to_owned() });
        };
        if timeline.excludes(prefix) {
            return None;
        }
        let quote = |it: &[u8]| wire::shell::quote(&String::from_utf8_lossy(it)).to_string();
        // The flags replace the list.
        let all = timeline.exclude_prefixes.iter().map(Text::as_bytes).chain([prefix]);
        let flags: String = all.map(|it| format!(" -exclude-prefix={}", quote(it))).collect();
        Some(CutShort {
            message: format!("{message}; {percent}% of it are changes of {}", quote(prefix)),
            remedy: format!(
                "{raise}, or stop recording all keys with that prefix. Only snapshots then back them up, and no earlier \
                 change can be undone: consul history enable{flags}"
            ),
        })
    }
}

fn rounded(span: Duration) -> String {
    match span.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3600),
    }
}
