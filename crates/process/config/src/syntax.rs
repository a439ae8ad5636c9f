//! Parses the text of one configuration file, in JSON or HCL.

use std::path::Path;
use std::str::FromStr;

use serde_json::Value;

use super::location::{self, Step};
use super::{DecodeError, hcl};

/// The syntax of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// JSON.
    Json,
    /// HCL 1, which includes JSON.
    Hcl,
}

impl Format {
    /// Returns the format that the name of a file indicates.
    pub(super) fn of(path: &Path) -> Option<Self> {
        path.file_name()?.to_string_lossy().rsplit_once('.')?.1.parse().ok()
    }

    /// Like [`Self::of`], but ignores the case of the name.
    pub(super) fn of_any_case(path: &Path) -> Option<Self> {
        Self::of(Path::new(&path.as_os_str().to_ascii_lowercase()))
    }
}

/// A name that is not that of a [`Format`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("-config-format must be either 'hcl' or 'json', not '{0}'")]
pub struct UnknownFormat(String);

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        match name {
            "json" => Ok(Self::Json),
            "hcl" => Ok(Self::Hcl),
            _ => Err(UnknownFormat(name.to_owned())),
        }
    }
}

/// A parsed file whose keys are not checked yet.
#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) root: Value,
    text: String,
    hcl: Option<hcl::Node>,
}

impl Parsed {
    /// Parses a file. A part that would have no effect, such as a repeated key of JSON, is an error.
    pub(super) fn new(bytes: &[u8], format: Format) -> Result<Self, DecodeError> {
        let parsed = Self::read(bytes, format)?;
        if !parsed.is_hcl()
            && let Some(part) = wire::json::ignored_part(&parsed.text)
        {
            return Err(DecodeError::Syntax(part));
        }
        Ok(parsed)
    }

    fn read(bytes: &[u8], format: Format) -> Result<Self, DecodeError> {
        let text = wire::text::decode(bytes).map_err(syntax_error)?;
        // A script in a heredoc would fail with CRLF.
        let text = text.replace("\r\n", "\n");
        let as_hcl = |text: &str| {
            let tree = hcl::parse(text).map_err(syntax_error)?;
            Ok(Self { root: tree.to_json(), text: text.to_owned(), hcl: Some(tree) })
        };
        if format == Format::Hcl && !text.trim_start().starts_with('{') {
            return as_hcl(&text);
        }
        if let Some(excess) = wire::json::excess(&text) {
            return Err(DecodeError::Syntax(excess));
        }
        let first = serde_json::Deserializer::from_str(&text).into_iter().next();
        match first.ok_or(DecodeError::Empty)? {
            Ok(root) => Ok(Self { root, text, hcl: None }),
            // The JSON that HCL includes may have a comma after the last element.
            Err(error) => (format == Format::Hcl)
                .then(|| as_hcl(&text).ok())
                .flatten()
                .ok_or_else(|| DecodeError::Syntax(wire::json::describe_error(&text, &error))),
        }
    }

    pub(super) fn is_hcl(&self) -> bool {
        self.hcl.is_some()
    }

    /// Returns the line, counted from 1, of the value at the end of `steps`.
    pub(super) fn line(&self, steps: &[Step]) -> Option<usize> {
        match &self.hcl {
            Some(tree) => Some(1 + self.text.get(..tree.offset_of(steps)?)?.matches('\n').count()),
            None => location::line(&self.text, steps),
        }
    }
}

fn syntax_error(error: impl ToString) -> DecodeError {
    DecodeError::Syntax(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::{Format, Parsed};

    #[test]
    fn line_ends_and_the_case_of_the_extension_do_not_matter() {
        let dir = tempfile::tempdir().unwrap();
        for (name, end) in [("a.hcl", "\r\n"), ("C.HCL", "\n")] {
            let path = dir.path().join(name);
            std::fs::write(&path, ["# a comment", "a = <<END", "x", "END"].join(end)).unwrap();
            let parsed = crate::sources::parse(&path, None).unwrap();
            assert_eq!(parsed.root, serde_json::json!({"a": "x\n"}), "{name}");
        }
    }

    #[test]
    fn a_lone_carriage_return_is_an_error_in_hcl() {
        for (text, line) in [("# TLS\rui = true\r", 1), ("ui = true\n# TLS\rserver = true\n", 2)] {
            let error = Parsed::new(text.as_bytes(), Format::Hcl).unwrap_err().to_string();
            let expected = format!("At {line}:6: a line ends in a carriage return");
            assert!(error.contains(&expected), "{error}");
        }
        let parsed = Parsed::new(b"{\r\"ui\": true\r}\r", Format::Json).unwrap();
        assert_eq!(parsed.root, serde_json::json!({"ui": true}));
    }

    #[test]
    fn a_file_with_too_many_values_is_refused() {
        for (format, start, item, count) in [
            (Format::Json, r#"{"a": ["#, "1,", 2_200_001),
            (Format::Json, r#"{"a": ["#, "{},", 300_001),
            (Format::Hcl, "a = [", "{},", 300_001),
            (Format::Hcl, "", "a ", 300_002),
        ] {
            let text = start.to_owned() + &item.repeat(count);
            let error = Parsed::new(text.as_bytes(), format).unwrap_err().to_string();
            assert!(error.ends_with("in one document"), "{error}");
        }
        let text = format!(r#"{{"retry_join": [{}1]}}"#, "1,".repeat(100_000));
        let error = crate::decode(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("100 error(s)"), "{}", &error[..40]);
    }

    #[test]
    fn a_repeated_key_and_a_second_object_are_errors() {
        let repeated = "the key \"service\" is repeated at line 2";
        for (between, reason) in [(",\n", repeated), ("}\n{", "first JSON value at line 2")] {
            let text = [r#"{"service": {"name": "a"}"#, r#""service": {"name": "b"}}"#];
            for format in [Format::Json, Format::Hcl] {
                let error = Parsed::new(text.join(between).as_bytes(), format).unwrap_err();
                assert!(error.to_string().contains(reason), "{error}");
            }
        }
    }
}
