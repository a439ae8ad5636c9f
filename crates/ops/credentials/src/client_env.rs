//! The settings of an agent's client that exist only as environment variables, for commands and the snapshot agent.

use std::collections::BTreeMap;
use std::io::Write;

use client::{Config, Credentials};

/// Applies basic authentication and the TLS switches. A switch that is no boolean causes a line in `warnings`.
pub fn apply(
    mut config: Config,
    env: &BTreeMap<String, String>,
    warnings: &mut dyn Write,
) -> Config {
    let variable = |name: &str| env.get(name).filter(|value| !value.is_empty());
    config.credentials = variable("CONSUL_HTTP_AUTH").map(|text| match text.split_once(':') {
        Some((user, password)) => {
            Credentials { user: user.to_owned(), password: Some(password.to_owned()) }
        }
        None => Credentials { user: text.clone(), password: None },
    });
    for name in ["CONSUL_HTTP_SSL", "CONSUL_HTTP_SSL_VERIFY"] {
        let Some(text) = variable(name) else { continue };
        match gocompat::strconv::parse_bool(text) {
            Some(true) if name == "CONSUL_HTTP_SSL" => config.address = config.address.with_tls(),
            Some(false) if name == "CONSUL_HTTP_SSL_VERIFY" => config.tls.skip_verification = true,
            Some(_) => {}
            None => drop(writeln!(warnings, "ignoring {name}: {text:?} is not a boolean")),
        }
    }
    config
}
