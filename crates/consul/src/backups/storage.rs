//! The flags of the snapshot agent, with which other commands can name its stores too.
//!
//! The keys behind the flags are declared in `config::snapshot_agent`.

use std::path::Path;

use anyhow::Result;
use config::key::{Key, Shape};
use config::snapshot_agent::{KEYS, Source};
use daemon::snapshot_agent::{Arguments, StorageSettings};
use wording::label;

use crate::console::Console;
use crate::flags::{Flag, Ordered, Parsed, Value, flags};

flags! {
    /// Flags for configuration files.
    pub(crate) struct FileFlags {
        /// Configuration file with an object snapshot_agent; its name must end in .json or .hcl.
        config_file: Ordered as "path",
        /// Directory of configuration files; those that end in .json or .hcl are read in alphabetical order.
        config_dir: Ordered as "path",
    }
}

impl FileFlags {
    /// Returns the files and directories, in the order of the command line.
    pub(crate) fn sources(&self) -> Vec<Source<'_>> {
        let all = Ordered::merge([(false, &self.config_file), (true, &self.config_dir)]);
        let all = all.map(|(is_dir, path)| (is_dir, Path::new(path)));
        all.map(|(is_dir, it)| if is_dir { Source::Directory(it) } else { Source::File(it) })
            .collect()
    }
}

/// The flags of all keys, in the order of their declaration.
pub(crate) const KEY_FLAGS: [Flag; KEYS.0.len()] = {
    let mut flags = [flag(&KEYS.0[0]); KEYS.0.len()];
    let mut index = 0;
    while index < flags.len() {
        flags[index] = flag(&KEYS.0[index]);
        index += 1;
    }
    flags
};

const fn flag(key: &Key) -> Flag {
    let (name, placeholder) = key.flag.expect("every key of the snapshot agent has a flag");
    let value = match (key.shape, u64::from_str_radix(key.default, 10)) {
        (Shape::Text, _) => Value::Text(key.default),
        (Shape::Bool, _) => Value::Switch(matches!(key.default.as_bytes(), b"true")),
        (Shape::Uint, Ok(default)) => Value::Uint(default),
        (Shape::Duration, _) => Value::Duration(key.default),
        (Shape::List | Shape::Map, _) => Value::List,
        _ => panic!("there is no flag for this shape and default"),
    };
    Flag::new(name, value, placeholder, key.text)
}

/// The flags of the destinations, which other commands accept too.
pub(crate) const STORAGE_FLAGS: &[Flag] = KEY_FLAGS.split_at(KEYS.position("local_storage.path")).1;

/// Flags for configuration files.
pub(crate) const FILES: &[Flag] = FileFlags::TABLE;

/// Returns whether the command line has a configuration file or a storage flag.
pub(crate) fn has_storage_settings(parsed: &Parsed) -> bool {
    parsed.has_any(FILES) || parsed.has_any(STORAGE_FLAGS)
}

/// The snapshot agent's files and flags on the command line of another command.
#[derive(Default)]
pub(crate) struct StorageFlags {
    /// All flags of the command, which count only beside a file or a storage flag.
    flags: Vec<(&'static str, String)>,
    files: Option<FileFlags>,
}

impl StorageFlags {
    pub(crate) fn read(parsed: &Parsed) -> Self {
        if !has_storage_settings(parsed) {
            return Self::default();
        }
        Self {
            flags: parsed.given_flags().map(|(name, text)| (name, text.to_owned())).collect(),
            files: parsed.has_any(FILES).then(|| FileFlags::read(parsed)),
        }
    }

    pub(crate) fn has_files(&self) -> bool {
        self.files.is_some()
    }

    /// Reads the settings from the flags, the files and the environment.
    pub(crate) fn load(&self, console: &Console<'_>) -> Result<StorageSettings> {
        let flags = self.flags.iter().map(|(name, text)| (*name, text.as_str())).collect();
        let sources = self.files.iter().flat_map(FileFlags::sources).collect();
        let env = console.store_env();
        StorageSettings::read(&Arguments { flags, sources, env: &env }).map_err(label::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_keys_and_variables_exist() {
        let names = KEYS.iter().flat_map(|key| {
            let variables = key.env_vars.iter();
            let variables = variables.map(|variable| format!("{} {variable}", key.path));
            variables.chain([key.path.to_owned()])
        });
        testkit::released::assert_released("snapshot-agent", names);
    }

    #[test]
    fn an_argument_is_refused() {
        let printed = crate::testing::consul(&["snapshot", "agent", "extra"], b"", &[]);
        let error = "==> Too many arguments (expected 0, got 1): \"extra\" is not a flag\n";
        assert_eq!(printed.outcome(), (1, error.to_owned()));
    }
}
