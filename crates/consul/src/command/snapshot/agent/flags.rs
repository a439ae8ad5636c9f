//! The flags of the snapshot agent: those for files, and one for each of its keys.

use std::path::Path;

use config::key::{Key, Shape};
use config::snapshot_agent::{KEYS, Source};

use crate::flags::{Flag, Ordered, Value, flags};

flags! {
    /// Flags for configuration files.
    pub(super) struct FileFlags {
        /// Configuration file with an object snapshot_agent; its name must end in .json or .hcl.
        config_file: Ordered as "path",
        /// Directory of configuration files; those that end in .json or .hcl are read in alphabetical order.
        config_dir: Ordered as "path",
    }
}

impl FileFlags {
    /// Returns the files and directories, in the order of the command line.
    pub(super) fn sources(&self) -> Vec<Source<'_>> {
        let all = Ordered::merge([(false, &self.config_file), (true, &self.config_dir)]);
        let all = all.map(|(is_dir, path)| (is_dir, Path::new(path)));
        all.map(|(is_dir, it)| if is_dir { Source::Directory(it) } else { Source::File(it) })
            .collect()
    }
}

/// The flags of all keys, in the order of their declaration.
pub(super) const KEY_FLAGS: [Flag; KEYS.0.len()] = {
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
        let printed = crate::console::tests::consul(&["snapshot", "agent", "extra"], b"", &[]);
        let error = "==> Too many arguments (expected 0, got 1): \"extra\" is not a flag\n";
        assert_eq!(printed.outcome(), (1, error.to_owned()));
    }
}
