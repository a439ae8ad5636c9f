//! Reads a JSON array with one element in memory at a time.

use std::fmt;
use std::io::{BufReader, Read};
use std::marker::PhantomData;

use anyhow::Result;
use serde::de::{DeserializeOwned, Deserializer as _, Error as _, SeqAccess, Visitor};

/// The size of the buffer of the input.
const READ_BYTES: usize = 64 << 10;

/// Calls `each` with the elements, until it fails. `expected` describes the array in the error for another value.
///
/// # Errors
/// The outer one is that of the input, and the inner one that of `each`.
pub(super) fn for_each<T: DeserializeOwned>(
    input: impl Read,
    expected: &str,
    mut each: impl FnMut(T) -> Result<()>,
) -> serde_json::Result<Result<()>> {
    let mut json =
        serde_json::Deserializer::from_reader(BufReader::with_capacity(READ_BYTES, input));
    let mut failure = None;
    let each = |element: T| {
        failure = each(element).err();
        failure.is_none()
    };
    let read = json.deserialize_any(Elements { expected, each, element: PhantomData });
    match failure {
        Some(error) => Ok(Err(error)),
        None => read.and_then(|()| json.end()).map(Ok),
    }
}

/// Passes the elements of an array to `each`, which returns whether to go on.
struct Elements<'a, T, F> {
    expected: &'a str,
    each: F,
    element: PhantomData<T>,
}

impl<'de, T: DeserializeOwned, F: FnMut(T) -> bool> Visitor<'de> for Elements<'_, T, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element::<T>()? {
            if !(self.each)(element) {
                return Err(A::Error::custom("stopped"));
            }
        }
        Ok(())
    }
}
