//! Enums of names that clients and snapshots may extend.

/// Defines an enum with a variant for each known name, and `Other` for the rest. It is serialized as its name.
///
/// The first variant is the default.
macro_rules! open_enum {
    ($(#[$doc:meta])* $type:ident { $($(#[$variant_doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
        #[serde(from = "crate::Text")]
        pub enum $type {
            $($(#[$variant_doc])* $variant,)*
            /// A name that none of the other variants has.
            Other(crate::Text),
        }

        impl $type {
            /// All variants but [`Self::Other`].
            pub const KNOWN: &[Self] = &[$(Self::$variant),*];

            /// Returns its name in the API.
            pub fn name(&self) -> &[u8] {
                match self {
                    $(Self::$variant => $name.as_bytes(),)*
                    Self::Other(name) => name,
                }
            }
        }

        impl Default for $type {
            fn default() -> Self {
                Self::KNOWN[0].clone()
            }
        }

        impl From<crate::Text> for $type {
            fn from(name: crate::Text) -> Self {
                let known = Self::KNOWN.iter().find(|it| it.name() == name.as_bytes());
                known.cloned().unwrap_or(Self::Other(name))
            }
        }

        impl From<&str> for $type {
            fn from(name: &str) -> Self {
                crate::Text::from(name).into()
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(self.name())
            }
        }
    };
}

pub(crate) use open_enum;
