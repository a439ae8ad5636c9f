//! The settings of the connection to the agent.

use anyhow::{Context as _, Result, anyhow};
use client::{Address, Config, Tls};
use config::snapshot_agent::Values;

use super::layers::Layers;
use crate::token_file;

impl Layers<'_> {
    pub(super) fn reject_login(&self) -> Result<()> {
        match self.first_key(|path, _| path.starts_with("login.")) {
            Some(key) => Err(anyhow!(
                "{key}: the snapshot agent doesn't log in; run 'consul login', and use -token-file"
            )),
            None => Ok(()),
        }
    }

    fn token(&self) -> Result<String, client::Error> {
        let sources = self.documents.iter().map(|&document| Values::new(&[document]));
        token_file::first(sources.map(|it| (it.token_file.get(), it.token.get())))
    }

    pub(super) fn client(&self) -> Result<Config> {
        let values = &self.values;
        let address = match values.http_addr.given() {
            None => Address::default(),
            Some(address) => address.parse::<Address>().context("http_addr")?,
        };

        Ok(Config {
            address,
            token: self.token()?,
            tls: Tls {
                ca_file: values.ca_file.to_path(),
                ca_path: values.ca_path.to_path(),
                cert_file: values.cert_file.to_path(),
                key_file: values.key_file.to_path(),
                server_name: values.tls_server_name.given().map(str::to_owned),
                skip_verification: values.tls_skip_verify.get(),
            },
            ..Config::default()
        })
    }
}
