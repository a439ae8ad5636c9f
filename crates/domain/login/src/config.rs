//! The `Config` of an auth method. Keys are read in any case, and an unknown one is an error, as in Consul.

use std::collections::{BTreeMap, BTreeSet};

use model::{AuthMethod, ConfigValue, Text};

/// The algorithms that `JWTSupportedAlgs` may name. Shared secrets are not among them, since the keys here are public.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];

#[derive(Debug, Clone)]
pub(crate) enum Config {
    Jwt(Box<Jwt>),
    Kubernetes(Kubernetes),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Jwt {
    pub(crate) source: KeySource,
    pub(crate) algorithms: Vec<Text>,
    pub(crate) issuer: Text,
    pub(crate) audiences: Vec<Text>,
    pub(crate) values: BTreeMap<Text, Text>,
    pub(crate) lists: BTreeMap<Text, Text>,
    /// The leeways, in seconds.
    pub(crate) clock_skew: i64,
    pub(crate) expiration: i64,
    pub(crate) not_before: i64,
}

/// Where the public keys come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeySource {
    Fixed(Vec<Text>),
    KeySet { url: String, authorities: Text },
    Discovery { issuer: String, authorities: Text },
}

impl Default for KeySource {
    fn default() -> Self {
        Self::Fixed(Vec::new())
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Kubernetes {
    pub(crate) host: String,
    pub(crate) authorities: Text,
    pub(crate) reviewer: model::Secret,
}

/// Why the `Config` of an auth method is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("Type should be one of: [jwt kubernetes]")]
    UnknownType,
    #[error("Config has the unknown key {0:?}")]
    UnknownKey(Text),
    #[error("Config.{key} must be {kind}")]
    WrongKind { key: &'static str, kind: &'static str },
    #[error("Config.{0} is required")]
    Missing(&'static str),
    #[error("Config.{0} maps two claims to the same name")]
    RepeatedName(&'static str),
    #[error("Config.{0}: {1}")]
    Authorities(&'static str, wire::pem::PemError),
    #[error("Config.JWKSCACert needs JWKSURL, and OIDCDiscoveryCACert needs OIDCDiscoveryURL")]
    AuthoritiesWithoutUrl,
    #[error("exactly one of Config.JWKSURL, OIDCDiscoveryURL and JWTValidationPubKeys is required")]
    NotOneKeySource,
    #[error("Config.JWTSupportedAlgs has {0:?}; use {known}", known = ALGORITHMS.join(", "))]
    UnknownAlgorithm(Text),
    #[error("Config.ServiceAccountJWT is not a valid JWT")]
    InvalidReviewer,
}

/// The keys that are not read yet.
struct Fields<'a>(BTreeMap<Text, (&'a Text, &'a ConfigValue)>);

impl Fields<'_> {
    fn take<T: Default>(
        &mut self,
        key: &'static str,
        kind: &'static str,
        read: fn(&ConfigValue) -> Option<T>,
    ) -> Result<T, ConfigError> {
        let Some((_, value)) = self.0.remove(key.to_lowercase().as_bytes()) else {
            return Ok(T::default());
        };
        read(value).ok_or(ConfigError::WrongKind { key, kind })
    }

    fn text(&mut self, key: &'static str) -> Result<Text, ConfigError> {
        self.take(key, "a string", |it| {
            if let ConfigValue::Text(it) = it { Some(it.clone()) } else { None }
        })
    }

    fn required(&mut self, key: &'static str) -> Result<Text, ConfigError> {
        Some(self.text(key)?).filter(|it| !it.is_empty()).ok_or(ConfigError::Missing(key))
    }

    fn list(&mut self, key: &'static str) -> Result<Vec<Text>, ConfigError> {
        self.take(key, "a list of strings", |it| match it {
            ConfigValue::List(it) => Some(it.clone()),
            ConfigValue::Text(it) => Some(Vec::from_iter((!it.is_empty()).then(|| it.clone()))),
            _ => None,
        })
    }

    fn mappings(&mut self, key: &'static str) -> Result<BTreeMap<Text, Text>, ConfigError> {
        let map = self.take(key, "an object of strings", |it| {
            if let ConfigValue::Map(it) = it { Some(it.clone()) } else { None }
        })?;
        if BTreeSet::from_iter(map.values()).len() < map.len() {
            return Err(ConfigError::RepeatedName(key));
        }
        Ok(map)
    }

    /// Reads a leeway in seconds. Zero stands for the default, and a negative one for none.
    fn leeway(&mut self, key: &'static str, default: i64) -> Result<i64, ConfigError> {
        let nanos = self.take(key, "a duration such as \"30s\"", |it| match it {
            ConfigValue::Number(nanos) => Some(*nanos),
            ConfigValue::Text(text) => {
                gocompat::GoDuration::parse(&text.to_str_lossy()).ok().map(|it| it.0)
            }
            _ => None,
        })?;
        Ok(if nanos == 0 { default } else { nanos.max(0) / 1_000_000_000 })
    }

    fn authorities(&mut self, key: &'static str) -> Result<Text, ConfigError> {
        let pem = self.text(key)?;
        if !pem.is_empty() {
            wire::pem::certificates(&pem).map_err(|error| ConfigError::Authorities(key, error))?;
        }
        Ok(pem)
    }
}

impl Config {
    /// Parses the `Config` of a method in the state.
    pub(crate) fn parse_stored(method: &AuthMethod) -> Result<Self, ConfigError> {
        Self::parse(&crate::earlier::with_regular_pem(method))
    }

    /// Parses the `Config` of a method that is about to be written.
    pub(crate) fn parse(method: &AuthMethod) -> Result<Self, ConfigError> {
        let mut fields =
            Fields(method.config.iter().map(|entry| (entry.0.to_lowercase(), entry)).collect());
        let config = match method.kind.as_bytes() {
            b"jwt" => Self::Jwt(Box::new(jwt(&mut fields)?)),
            b"kubernetes" => Self::Kubernetes(kubernetes(&mut fields)?),
            _ => return Err(ConfigError::UnknownType),
        };
        match fields.0.into_values().next() {
            Some((key, _)) => Err(ConfigError::UnknownKey(key.clone())),
            None => Ok(config),
        }
    }
}

fn jwt(fields: &mut Fields<'_>) -> Result<Jwt, ConfigError> {
    let (url, issuer) = (fields.text("JWKSURL")?, fields.text("OIDCDiscoveryURL")?);
    let (for_url, for_issuer) =
        (fields.authorities("JWKSCACert")?, fields.authorities("OIDCDiscoveryCACert")?);
    if (url.is_empty() && !for_url.is_empty()) || (issuer.is_empty() && !for_issuer.is_empty()) {
        return Err(ConfigError::AuthoritiesWithoutUrl);
    }
    let fixed = fields.list("JWTValidationPubKeys")?;
    let source = match (url.is_empty(), issuer.is_empty(), fixed.is_empty()) {
        (false, true, true) => KeySource::KeySet { url: url.to_string(), authorities: for_url },
        (true, false, true) => {
            KeySource::Discovery { issuer: issuer.to_string(), authorities: for_issuer }
        }
        (true, true, false) => KeySource::Fixed(fixed),
        _ => return Err(ConfigError::NotOneKeySource),
    };
    let mut algorithms = fields.list("JWTSupportedAlgs")?;
    if let Some(name) = algorithms.iter().find(|name| !ALGORITHMS.iter().any(|it| **name == *it)) {
        return Err(ConfigError::UnknownAlgorithm(name.clone()));
    }
    // A current Consul then accepts whatever the keys can verify (`verifyVanillaJWT` in its `go-sso`).
    if algorithms.is_empty() {
        algorithms = ALGORITHMS.map(Text::from).into();
    }
    Ok(Jwt {
        source,
        algorithms,
        issuer: fields.text("BoundIssuer")?,
        audiences: fields.list("BoundAudiences")?,
        values: fields.mappings("ClaimMappings")?,
        lists: fields.mappings("ListClaimMappings")?,
        clock_skew: fields.leeway("ClockSkewLeeway", 60)?,
        expiration: fields.leeway("ExpirationLeeway", 150)?,
        not_before: fields.leeway("NotBeforeLeeway", 150)?,
    })
}

fn kubernetes(fields: &mut Fields<'_>) -> Result<Kubernetes, ConfigError> {
    let host = fields.required("Host")?.to_string();
    let authorities = Some(fields.authorities("CACert")?)
        .filter(|it| !it.is_empty())
        .ok_or(ConfigError::Missing("CACert"))?;
    let reviewer = fields.required(AuthMethod::SECRET_KEY)?;
    if reviewer.split(|byte| *byte == b'.').count() != 3 {
        return Err(ConfigError::InvalidReviewer);
    }
    let host = if host.contains("://") { host } else { format!("https://{host}") };
    Ok(Kubernetes {
        host: host.trim_end_matches('/').to_owned(),
        authorities,
        reviewer: model::Secret(reviewer.trim_ascii().into()),
    })
}
