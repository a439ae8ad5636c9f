//! Released names of commands, flags, configuration keys and environment variables are never removed.

use std::collections::BTreeSet;

use config::keys::KEYS;
use testkit::released;

use crate::command::Command;
use crate::usage::unsupported;

#[test]
fn released_commands_exist() {
    let names = Command::ALL.iter().map(|command| command.syntax().name);
    released::assert_released("commands", names.map(str::to_owned));
}

#[test]
fn released_flags_exist() {
    let flags = Command::ALL.iter().flat_map(|command| {
        let syntax = command.syntax();
        let flags = syntax.flags.iter().copied().flatten().copied();
        let flags = flags.chain(unsupported::flags_of(syntax.name));
        flags.map(|flag| format!("{} -{}", syntax.name, flag.name()))
    });
    released::assert_released("flags", flags);
}

#[test]
fn released_configuration_keys_exist() {
    let keys = KEYS.iter().map(|key| key.path).chain(KEYS.groups()).map(str::to_owned);
    released::assert_released("configuration", keys);
}

/// Environment variables have no central list, so their names are collected from the string literals of all crates.
#[test]
fn released_environment_variables_exist() {
    const PREFIXES: [&str; 7] = ["CONSUL_", "AWS_", "AZURE_", "GOOGLE_", "ECS_", "GCE_", "OTEL_"];
    let mut variables = BTreeSet::new();
    for name in released::crates() {
        for (_, code) in released::code(&name) {
            let texts = code.split('"').filter(|text| {
                PREFIXES.iter().any(|beginning| text.starts_with(beginning))
                    && text.bytes().all(|byte| {
                        byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_'
                    })
                    && !text.ends_with('_')
            });
            variables.extend(texts.map(str::to_owned));
        }
    }
    released::assert_released("environment", variables);
}
