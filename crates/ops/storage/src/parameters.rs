//! The settings in the URL of a store, as in `s3://bucket/prod?region=eu-west-1`.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::InvalidLocation;

/// The bytes of a value that are percent-encoded.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'&').add(b'?');

/// A known parameter.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    /// Describes the valid values.
    pub(crate) expected: &'static str,
    pub(crate) is_valid: fn(&str) -> bool,
}

impl Parameter {
    pub(crate) const ENDPOINT: Self = Self {
        name: "endpoint",
        expected: "https://host or http://host:port, without a user or a query",
        is_valid: |text| {
            !text.contains(['@', '?', '#']) && crate::http::parse_endpoint(text).is_ok()
        },
    };

    /// Declares a parameter whose value becomes part of a header or a URL.
    pub(crate) const fn word(name: &'static str) -> Self {
        let is_valid = |text: &str| text.bytes().all(|it| it.is_ascii_graphic());
        Self { name, expected: "a name without blanks", is_valid }
    }
}

/// The checked parameters of a URL. They have no secret, and take precedence over other settings and the environment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parameters(BTreeMap<&'static str, String>);

impl Parameters {
    /// Parses the text after the question mark. No error repeats a value, which may be a secret in the wrong place.
    pub(crate) fn parse(query: &str, known: &[Parameter]) -> Result<Self, InvalidLocation> {
        let mut all = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(parameter) = known.iter().find(|it| it.name == name) else {
                return Err(unknown(name, known));
            };
            let value = percent_decode_str(value).decode_utf8().unwrap_or_default();
            if value.is_empty() || value.contains(char::is_control) || !(parameter.is_valid)(&value)
            {
                let text = format!("invalid parameter {name}: expected {}", parameter.expected);
                return Err(InvalidLocation::new(text));
            }
            if all.insert(parameter.name, value.into_owned()).is_some() {
                return Err(InvalidLocation::new(format!("the parameter {name} is given twice")));
            }
        }
        Ok(Self(all))
    }

    /// Returns the value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns those that choose a host or credentials, which only the operator of a machine may do.
    #[must_use]
    pub fn privileged(&self) -> Self {
        const NAMES: [&str; 4] = ["endpoint", "profile", "credentials_file", "client_id"];
        let all = self.0.iter().filter(|(name, _)| NAMES.contains(name));
        Self(all.map(|(name, value)| (*name, value.clone())).collect())
    }

    /// Replaces a setting if there is such a parameter.
    pub(crate) fn apply(&self, name: &str, setting: &mut String) {
        self.get(name).unwrap_or(&setting.clone()).clone_into(setting);
    }
}

impl fmt::Display for Parameters {
    /// Writes them as a URL has them, without the question mark.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pair =
            |(name, it): (_, &String)| format!("{name}={}", utf8_percent_encode(it, ENCODED));
        f.write_str(&Vec::from_iter(self.0.iter().map(pair)).join("&"))
    }
}

fn unknown(name: &str, known: &[Parameter]) -> InvalidLocation {
    let lower = name.to_lowercase();
    if ["key", "pass", "secret", "sig", "token", "credential"].iter().any(|it| lower.contains(it)) {
        return InvalidLocation::secret(format!(
            "unknown parameter {name:?}; credentials belong in the environment or in a file, never in a URL"
        ));
    }
    let names = Vec::from_iter(known.iter().map(|it| it.name)).join(", ");
    InvalidLocation::new(format!(
        "unknown parameter {name:?}: expected {names}. If it is a part of the name, end the URL with another ?"
    ))
}
