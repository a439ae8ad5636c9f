//! Writes a local store with one base and many changes, to measure `consul snapshot build`.
//!
//! Arguments: the directory, the number of keys, the number of changes, and optionally the number of changes in an object.
//! Each change is a record that overwrites a random key with 100 random letters.

#[path = "../tests/it/history/files.rs"]
mod files;

use std::error::Error;
use std::path::Path;

use backup::HistoryPlace;
use model::history::{Origin, RecordId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [folder, keys, changes, rest @ ..] = &arguments[..] else {
        return Err("usage: history_store DIRECTORY KEYS CHANGES [CHANGES_PER_OBJECT]".into());
    };
    let (folder, keys, changes) =
        (Path::new(folder), keys.parse::<usize>()?, changes.parse::<u64>()?);
    let per_object = rest.first().map_or(Ok(10_000), |count| count.parse())?;
    let mut rng = StdRng::seed_from_u64(1);
    let version = |rng: &mut StdRng, number: usize, index| {
        let value: Vec<u8> = (0..100).map(|_| rng.random_range(b'a'..=b'z')).collect();
        files::entry(&format!("bench/{number:08}"), &value, index)
    };
    let timeline = uuid::Uuid::from_u128(rng.random());
    let mut rows: Vec<_> = (0..keys.max(1)).map(|number| version(&mut rng, number, 10)).collect();
    let mut last = RecordId { index: 10, time_ms: 1_700_000_000_000 };
    let place = HistoryPlace { timeline, origin: Origin::Bootstrap, record: last };
    files::write_base(folder, place, last, &rows)?;
    let mut records = Vec::new();
    for left in (0..changes).rev() {
        let id = RecordId { index: last.index + 1, time_ms: last.time_ms + 1000 };
        let number = rng.random_range(0..rows.len());
        let after = version(&mut rng, number, id.index);
        let before = std::mem::replace(&mut rows[number], after.clone());
        let change = files::change(&format!("bench/{number:08}"), Some(before), Some(after));
        records.push(files::record(timeline, last, id, vec![change]));
        last = id;
        if records.len() >= per_object || left == 0 {
            files::write_object(folder, &std::mem::take(&mut records), 1 << 20, &[], true)?;
        }
    }
    Ok(())
}
