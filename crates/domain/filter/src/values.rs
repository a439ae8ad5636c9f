//! The [schemas](Schema) of strings, numbers, booleans, lists and maps.

use std::collections::BTreeMap;

use gocompat::{re2, strconv};
use memchr::memmem::Finder;
use model::{Text, Uuid};

use crate::budget::steps_for;
use crate::condition::Operator::{Contains, Equals, IsEmpty, Matches};
use crate::parser::check_limit;
use crate::{Compiled, Condition, Error, Schema};

const REGEX_BYTES_MAX: usize = 1024;

/// The size classes of compiled regular expressions, in bytes.
const PROGRAM_SIZES: [usize; 4] = [4 << 10, 16 << 10, 64 << 10, 256 << 10];

/// The most bytes of all compiled regular expressions of a filter. It bounds the work for a caller without rights.
const PROGRAMS_SIZE_MAX: usize = 1 << 20;

/// The size of a compiled regular expression that takes one step for each byte of text.
const PROGRAM_BYTES_PER_STEP: usize = 512;

/// The steps of formatting an id or a time.
const FORMAT_STEPS: usize = 8;

/// A string.
pub fn text(condition: Condition<'_>) -> Compiled<[u8]> {
    match condition.operation()? {
        (Equals, value) => condition.test(steps_for, move |text: &[u8]| text == value.as_bytes()),
        (IsEmpty, _) => condition.test(|_| 1, <[u8]>::is_empty),
        (Contains, value) => {
            let finder = Finder::new(value.as_bytes()).into_owned();
            condition.test(steps_for, move |text: &[u8]| finder.find(text).is_some())
        }
        (Matches, pattern) => regex(condition, &pattern),
    }
}

/// At worst a search takes the product of the sizes of text and program. The `regex` crate doesn't report the latter,
/// so the first limit that suffices stands in for it.
fn regex(condition: Condition<'_>, pattern: &[u8]) -> Compiled<[u8]> {
    check_limit(pattern.len(), REGEX_BYTES_MAX, "bytes in a regular expression")?;
    let expression = re2::Expression::parse(pattern).map_err(|error| Error(error.to_string()))?;
    for size in PROGRAM_SIZES {
        let total = condition.program_bytes.get() + size;
        check_limit(total, PROGRAMS_SIZE_MAX, "bytes of compiled regular expressions")?;
        if let Ok(regex) = expression.compile(size) {
            condition.program_bytes.set(total);
            let steps = move |text: &[u8]| (1 + text.len()) * (size / PROGRAM_BYTES_PER_STEP);
            return condition.test(steps, move |text: &[u8]| regex.is_match(text));
        }
    }
    Err(condition.error("has a regular expression that is too large; use fewer repetitions"))
}

/// An owned string.
pub fn owned_text<T: AsRef<[u8]> + 'static>(condition: Condition<'_>) -> Compiled<T> {
    condition.field(text, |value: &T| value.as_ref())
}

/// A short value that responses show as a string.
pub fn formatted<T: 'static>(condition: Condition<'_>, format: fn(&T) -> String) -> Compiled<T> {
    let test = text(condition)?;
    Ok(Box::new(move |value, budget| {
        budget.spend(FORMAT_STEPS) && test(format(value).as_bytes(), budget)
    }))
}

/// An id.
pub fn uuid(condition: Condition<'_>) -> Compiled<Uuid> {
    formatted(condition, Uuid::to_string)
}

/// An integer.
pub fn integer(condition: Condition<'_>) -> Compiled<i64> {
    scalar(condition, "an integer", |text| strconv::parse_int(text).ok())
}

/// A boolean.
pub fn boolean(condition: Condition<'_>) -> Compiled<bool> {
    scalar(condition, "true or false", strconv::parse_bool)
}

pub(crate) fn scalar<T: PartialEq + Send + Sync + 'static>(
    condition: Condition<'_>,
    kind: &str,
    parse: fn(&str) -> Option<T>,
) -> Compiled<T> {
    let (operator, value) = condition.operation()?;
    match (operator, parse(&value.to_str_lossy())) {
        (Equals, Some(wanted)) => condition.test(|_| 1, move |value: &T| *value == wanted),
        _ => Err(condition.error(&format!("takes only == or != with {kind}"))),
    }
}

/// A list of strings.
pub fn texts(condition: Condition<'_>) -> Compiled<[Text]> {
    match condition.operation()? {
        (IsEmpty, _) => condition.test(|_| 1, <[Text]>::is_empty),
        (Contains, value) => {
            let each = steps_for(&value);
            condition
                .test(move |list: &[Text]| 1 + list.len() * each, move |list| list.contains(&value))
        }
        (Equals | Matches, _) => Err(condition.error("is a list; use in, contains or is empty")),
    }
}

/// A list of objects. A condition on their fields holds if it holds for one of them.
pub fn objects<T: 'static>(condition: Condition<'_>, element: Schema<T>) -> Compiled<[T]> {
    if matches!(condition.operation(), Ok((IsEmpty, _))) {
        return condition.test(|_| 1, <[T]>::is_empty);
    }
    let test = element(condition)?;
    Ok(Box::new(move |list, budget| {
        budget.spend(1 + list.len()) && list.iter().any(|it| test(it, budget))
    }))
}

/// A map of strings.
pub fn text_map<T>(condition: Condition<'_>) -> Compiled<BTreeMap<T, T>>
where
    T: AsRef<[u8]> + From<String> + Ord + Send + Sync + 'static,
{
    map(condition, owned_text)
}

/// A map from names to lists of strings.
///
/// # Errors
/// If the operator doesn't apply.
pub fn list_map(condition: Condition<'_>) -> Compiled<BTreeMap<Text, Vec<Text>>> {
    map(condition, |condition| condition.field(texts, Vec::as_slice))
}

/// A map. The value of a missing key is empty, and equals, contains and matches nothing.
pub(crate) fn map<K, V: 'static>(
    condition: Condition<'_>,
    values: Schema<V>,
) -> Compiled<BTreeMap<K, V>>
where
    K: From<String> + Ord + Send + Sync + 'static,
{
    let comparison = condition.comparison;
    let name = condition.descend().map_or(comparison.value.as_bytes(), |(name, _)| name);
    let (key, steps) = (K::from(String::from_utf8_lossy(name).into_owned()), steps_for(name));
    match (condition.descend(), comparison.operator) {
        (Some((_, inner)), operator) => {
            let test = values(inner)?;
            let if_missing = (operator == IsEmpty) != comparison.is_negated;
            Ok(Box::new(move |map, budget| {
                budget.spend(steps) && map.get(&key).map_or(if_missing, |value| test(value, budget))
            }))
        }
        (None, IsEmpty) => condition.test(|_| 1, BTreeMap::is_empty),
        (None, Contains) => {
            condition.test(move |_| steps, move |map: &BTreeMap<K, V>| map.contains_key(&key))
        }
        (None, Equals | Matches) => {
            Err(condition.error("is a map; select a key, or use in, contains or is empty"))
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn regular_expressions_share_a_limit() {
        let compile = |pattern: &str, count| {
            let expression = vec![format!("Service matches `{pattern}`"); count].join(" or ");
            crate::compile(expression.as_bytes(), crate::catalog::service, b"dc1").map(drop)
        };
        let wide = r"(?i)[\x00-\x{10FFFF}]";
        assert_eq!(compile(r"(?i)^[^\W_]+-\d{1,3}$", 16), Ok(()));
        assert_eq!(compile(wide, 4), Ok(()));
        let error = |result: Result<(), crate::Error>| result.unwrap_err().to_string();
        assert!(error(compile(wide, 5)).contains("bytes of compiled regular expressions"));
        assert!(error(compile(&wide.repeat(3), 1)).contains("too large"));
    }
}
