//! Format versions of the files in the data directory, which each file has in its first bytes.

use crate::checkpoint;
use crate::consensus::StartError;
use crate::disk::Disk;
use crate::durable;
use crate::log::segment;

/// The first bytes of a file: seven letters for its type, then the digit of its format version.
pub(crate) type Magic = [u8; 8];

/// The formats that this release supports.
const KNOWN: [&Magic; 3] = [segment::MAGIC, checkpoint::MAGIC, durable::MAGIC_NEWEST];

/// Returns an error if a file has the format of a later release, before anything in the directory is changed.
///
/// Without this check such a file would look damaged, and the remedy for damaged files is to give them up.
pub(crate) fn check(disk: &dyn Disk, names: &[String]) -> Result<(), StartError> {
    for name in names {
        let file = disk.open(name)?;
        let mut begin = Magic::default();
        // A shorter file is torn or damaged, which is reported when the file is read.
        if file.len()? < begin.len() as u64 {
            continue;
        }
        file.read_at(0, &mut begin)?;
        if let Some((found, known)) = later(&begin) {
            return Err(StartError::NewerFormat {
                directory: disk.location(),
                file: name.clone(),
                found: found.to_string(),
                known: known.to_string(),
            });
        }
    }
    Ok(())
}

/// Returns the format version of a file and the supported one, if the former is later.
fn later(begin: &Magic) -> Option<(char, char)> {
    let known = KNOWN.iter().find(|known| known[..7] == begin[..7])?;
    let is_later = begin[7].is_ascii_alphanumeric() && begin[7] > known[7];
    is_later.then(|| (char::from(begin[7]), char::from(known[7])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_versions_of_known_types_are_later() {
        assert_eq!(later(b"conslog2"), Some(('2', '1')));
        assert_eq!(later(b"conschk9"), Some(('9', '1')));
        assert_eq!(later(b"consfilA"), Some(('A', '4')));
        for other in [b"conslog1", b"conslog0", b"conslog\xff", b"conslig2", &[0; 8]] {
            assert_eq!(later(other), None, "{other:?}");
        }
    }
}
