//! The declaration of a key, from which decoding, merging, redaction, reloads and the manual follow.

use std::ops::Deref;

use serde_json::Value;

use crate::reload::Reload;

/// Declares the keys of one program: a [`Table`], and a struct with one [`Field`](crate::Field) for each supported key.
///
/// Each section is one table of the manual. Its supported keys are in braces, each after its text:
///
/// ```text
/// /// The text for the manual.
/// field "path.if.it.differs": Shape = "default" => reload, option, option(argument);
/// ```
///
/// The options are methods of [`Key`].
/// The list in brackets has the keys that need no field, such as aliases.
macro_rules! declare {
    (@path $field:ident) => { stringify!($field) };
    (@path $field:ident $path:literal) => { $path };
    (
        $(#[$table_doc:meta])* static $table:ident;
        $(#[$values_doc:meta])* $visibility:vis struct $values:ident;
        $(
            $section:literal {
                $(
                    $(#[doc = $text:literal])+
                    $field:ident $($path:literal)?: $shape:ident $(= $default:expr)?
                        => $reload:expr $(, $option:ident $(($($argument:expr),*))?)*;
                )*
            }
            $([$($other:expr,)*])?
        )*
    ) => {
        $(#[$table_doc])*
        pub static $table: $crate::key::Table = $crate::key::Table(&[$(
            $(
                $crate::key::Key::supported(
                    declare!(@path $field $($path)?),
                    $crate::key::Shape::$shape,
                    concat!($($text),+),
                    $reload,
                )
                $(.with_default($default))?
                $(.$option($($($argument),*)?))*
                .in_section($section),
            )*
            $($($other.in_section($section),)*)?
        )*]);

        $(#[$values_doc])*
        #[derive(Debug, Clone)]
        $visibility struct $values<'a> {
            $($(
                #[doc = concat!("`", declare!(@path $field $($path)?), "`.")]
                $visibility $field: $crate::field::$shape<'a>,
            )*)*
        }

        impl<'a> $values<'a> {
            /// Fills each field from the first of `layers` that has its key.
            $visibility fn new(layers: &[&'a $crate::Document]) -> Self {
                Self {$($(
                    $field: $crate::Field::new(&$table, declare!(@path $field $($path)?), layers),
                )*)*}
            }
        }
    };
}
pub(crate) use declare;

/// The JSON type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// A JSON string.
    Text,
    /// A JSON number without a fraction. Zero means the default, as in Consul 0.7.1.
    Int,
    /// A JSON integer that is not negative. Zero is a value like any other.
    Uint,
    /// A JSON number that may have a fraction.
    Float,
    /// `true` or `false`.
    Bool,
    /// A JSON string in Go's duration syntax.
    Duration,
    /// A list of strings.
    List,
    /// An object of strings.
    Map,
    /// An object of durations.
    DurationMap,
    /// A list of service, check, watch or replication definitions, whose fields are decoded separately.
    Definitions,
    /// One such object; it is added to the list that [`Key::into`] names.
    Definition,
    /// Any value; its type is not checked.
    Any,
}

/// The effect of a key in this implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The key works as documented.
    Supported,
    /// The key is validated but has no effect; the agent logs a warning.
    Unimplemented,
    /// The key belongs to another release or a discontinued service; the agent logs that it is ignored.
    Ignored,
    /// The key belongs to later releases. A value that enables the feature is rejected rather than silently ignored.
    Refused,
    /// The key controls a feature that this agent does not have, and is accepted silently.
    NoOp,
}

/// A configuration key.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// The dotted path, such as `ports.http`.
    pub path: &'static str,
    /// The type of the value.
    pub shape: Shape,
    /// The effect of setting the key.
    pub effect: Effect,
    /// The default, written as the value of a flag; empty if there is none or it depends on other keys.
    pub default: &'static str,
    /// Whether zero means what a negative number does. Otherwise it means the default.
    pub(crate) zero_disables: bool,
    /// What the key does.
    pub text: &'static str,
    /// What the manual adds to a text that is also the help of a flag.
    pub note: &'static str,
    /// The subject under which the manual lists the key.
    pub section: &'static str,
    /// For an alias, the canonical key that it sets or appends an element to.
    pub into: Option<&'static str>,
    /// When a change takes effect; `None` for aliases and keys without effect.
    pub reload: Option<Reload>,
    /// Whether the value is a secret, or a URL or tag that may contain one.
    pub is_secret: bool,
    /// Whether a later list replaces an earlier one, instead of adding to it.
    pub(crate) replaces_list: bool,
    /// Whether a duration of zero is a value like any other. Otherwise it means the default.
    pub(crate) takes_zero: bool,
    /// For a refused key, whether a value requests the missing feature.
    pub(crate) requests_feature: Option<fn(&Value) -> bool>,
    /// The name and the placeholder of the flag that is generated for the key.
    pub flag: Option<(&'static str, &'static str)>,
    /// The environment variables to use if neither a flag nor a file sets a value, in order of precedence.
    pub env_vars: &'static [&'static str],
}

impl Key {
    pub(crate) const fn new(
        path: &'static str,
        shape: Shape,
        effect: Effect,
        text: &'static str,
    ) -> Self {
        Self {
            path,
            shape,
            effect,
            default: "",
            zero_disables: false,
            text: text.trim_ascii_start(),
            note: "",
            section: "",
            into: None,
            reload: None,
            // Nothing is known about the values of keys without effect.
            is_secret: !matches!(effect, Effect::Supported),
            replaces_list: false,
            takes_zero: false,
            requests_feature: None,
            flag: None,
            env_vars: &[],
        }
    }

    pub(crate) const fn supported(
        path: &'static str,
        shape: Shape,
        text: &'static str,
        reload: Reload,
    ) -> Self {
        Self { reload: Some(reload), ..Self::new(path, shape, Effect::Supported, text) }
    }

    pub(crate) const fn with_default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) const fn zero_disables(self) -> Self {
        Self { zero_disables: true, ..self }
    }

    /// Whether this value is a zero that disables something, instead of meaning the default.
    pub(crate) fn is_disabled_by(&self, value: &Value) -> bool {
        self.zero_disables && value.as_i64() == Some(0)
    }

    pub(crate) const fn in_section(self, section: &'static str) -> Self {
        Self { section, ..self }
    }

    pub(crate) const fn note(self, note: &'static str) -> Self {
        Self { note, ..self }
    }

    pub(crate) const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    pub(crate) const fn replaces_list(self) -> Self {
        Self { replaces_list: true, ..self }
    }

    pub(crate) const fn takes_zero(self) -> Self {
        Self { takes_zero: true, ..self }
    }

    pub(crate) const fn flag(self, name: &'static str, placeholder: &'static str) -> Self {
        Self { flag: Some((name, placeholder)), ..self }
    }

    pub(crate) const fn env(self, env_vars: &'static [&'static str]) -> Self {
        Self { env_vars, ..self }
    }
}

/// All keys of one program.
#[derive(Debug)]
pub struct Table(pub &'static [Key]);

impl Deref for Table {
    type Target = [Key];

    fn deref(&self) -> &[Key] {
        self.0
    }
}

impl Table {
    /// Finds a key by its exact path.
    pub fn find(&self, path: &str) -> Option<&'static Key> {
        self.0.iter().find(|key| key.path == path)
    }

    /// Returns the position of a key, for use in constants.
    ///
    /// # Panics
    /// If there is no such key. In a constant, that is an error at compile time.
    pub const fn position(&self, path: &str) -> usize {
        let mut index = 0;
        while index < self.0.len() {
            let (known, path) = (self.0[index].path.as_bytes(), path.as_bytes());
            let mut at = 0;
            while known.len() == path.len() && at < path.len() && known[at] == path[at] {
                at += 1;
            }
            if at == known.len() && at == path.len() {
                return index;
            }
            index += 1;
        }
        panic!("unknown configuration key")
    }

    /// Finds a key by its path, preferring an exact match to a case-insensitive one.
    pub(crate) fn find_spelled(&self, path: &str) -> Option<&'static Key> {
        self.find(path).or_else(|| self.0.iter().find(|key| key.path.eq_ignore_ascii_case(path)))
    }

    /// Finds a group by name, ignoring case: `ports` for `Ports`.
    pub(crate) fn find_group(&self, name: &str) -> Option<&'static str> {
        self.groups().find(|group| group.eq_ignore_ascii_case(name))
    }

    /// Returns the paths of the groups, such as `acl` and `acl.tokens`, with repetitions.
    pub fn groups(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.0.iter().flat_map(|key| {
            let parts = key.path.match_indices('.').map(|(at, _)| key.path.split_at(at));
            // The dot in `disable_compat_1.9` is part of the name.
            let parts = parts.filter(|(_, rest)| rest[1..].starts_with(char::is_alphabetic));
            parts.map(|(group, _)| group)
        })
    }
}
