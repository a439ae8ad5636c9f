//! The fields of an object in a kubeconfig file, and the files that they name.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::error::{FileProblem, SetupError};

/// An object in a kubeconfig file.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    pub(super) value: &'a Value,
    pub(super) file: &'a Path,
}

impl<'a> Section<'a> {
    /// Returns a field. An empty one counts as unset.
    pub(super) fn text(self, field: &str) -> Option<&'a str> {
        self.value[field].as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn is_true(self, field: &str) -> bool {
        let words = ["true", "yes", "on"];
        self.text(field).is_some_and(|text| words.iter().any(|it| it.eq_ignore_ascii_case(text)))
    }

    /// Resolves a path against the directory of the file.
    pub(super) fn path(self, path: &str) -> PathBuf {
        self.file.parent().unwrap_or(self.file).join(path)
    }

    /// Returns the error of a required field that is missing.
    pub(super) fn unset(self, field: &str) -> SetupError {
        FileProblem::Unset(field.to_owned()).at(self.file)
    }

    /// Returns the entry with this name in the list of clusters, contexts or users.
    pub(super) fn entry(self, kind: &str, name: &str) -> Option<Self> {
        let entries = self.value[format!("{kind}s")].as_array()?;
        let entry = entries.iter().find(|entry| entry["name"] == name)?;
        Some(Self { value: &entry[kind], ..self })
    }

    /// Reads the file that a field names.
    pub(super) fn content(self, field: &str) -> Result<Option<String>, SetupError> {
        self.text(field).map(|path| read_text(&self.path(path))).transpose()
    }

    /// Returns the Base64 data in `<field>-data`, or else the file that `field` names.
    pub(super) fn pem(self, field: &'static str) -> Result<Option<String>, SetupError> {
        let Some(data) = self.text(&format!("{field}-data")) else { return self.content(field) };
        let bytes = base64_simd::forgiving_decode_to_vec(data.as_bytes()).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        text.map(Some).ok_or_else(|| FileProblem::InvalidData(field).at(self.file))
    }
}

pub(super) fn read_text(path: &Path) -> Result<String, SetupError> {
    crate::read_file(path).map_err(|error| FileProblem::Io(error).at(path))
}
