//! The parts of a plan. All but the first few wait in an unlinked file, so that a huge undo needs little memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::PathBuf;

use model::Error;
use model::history::RowWrite;
use protocol::Format;
use scheduler::{DropInBackground, Priority, offload};

/// The number of parts that stay in memory.
const HELD_MAX: usize = 8;

/// A queue of parts that is filled before it is read.
pub(super) struct Spool {
    directory: PathBuf,
    held: VecDeque<Vec<RowWrite>>,
    file: Option<DropInBackground<File>>,
    /// The size of each part in the file.
    sizes: Vec<usize>,
    /// The number of those that were taken.
    taken: usize,
}

impl Spool {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, held: VecDeque::new(), file: None, sizes: Vec::new(), taken: 0 }
    }

    /// Returns the number of the parts that are left.
    pub(super) fn len(&self) -> usize {
        self.held.len() + self.sizes.len() - self.taken
    }

    /// Appends a part. It may block.
    pub(super) fn push(&mut self, part: Vec<RowWrite>) -> Result<(), Error> {
        if self.held.len() < HELD_MAX {
            self.held.push_back(part);
            return Ok(());
        }
        self.write(&part).map_err(|error| self.failed(&error))
    }

    fn write(&mut self, part: &[RowWrite]) -> io::Result<()> {
        let mut bytes = Vec::new();
        Format::Two.append(&mut bytes, &part).map_err(io::Error::other)?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(DropInBackground::new(tempfile::tempfile_in(&self.directory)?)),
        };
        file.write_all(&bytes)?;
        self.sizes.push(bytes.len());
        Ok(())
    }

    /// Takes the oldest part.
    pub(super) async fn pop(&mut self) -> Result<Option<Vec<RowWrite>>, Error> {
        if let Some(part) = self.held.pop_front() {
            return Ok(Some(part));
        }
        let Some((mut file, &size)) = self.file.take().zip(self.sizes.get(self.taken)) else {
            return Ok(None);
        };
        let is_first = self.taken == 0;
        let read = move || (read_part(&mut file, is_first, size), file);
        let (part, file) = offload(Priority::Normal, read).await;
        (self.file, self.taken) = (Some(file), self.taken + 1);
        part.map(Some).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> Error {
        Error::Unavailable(format!(
            "cannot keep the earlier versions in {}: {error}; nothing was changed",
            self.directory.display()
        ))
    }
}

fn read_part(file: &mut File, is_first: bool, size: usize) -> io::Result<Vec<RowWrite>> {
    if is_first {
        file.rewind()?;
    }
    let mut bytes = vec![0; size];
    file.read_exact(&mut bytes)?;
    wire::compact::from_slice(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use model::history::{Image, Kind};
    use model::{KvEntry, KvParts};

    use super::*;

    #[tokio::test]
    async fn parts_leave_in_their_order_from_memory_and_from_the_file() {
        let part = |number: usize| {
            let key = format!("key/{number}");
            let entry =
                KvEntry::new(&KvParts { key: key.as_bytes(), value: b"v", ..KvParts::default() });
            let image = Some(Image::Kv(entry));
            vec![RowWrite { kind: Kind::Kv, name: key.into(), expected: None, image }; number + 1]
        };
        let mut spool = Spool::new(std::env::temp_dir());
        (0..HELD_MAX + 3).for_each(|number| spool.push(part(number)).unwrap());
        for number in 0..HELD_MAX + 3 {
            assert_eq!(spool.len(), HELD_MAX + 3 - number);
            assert_eq!(spool.pop().await, Ok(Some(part(number))));
        }
        assert_eq!(spool.pop().await, Ok(None));
    }
}
