//! The settings of the connection to the agent.

use client::{Address, Config, Tls};

use super::super::document::{Value, Values};
use super::layers::Layers;
use crate::command::token_file;

impl<'a> Layers<'a> {
    pub(super) fn reject_login(&self) -> Result<(), String> {
        let set = self.layers.iter().flat_map(|layer| layer.keys());
        match set.copied().find(|key| key.starts_with("login.")) {
            Some(key) => Err(format!(
                "{key}: auth methods are not supported by this release; use a token instead"
            )),
            None => Ok(()),
        }
    }

    fn token(&self) -> Result<String, client::Error> {
        let text = |layer: &'a Values, key: &str| match layer.get(key) {
            Some(Value::Text(text)) => text.as_str(),
            _ => "",
        };
        let variable = |key| self.env_var(key).unwrap_or_default();
        let layers = self.layers.iter().map(|&it| (text(it, "token_file"), text(it, "token")));
        token_file::first(layers.chain([(variable("token_file"), variable("token"))]))
    }

    pub(super) fn client(&self) -> Result<Config, String> {
        let address = match self.text("http_addr") {
            address if address.is_empty() => Address::default(),
            address => {
                address.parse().map_err(|reason: client::Error| format!("http_addr: {reason}"))?
            }
        };
        let server_name = self.text("tls_server_name");
        Ok(Config {
            address,
            token: self.token().map_err(|error| error.to_string())?,
            tls: Tls {
                ca_file: self.path("ca_file"),
                ca_path: self.path("ca_path"),
                cert_file: self.path("cert_file"),
                key_file: self.path("key_file"),
                server_name: Some(server_name).filter(|name| !name.is_empty()),
                skip_verification: self.switch("tls_skip_verify"),
            },
            ..Config::default()
        })
    }
}
