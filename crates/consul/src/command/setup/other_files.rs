//! The configuration files beside `setup.hcl`, which are the operator's.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Result, anyhow, ensure};
use config::{ConfigError, DecodeError, Document, Format};
use serde_json::Value;
use wording::labeled;

use super::role::FILE;

/// The files, in the order in which the agent merges them.
#[derive(Debug, Default)]
pub(super) struct OtherFiles(Vec<(PathBuf, Document)>);

impl OtherFiles {
    pub(super) fn read(config_dir: &Path) -> Result<Self> {
        let mut paths = list(config_dir).map_err(|error| {
            anyhow!("Error reading {}: {}", config_dir.display(), gocompat::reason(&error))
        })?;
        paths.retain(|path| path.is_file() && !path.ends_with(FILE));
        paths.sort();
        let mut files = Vec::new();
        for path in paths {
            let format = match path.extension().and_then(|extension| extension.to_str()) {
                Some("hcl") => Format::Hcl,
                Some("json") => Format::Json,
                _ => continue,
            };
            let bytes = config::read_file(&path).map_err(|error| labeled!("{error}"))?;
            match config::decode_as(&bytes, format) {
                Ok(document) => files.push((path, document)),
                Err(DecodeError::Empty) => {}
                Err(why) => return Err(labeled!("{}", ConfigError::Decode { path, why })),
            }
        }
        Ok(Self(files))
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(|(path, _)| path.as_path())
    }

    /// Returns the value that counts for a key, with its file.
    pub(super) fn get(&self, key: &str) -> Option<(&Path, &Value)> {
        let mut latest_first = self.0.iter().rev();
        let found =
            latest_first.find_map(|(path, document)| Some((path.as_path(), document.get(key)?)))?;
        (found.1.as_str() != Some("")).then_some(found)
    }

    /// Returns the elements of a list, to which each file adds.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        self.0.iter().flat_map(|(_, document)| strings(document, key)).collect()
    }

    /// Returns the file that names a join token, in either way.
    pub(super) fn with_join_token(&self) -> Option<&Path> {
        let found = self.get("join_token_file").or_else(|| self.get("join_token"));
        found.map(|(path, _)| path)
    }

    /// Returns what `setup.hcl` must say about a key so that it has the `wanted` value: nothing if another file sets it.
    ///
    /// Another value is an error, since the names of the files would decide between the two. `source` says who wants this one.
    pub(super) fn unless_set<T: Clone + Into<Value>>(
        &self,
        key: &str,
        source: &str,
        wanted: Option<T>,
    ) -> Result<Option<T>> {
        let Some((path, value)) = self.get(key) else { return Ok(wanted) };
        if let Some(wanted) = wanted.map(Into::<Value>::into) {
            ensure!(
                wanted == *value,
                labeled!(
                    "{source} needs {key} = {wanted}, but {} has {value}; change one of them",
                    path.display()
                )
            );
        }
        Ok(None)
    }
}

/// Returns the paths in a directory; none if it is yet to be made.
fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Returns the texts in a list of a file.
pub(super) fn strings(document: &Document, key: &str) -> Vec<String> {
    let elements = document.get(key).and_then(Value::as_array).into_iter().flatten();
    let texts = elements.filter_map(Value::as_str).filter(|text| !text.trim().is_empty());
    texts.map(str::to_owned).collect()
}
