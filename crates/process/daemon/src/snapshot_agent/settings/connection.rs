//! The settings of the connection to the agent.

use anyhow::{Context as _, Result, bail};
use client::{Address, Config, Tls};
use config::snapshot_agent::Values;
use credentials::token_file;
use credentials::token_source::{Bearer, Login, Origin};
use model::Secret;

use super::layers::Layers;

impl Layers<'_> {
    /// Returns the path of the token's file and the token itself, from the first source that has one of them.
    fn token_settings(&self) -> (&str, &str) {
        let sources = self.documents.iter().map(|&document| Values::new(&[document]));
        token_file::choose(sources.map(|it| (it.token_file.get(), it.token.get())))
    }

    /// Returns the token to begin with; none with a login, which overrides it.
    fn token(&self) -> Result<String, client::Error> {
        if self.values.login_auth_method.given().is_some() {
            return Ok(String::new());
        }
        token_file::first([self.token_settings()])
    }

    /// Returns where the tokens come from.
    pub(super) fn token_origin(&self) -> Result<Origin> {
        let values = &self.values;
        let Some(method) = values.login_auth_method.given() else {
            if let Some(key) = self.first_key(|path, _| path.starts_with("login.")) {
                bail!("{key} requires login.auth_method");
            }
            return Ok(Origin::of_file(self.token_settings().0));
        };
        let sources = self.documents.iter().map(|&document| Values::new(&[document]));
        let sources =
            sources.map(|it| (it.login_bearer_token_file.get(), it.login_bearer_token.get()));
        let bearer = match token_file::choose(sources) {
            ("", "") => {
                bail!("login.auth_method requires login.bearer_token_file or login.bearer_token")
            }
            ("", token) => Bearer::Given(Secret(token.trim().into())),
            (path, _) => {
                Bearer::of_file(path).context(super::UnavailablePath("login.bearer_token_file"))?
            }
        };
        let meta =
            values.login_meta.pairs().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Origin::Login(Login {
            method: method.to_owned(),
            bearer,
            meta: meta.collect(),
            datacenter: values.datacenter.get().to_owned(),
        }))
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
