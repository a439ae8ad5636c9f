//! Environment variables, from the process or from a fixed map.

use std::collections::BTreeMap;
use std::fmt;

/// Looks up an environment variable; an empty one counts as unset.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// An owned source of environment variables.
#[derive(Clone)]
pub enum Variables {
    /// Those of this process.
    Process,
    /// A fixed set of variables.
    Fixed(BTreeMap<String, String>),
}

impl Variables {
    /// Copies the variables with these names.
    pub fn capture(environment: EnvLookup<'_>, names: &[&str]) -> Self {
        let found = names.iter().filter_map(|name| Some(((*name).to_owned(), environment(name)?)));
        Self::Fixed(found.collect())
    }

    /// Returns the value of a variable; an empty one counts as unset.
    pub fn get(&self, name: &str) -> Option<String> {
        let value = match self {
            Self::Process => std::env::var(name).ok(),
            Self::Fixed(given) => given.get(name).cloned(),
        };
        value.filter(|value| !value.is_empty())
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Variables {
    fn from(pairs: [(&str, &str); N]) -> Self {
        let owned = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self::Fixed(owned.into())
    }
}

impl fmt::Debug for Variables {
    /// Shows the names only, since some values are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process => f.write_str("Process"),
            Self::Fixed(given) => f.debug_set().entries(given.keys()).finish(),
        }
    }
}
