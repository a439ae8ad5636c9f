//! The typed value of one key, with its default.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use gocompat::GoDuration;
use serde_json::Value;

use crate::key::Table;
use crate::{Document, Problem};

/// A string. An empty one counts as unset.
pub type Text<'a> = Field<&'a str>;
/// An integer. Zero counts as unset.
pub type Int<'a> = Field<i64>;
/// An integer that is not negative.
pub type Uint<'a> = Field<u64>;
/// A number that may have a fraction.
pub type Float<'a> = Field<f64>;
/// A switch.
pub type Bool<'a> = Field<bool>;
/// A duration.
pub type Duration<'a> = Field<std::time::Duration>;
/// A list of strings.
pub type List<'a> = Field<&'a [Value]>;
/// A list of objects.
pub type Definitions<'a> = List<'a>;
/// An object of strings.
pub type Map<'a> = Field<&'a serde_json::Map<String, Value>>;
/// An object of durations.
pub type DurationMap<'a> = Map<'a>;

/// The value of one key.
#[derive(Clone, Copy)]
pub struct Field<T> {
    /// The path of the key.
    pub path: &'static str,
    given: Option<T>,
    default: Option<T>,
}

impl<T> fmt::Debug for Field<T> {
    /// Omits the value, which may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

/// A type that a key can have.
pub(crate) trait FromValue<'a>: Sized {
    /// Converts a value of the key's shape; `None` if it counts as unset.
    fn from_value(value: &'a Value) -> Option<Self>;

    /// Parses a declared default. Lists and objects have none.
    fn from_default(_text: &'static str) -> Option<Self> {
        None
    }
}

macro_rules! from_value {
    ($($type:ty: $convert:expr $(, $parse:expr)?;)*) => {$(
        impl<'a> FromValue<'a> for $type {
            fn from_value(value: &'a Value) -> Option<Self> {
                Some(value).and_then($convert)
            }

            $(fn from_default(text: &'static str) -> Option<Self> {
                Some(text).and_then($parse)
            })?
        }
    )*};
}

from_value! {
    &'a str: |it| it.as_str().filter(|text| !text.is_empty()), Some;
    i64: |it| it.as_i64().filter(|number| *number != 0), |it| it.parse().ok();
    u64: Value::as_u64, |it| it.parse().ok();
    f64: Value::as_f64, |it| it.parse().ok();
    bool: Value::as_bool, |it| it.parse().ok();
    std::time::Duration: |it| parse_duration(it.as_str()?), parse_duration;
    &'a [Value]: |it| it.as_array().map(Vec::as_slice);
    &'a serde_json::Map<String, Value>: Value::as_object;
}

fn parse_duration(text: &str) -> Option<std::time::Duration> {
    GoDuration::parse(text).ok().filter(|_| !text.is_empty()).map(GoDuration::to_std)
}

impl<T: Copy> Field<T> {
    pub(crate) fn new<'a>(table: &Table, path: &'static str, layers: &[&'a Document]) -> Self
    where
        T: FromValue<'a>,
    {
        let key = table.find(path).expect("a field has its key");
        let parse = |text| T::from_default(text).expect("a default has its key's type");
        let given = match layers.iter().find_map(|layer| layer.get(path)) {
            Some(value) if key.is_disabled_by(value) => Some(parse("-1")),
            value => value.and_then(T::from_value),
        };
        let default = Some(key.default).filter(|text| !text.is_empty());
        Self { path, given, default: default.map(parse) }
    }

    /// Returns the value, or else the declared default, or else the empty value of the type.
    pub fn get(self) -> T
    where
        T: Default,
    {
        self.given.or(self.default).unwrap_or_default()
    }

    /// Returns the value, if a file, flag or variable sets one.
    pub fn given(self) -> Option<T> {
        self.given
    }

    /// Whether a file, flag or variable sets a value.
    pub fn is_set(self) -> bool {
        self.given.is_some()
    }

    /// Returns this field if it is set, or else `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        if self.is_set() { self } else { other }
    }

    /// Creates an error for this value.
    pub(crate) fn problem(self, why: impl fmt::Display) -> Problem {
        Problem::of(self.path, why.to_string())
    }
}

impl<'a> Text<'a> {
    /// Returns the value as a path, if there is one.
    pub fn to_path(self) -> Option<PathBuf> {
        self.given.map(PathBuf::from)
    }

    /// Converts the value, if there is one, and attributes an error to this key.
    pub(crate) fn parse<T, E: fmt::Display>(
        self,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        self.given.map(parse).transpose().map_err(|why| self.problem(why))
    }
}

impl Int<'_> {
    /// Returns the value, which must be in `range`, or else the default, or else zero.
    pub(crate) fn within(self, range: RangeInclusive<u32>) -> Result<u32, Problem> {
        let (path, start, end) = (self.path, range.start(), range.end());
        u32::try_from(self.get())
            .ok()
            .filter(|number| !self.is_set() || range.contains(number))
            .ok_or_else(|| self.problem(format!("{path} must be between {start} and {end}")))
    }

    /// Returns a size limit. One above `max` is lowered with a warning, because Consul accepts it.
    pub(crate) fn size_limit(self, max: u32, warnings: &mut Vec<String>) -> Result<usize, Problem> {
        if self.get() > i64::from(max) {
            warnings.push(format!("{} is lowered to its maximum, {max}", self.path));
            return Ok(max as usize);
        }
        Ok(self.within(1..=max)? as usize)
    }
}

impl Duration<'_> {
    /// Treats zero as unset.
    pub(crate) fn non_zero(self) -> Self {
        Self { given: self.given.filter(|duration| !duration.is_zero()), ..self }
    }
}

impl<'a> List<'a> {
    /// Returns the strings. Blank ones, typically from unset template variables, are skipped.
    pub(crate) fn strings(self) -> impl Iterator<Item = &'a str> {
        self.get().iter().filter_map(Value::as_str).filter(|text| !text.trim().is_empty())
    }
}

impl<'a> Map<'a> {
    /// Returns the names and their values.
    pub fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let members = self.given.into_iter().flatten();
        members.map(|(name, value)| (name.as_str(), value.as_str().unwrap_or("")))
    }
}
