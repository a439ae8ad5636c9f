//! Flags as the fields of a struct: the macro that declares both, and the types that a field can have.

use std::collections::BTreeMap;
use std::time::Duration;

use gocompat::GoDuration;
use gocompat::strconv::{parse_bool, parse_int, parse_uint};

use super::{Flag, Parsed, Value};

/// Declares a group of flags as a struct, with `TABLE` for a [`Syntax`](super::Syntax) and `read` to fill it.
///
/// ```text
/// flags! {
///     /// Flags of `exec`.
///     struct ExecFlags {
///         /// Time to let the job replicate.
///         wait_repl: GoTime as "duration" = "200ms",
///     }
/// }
/// ```
///
/// This is `-wait-repl=<duration>`. Underscores at the ends of a name are dropped, as in `type_`.
/// A field's doc comment is its help; a flag without one is hidden. Its type implements [`Field`].
/// If the command lacks a flag, the field has its default.
macro_rules! flags {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {$(
            $(#[doc = $help:literal])*
            $field:ident: $kind:ty $(as $placeholder:literal)? $(= $default:literal)?,
        )*}
    )*) => {$(
        $(#[$attribute])*
        $visibility struct $name {
            $($visibility $field: $kind,)*
        }

        impl $name {
            $visibility const TABLE: &[$crate::flags::Flag] = &[$({
                const FIELD: &str = $crate::flags::fields::without_raw_prefix(stringify!($field));
                const NAME: [u8; FIELD.len()] = $crate::flags::fields::with_dashes(FIELD);
                let value = <$kind as $crate::flags::fields::Field>::VALUE;
                $(let value = $crate::flags::fields::with_default(value, concat!($default));)?
                $crate::flags::fields::flag(&NAME, value, concat!($($placeholder)?), concat!($($help),*))
            },)*];

            $visibility fn read(parsed: &$crate::flags::Parsed) -> Self {
                let [$($field),*] = Self::TABLE else { unreachable!("the table has a flag for each field") };
                Self { $($field: $crate::flags::fields::Field::read(parsed, $field),)* }
            }
        }
    )*};
}
pub(crate) use flags;

/// Returns the name of a field with dashes for its underscores.
pub(crate) const fn with_dashes<const N: usize>(field: &str) -> [u8; N] {
    let mut name = [b'-'; N];
    let mut at = 0;
    while at < N {
        if field.as_bytes()[at] != b'_' {
            name[at] = field.as_bytes()[at];
        }
        at += 1;
    }
    name
}

/// Returns `value` with the default that a declaration gives. A default of another type stops the build.
pub(crate) const fn with_default(value: Value, text: &'static str) -> Value {
    match (value, i64::from_str_radix(text, 10)) {
        (Value::Switch(_), _) if matches!(text.as_bytes(), b"true") => Value::Switch(true),
        (Value::Text(_), _) => Value::Text(text),
        (Value::Duration(_), Err(_)) => Value::Duration(text),
        (Value::Int(_), Ok(number)) => Value::Int(number),
        (Value::Uint(_), Ok(number @ 0..)) => Value::Uint(number.unsigned_abs()),
        _ => panic!("the default doesn't fit the type of the flag"),
    }
}

/// Returns the name of a field without the `r#` that a keyword needs.
pub(crate) const fn without_raw_prefix(field: &str) -> &str {
    if let [b'r', b'#', ..] = field.as_bytes() { field.split_at(2).1 } else { field }
}

/// Returns the flag of a field.
pub(crate) const fn flag(
    mut name: &'static [u8],
    value: Value,
    placeholder: &'static str,
    help: &'static str,
) -> Flag {
    while let [b'-', rest @ ..] | [rest @ .., b'-'] = name {
        name = rest;
    }
    let Ok(name) = str::from_utf8(name) else { panic!("a field's name is UTF-8") };
    let hidden = help.is_empty();
    assert!(
        hidden || matches!(value, Value::Switch(_)) == placeholder.is_empty(),
        "every visible flag but a switch has a placeholder"
    );
    Flag { hidden, ..Flag::new(name, value, placeholder, help.trim_ascii_start()) }
}

/// A type that holds the value of a flag. Of several values the last one counts, except in a list.
pub(crate) trait Field {
    /// The type that the parser checks, and its zero value.
    const VALUE: Value;

    /// Reads the value from a command line.
    fn read(parsed: &Parsed, flag: &Flag) -> Self;
}

/// Returns the values of a flag, each with its position among all flags.
fn values<'a>(parsed: &'a Parsed, flag: &Flag) -> impl Iterator<Item = (usize, &'a str)> {
    let all = parsed.given_flags().enumerate();
    all.filter_map(|(at, (name, text))| (name == flag.name).then_some((at, text)))
}

impl Field for String {
    const VALUE: Value = Value::Text("");

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        match (values(parsed, flag).last(), flag.value) {
            (Some((_, text)), _) | (None, Value::Text(text) | Value::Duration(text)) => text.into(),
            (None, Value::Switch(default)) => default.to_string(),
            (None, Value::Int(default)) => default.to_string(),
            (None, Value::Uint(default)) => default.to_string(),
            (None, Value::List) => Self::new(),
        }
    }
}

impl Field for bool {
    const VALUE: Value = Value::Switch(false);

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        parse_bool(&<String as Field>::read(parsed, flag)).unwrap_or_default()
    }
}

impl Field for i64 {
    const VALUE: Value = Value::Int(0);

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        parse_int(&<String as Field>::read(parsed, flag)).unwrap_or_default()
    }
}

impl Field for u64 {
    const VALUE: Value = Value::Uint(0);

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        parse_uint(&<String as Field>::read(parsed, flag)).unwrap_or_default()
    }
}

/// `None` unless the flag is on the command line.
impl<T: Field> Field for Option<T> {
    const VALUE: Value = T::VALUE;

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        values(parsed, flag).next().map(|_| T::read(parsed, flag))
    }
}

impl Field for Vec<String> {
    const VALUE: Value = Value::List;

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        values(parsed, flag).map(|(_, text)| text.to_owned()).collect()
    }
}

/// All values of a flag that `-h` doesn't offer to repeat, for a command that checks each of them.
pub(crate) struct Each(pub(crate) Vec<String>);

impl Field for Each {
    const VALUE: Value = Value::Text("");

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        Self(Field::read(parsed, flag))
    }
}

/// A duration in Go's syntax: as it was written, but with hours in place of days.
pub(crate) struct GoTime(pub(crate) String);

impl GoTime {
    /// Returns the duration; `None` if it is negative, or not given and without a default.
    pub(crate) fn to_std(&self) -> Option<Duration> {
        GoDuration::parse(&self.0).ok().filter(|span| span.0 >= 0).map(GoDuration::to_std)
    }
}

impl Field for GoTime {
    const VALUE: Value = Value::Duration("");

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        Self(Field::read(parsed, flag))
    }
}

/// The values of a repeatable flag `-name=key=value`, or the error for one without `=`.
pub(crate) type Pairs = anyhow::Result<BTreeMap<String, String>>;

impl Field for Pairs {
    const VALUE: Value = Value::List;

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        let pair = |(_, text): (_, &str)| match text.split_once('=') {
            Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
            None => Err(anyhow::Error::msg(flag.invalid(text, "expected key=value"))),
        };
        values(parsed, flag).map(pair).collect()
    }
}

/// The values of a repeatable flag whose order among those of other flags matters.
pub(crate) struct Ordered {
    /// The name of the flag, for messages.
    pub(crate) name: &'static str,
    values: Vec<(usize, String)>,
}

impl Ordered {
    /// Returns whether the flag is not on the command line.
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the values of several flags in the order of the command line, each with the label of its flag.
    pub(crate) fn merge<'a, T: Copy>(
        lists: impl IntoIterator<Item = (T, &'a Self)>,
    ) -> impl Iterator<Item = (T, &'a str)> {
        let mut all = BTreeMap::new();
        for (label, list) in lists {
            all.extend(list.values.iter().map(|(at, text)| (*at, (label, text.as_str()))));
        }
        all.into_values()
    }
}

impl Field for Ordered {
    const VALUE: Value = Value::List;

    fn read(parsed: &Parsed, flag: &Flag) -> Self {
        let values = values(parsed, flag).map(|(at, text)| (at, text.to_owned()));
        Self { name: flag.name, values: values.collect() }
    }
}
