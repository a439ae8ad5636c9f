//! The fields of definitions as a list, through which each format reads and writes them.

use std::collections::BTreeMap;

use gocompat::GoDuration;
use model::{Locality, ServiceAddresses, ServicePort, TextMap, Weights};

use super::{Script, Statuses};

/// The values of HTTP headers by name.
pub type Header = BTreeMap<String, Vec<String>>;

/// The keys of a service that belong to the service mesh, which is not supported.
pub const MESH_KEYS: [&str; 4] = ["kind", "proxy", "proxy_destination", "connect"];

/// The names of a field.
#[derive(Debug)]
pub struct Field {
    /// The key in configuration files and requests, followed by its aliases. Each may lack its underscores.
    pub keys: &'static [&'static str],
    /// The name in the files of the data directory.
    pub stored_name: &'static str,
}

impl Field {
    /// Whether a name in lower case is one of the keys, apart from underscores.
    pub fn has_key(&self, name: &[u8]) -> bool {
        let is_letter = |byte: &&u8| **byte != b'_';
        let letters = name.iter().filter(is_letter);
        self.keys.iter().any(|key| key.as_bytes().iter().filter(is_letter).eq(letters.clone()))
    }
}

/// Declares [`Slot`], and selects its variant by the type of a field.
macro_rules! slots {
    ($($(#[$doc:meta])* $variant:ident($type:ty),)*) => {
        /// The value of a field. Each format has one rule for each type, and none for single fields.
        pub enum Slot<'a> {
            $($(#[$doc])* $variant(&'a mut $type),)*
        }

        $(impl<'a> From<&'a mut $type> for Slot<'a> {
            fn from(value: &'a mut $type) -> Self {
                Self::$variant(value)
            }
        })*

        impl Slot<'_> {
            /// Whether the value differs from its default.
            pub fn is_set(&self) -> bool {
                match self {
                    $(Self::$variant(value) => **value != <$type>::default(),)*
                }
            }
        }

        /// Omits the value, which may be secret.
        impl std::fmt::Debug for Slot<'_> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $(Self::$variant(_) => stringify!($variant),)*
                })
            }
        }
    };
}

slots! {
    /// A string.
    Text(String),
    /// A boolean that is false by default.
    Flag(bool),
    /// A boolean whose default depends on its use.
    OptionalFlag(Option<bool>),
    /// A number of results or bytes.
    Count(u32),
    /// Any whole number.
    Integer(i64),
    /// A duration such as `15s`, or a number of nanoseconds.
    Duration(GoDuration),
    /// A list of strings.
    List(Option<Vec<String>>),
    /// A command line, or a program with its arguments.
    Script(Option<Script>),
    /// HTTP headers.
    Header(Header),
    /// HTTP statuses, each a number or a string.
    Statuses(Statuses),
    /// The metadata of a service.
    Meta(TextMap),
    /// The weights of a service.
    Weights(Weights),
    /// The addresses of a service by tag.
    Addresses(ServiceAddresses),
    /// The named ports of a service.
    Ports(Vec<ServicePort>),
    /// The region and zone of a service.
    Locality(Locality),
}

/// Declares a struct whose fields are listed by its method `slots`.
///
/// A line has the form `key: Type = "StoredName" | "alias"`, with one of the types of [`Slot`].
macro_rules! fields {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $($(#[$field_doc:meta])* $key:ident: $type:ty = $stored:literal $(| $alias:literal)*,)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Default)]
        pub struct $name {
            $($(#[$field_doc])* pub $key: $type,)*
        }

        impl $name {
            /// Returns all fields with their values, in the order of their declaration.
            pub fn slots(&mut self) -> impl Iterator<Item = (&'static Field, Slot<'_>)> {
                [$((
                    &Field { keys: &[stringify!($key) $(, $alias)*], stored_name: $stored },
                    Slot::from(&mut self.$key),
                ),)*]
                .into_iter()
            }
        }

        /// Omits the values, which may contain secrets.
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}

pub(super) use fields;
