//! Keeps the end of an output of any length.

/// A buffer for the last bytes of an output.
#[derive(Debug)]
pub struct Tail {
    buffer: Vec<u8>,
    max: usize,
    total: u64,
}

impl Tail {
    /// Creates a buffer for up to `max` bytes.
    pub fn new(max: usize) -> Self {
        Self { buffer: Vec::new(), max, total: 0 }
    }

    /// Appends `bytes`, and drops what exceeds the limit.
    pub fn push(&mut self, bytes: &[u8]) {
        self.total = self.total.saturating_add(bytes.len() as u64);
        let new = &bytes[bytes.len().saturating_sub(self.max)..];
        let surplus = (self.buffer.len() + new.len()).saturating_sub(self.max);
        self.buffer.drain(..surplus);
        self.buffer.extend_from_slice(new);
    }

    /// The total number of bytes appended.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the kept bytes. If some were dropped, a line before them says so.
    pub fn into_text(self) -> Vec<u8> {
        let size = self.buffer.len();
        if self.total == size as u64 {
            return self.buffer;
        }
        let mut text = format!("Captured {size} of {} bytes\n...\n", self.total).into_bytes();
        text.extend_from_slice(&self.buffer);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_bytes() {
        let cases: [(usize, &[&str], &str); 8] = [
            (4, &[], ""),
            (4, &["ab", "cd"], "abcd"),
            (4, &["ab", "cde"], "Captured 4 of 5 bytes\n...\nbcde"),
            (4, &["abcdefgh"], "Captured 4 of 8 bytes\n...\nefgh"),
            (4, &["abcdefgh", "i"], "Captured 4 of 9 bytes\n...\nfghi"),
            (4, &["a", "bcdefgh", ""], "Captured 4 of 8 bytes\n...\nefgh"),
            (0, &["abc"], "Captured 0 of 3 bytes\n...\n"),
            (0, &[""], ""),
        ];
        for (max, pushed, text) in cases {
            let mut tail = Tail::new(max);
            for part in pushed {
                tail.push(part.as_bytes());
                assert!(tail.buffer.len() <= max);
            }
            assert_eq!(tail.into_text(), text.as_bytes(), "{pushed:?}");
        }
    }
}
