//! Typed access to the values of the merged document.

use std::ops::RangeInclusive;
use std::time::Duration;

use gocompat::GoDuration;
use serde_json::Value;

use crate::keys::{self, Effect};
use crate::{Document, Problem, merge};

/// The merged document, read by key. Empty strings and zero count as unset, as in the original.
#[derive(Clone, Copy)]
pub(super) struct Values<'a>(pub(super) &'a Document);

impl<'a> Values<'a> {
    pub(super) fn text(self, path: &str) -> Option<&'a str> {
        self.0.get(path).and_then(Value::as_str).filter(|text| !text.is_empty())
    }

    pub(super) fn int(self, path: &str) -> Option<i64> {
        self.0.get(path).and_then(Value::as_i64).filter(|number| *number != 0)
    }

    /// Returns a number that must be in `range` if it is set.
    pub(super) fn int_in(
        self,
        path: &'static str,
        range: RangeInclusive<u32>,
    ) -> Result<Option<u32>, Problem> {
        match self.int(path).map(u32::try_from) {
            None => Ok(None),
            Some(Ok(number)) if range.contains(&number) => Ok(Some(number)),
            Some(_) => Err(Problem::of(
                path,
                format!("{path} must be between {} and {}", range.start(), range.end()),
            )),
        }
    }

    /// Returns a size limit. One above `max` is lowered with a warning, because Consul and release 0.1.0 accept it.
    pub(super) fn size_limit(
        self,
        path: &'static str,
        max: u32,
        warnings: &mut Vec<String>,
    ) -> Result<Option<usize>, Problem> {
        if self.int(path).is_some_and(|size| size > i64::from(max)) {
            warnings.push(format!("{path} is lowered to its maximum, {max}"));
            return Ok(Some(max as usize));
        }
        Ok(self.int_in(path, 1..=max)?.map(|size| size as usize))
    }

    pub(super) fn is_true(self, path: &str) -> bool {
        self.boolean(path).unwrap_or(false)
    }

    pub(super) fn boolean(self, path: &str) -> Option<bool> {
        self.0.get(path).and_then(Value::as_bool)
    }

    pub(super) fn duration(self, path: &str) -> Option<Duration> {
        self.text(path).and_then(|text| GoDuration::parse(text).ok()).map(GoDuration::to_std)
    }

    pub(super) fn list(self, path: &str) -> &'a [Value] {
        self.0.get(path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Returns the strings of a list. Blank ones, typically from unset template variables, are skipped.
    pub(super) fn strings(self, path: &str) -> impl Iterator<Item = &'a str> {
        let strings = self.list(path).iter().filter_map(Value::as_str);
        strings.filter(|text| !text.trim().is_empty())
    }

    pub(super) fn map(self, path: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let members = self.0.get(path).and_then(Value::as_object);
        members
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.as_str(), value.as_str().unwrap_or("")))
    }

    /// Returns the keys that are set and have one of these effects.
    pub(super) fn keys_with(self, effects: &[Effect]) -> Vec<String> {
        self.0
            .entries()
            .filter(|(path, value)| !merge::is_silent(path, value))
            .filter(|(path, _)| keys::find(path).is_some_and(|key| effects.contains(&key.effect)))
            .map(|(path, _)| path.to_owned())
            .collect()
    }
}
