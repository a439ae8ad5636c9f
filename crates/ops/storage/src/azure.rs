//! Azure Blob Storage, in all Azure clouds.
//!
//! The code assumes the following of the service. Statements without a link follow the source of `object_store` 0.14.2
//! (its modules `azure` and `client::retry`).
//!
//! - **Version:** the service accepts version 2023-11-03 of the REST API.
//! - **Limits:** a blob may have 50,000 blocks, each of 4,000 MiB since version 2019-12-12 ([targets]). An upload has at most
//!   9,999 blocks of up to 128 MiB. It can't be aborted; uncommitted blocks expire after 7 days. Put Block List must respond
//!   within [`Timeouts::request`].
//! - **Retries:** an overloaded service responds with 500 or 503, and expects exponential backoff ([targets]). The statuses 408,
//!   429 and 5xx are retried. Put Blob, Put Block and Put Block List are idempotent.
//! - **Errors:** 404 means a missing blob, unless the XML body has the code `ContainerNotFound`. A deletion is a Blob Batch
//!   request with a status for each blob; [`Bucket`] retries an inner 5xx.
//! - **Paging:** names are in lexicographic order. Only an empty or missing `NextMarker` ends a listing; an empty page doesn't.
//!   A service may ignore `startFrom`, as Azurite does, because [`Bucket`] skips the earlier names itself.
//! - **Blob versions:** requests name none, so rotation doesn't remove previous versions.
//!
//! [targets]: https://docs.azure.cn/storage/blobs/scalability-targets

mod connection_string;

use std::fmt;
use std::sync::Arc;

use cloud::azure::{Credential, ManagedIdentity, Proof};
use cloud::http::HttpClient;
use cloud::{CredentialCache, Secret};
use futures::future::BoxFuture;
use model::backup::{Cloud, StoreLocation};
use object_store::CredentialProvider;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureConfigKey, AzureCredential, MicrosoftAzureBuilder,
};

pub(crate) use self::connection_string::ConnectionString;
use crate::bucket::no_retries;
use crate::errors::credentials_error;
use crate::parameters::Parameter;
use crate::{Bucket, EnvLookup, Parameters, StoreError, Timeouts, http};

pub(crate) const PARAMETERS: &[Parameter] = &[
    Parameter {
        name: "account",
        expected: "letters and digits",
        is_valid: |it| it.bytes().all(|it| it.is_ascii_alphanumeric()),
    },
    Parameter::ENDPOINT,
    Parameter::word("client_id"),
    Parameter::word("encryption_scope"),
];

/// Azure Blob Storage.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Azure {
    /// The storage account.
    pub account_name: String,
    /// The account key. If it is empty, the service principal, the environment (`AZURE_…`) or the managed identity is used.
    pub account_key: String,
    /// The container.
    pub container_name: String,
    /// The prefix of object names.
    pub prefix: String,
    /// The Azure cloud.
    pub environment: AzureCloud,
    /// The client id of a service principal.
    pub service_principal_id: String,
    /// The client secret of the service principal.
    pub service_principal_secret: String,
    /// The tenant of the service principal.
    pub tenant_id: String,
    /// The endpoint of another store or cloud; empty for the default one.
    pub endpoint: String,
    /// The parameters of its URL.
    pub parameters: Parameters,
}

/// The Azure clouds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AzureCloud {
    /// The global cloud.
    #[default]
    Public,
    /// Azure China.
    China,
    /// Azure Germany.
    German,
    /// Azure for the US government.
    UsGovernment,
}

impl AzureCloud {
    /// Parses the name in the settings, case-insensitively.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "" | "AZUREPUBLICCLOUD" => Self::Public,
            "AZURECHINACLOUD" => Self::China,
            "AZUREGERMANCLOUD" => Self::German,
            "AZUREUSGOVERNMENTCLOUD" => Self::UsGovernment,
            _ => return None,
        })
    }

    /// Returns the storage domain and the login endpoint.
    fn hosts(self) -> (&'static str, &'static str) {
        match self {
            Self::Public => ("core.windows.net", "https://login.microsoftonline.com"),
            Self::China => ("core.chinacloudapi.cn", "https://login.chinacloudapi.cn"),
            Self::German => ("core.cloudapi.de", "https://login.microsoftonline.de"),
            Self::UsGovernment => ("core.usgovcloudapi.net", "https://login.microsoftonline.us"),
        }
    }
}

impl fmt::Debug for Azure {
    /// Without the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Azure")
            .field("account_name", &self.account_name)
            .field("container_name", &self.container_name)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

/// The environment variables with a secret of the account, in their order of precedence. They outrank those with an identity,
/// which auto-join reads too.
const ACCOUNT_SECRETS: [(&str, AzureConfigKey); 4] = [
    ("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey),
    ("AZURE_STORAGE_ACCESS_KEY", AzureConfigKey::AccessKey),
    ("AZURE_STORAGE_ACCOUNT_KEY", AzureConfigKey::AccessKey),
    ("AZURE_STORAGE_SAS_TOKEN", AzureConfigKey::SasKey),
];

const CLIENT_SECRET: &str = "AZURE_CLIENT_SECRET";

/// The account's key or a SAS token.
struct AccountSecret {
    kind: AzureConfigKey,
    secret: Secret,
    /// The variable that has it, or the settings.
    source: &'static str,
}

impl AccountSecret {
    /// Names it for errors, without the secret.
    fn name(&self) -> String {
        let kind = if self.kind == AzureConfigKey::SasKey { "SAS token" } else { "account key" };
        format!("the {kind} in {}", self.source)
    }
}

/// Names an identity for errors, without its secret.
fn identity_name(identity: &Credential, environment: EnvLookup<'_>) -> String {
    let (client_id, proof) = match identity {
        Credential::Application { client_id, proof, .. } => (client_id, proof),
        Credential::Managed(managed) => {
            return match managed.client_id() {
                Some(client_id) => format!("the managed identity {client_id}"),
                None => "the managed identity of this machine".to_owned(),
            };
        }
    };
    match proof {
        Proof::FederatedToken(_) => {
            format!("the workload identity {client_id} with AZURE_FEDERATED_TOKEN_FILE")
        }
        Proof::Secret(secret) if environment(CLIENT_SECRET).as_deref() == Some(secret.reveal()) => {
            format!("the service principal {client_id} with {CLIENT_SECRET}")
        }
        Proof::Secret(_) => format!("the service principal {client_id} of the settings"),
    }
}

/// Names the encryption scope in Put Blob, Put Block and Put Block List. A signature with the account's key must cover it.
///
/// <https://learn.microsoft.com/rest/api/storageservices/put-blob>
fn with_encryption_scope(scope: &str, account: &str, key: Option<String>) -> Arc<http::Adapter> {
    let (scope, account) = (scope.to_owned(), account.to_owned());
    Arc::new(move |request| {
        if request.method() != "PUT" {
            return Ok(());
        }
        request.headers_mut().insert("x-ms-encryption-scope", scope.parse().map_err(http::unsent)?);
        let Some(key) = &key else { return Ok(()) };
        request.headers_mut().remove("authorization");
        let key = AzureCredential::AccessKey(AzureAccessKey::try_new(key).map_err(http::unsent)?);
        AzureAuthorizer::new(&key, &account).try_authorize(request).map_err(http::unsent)
    })
}

impl Azure {
    pub(super) fn describe(&self) -> StoreLocation {
        let account = self.parameters.get("account").unwrap_or(&self.account_name);
        let (cloud, endpoint) = (Cloud::Azure(account.to_owned()), self.parameters.get("endpoint"));
        StoreLocation::bucket(cloud, &self.container_name, &self.prefix, endpoint)
    }

    pub(super) fn open(
        &self,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Bucket, StoreError> {
        let mut it = self.clone();
        self.parameters.apply("account", &mut it.account_name);
        if let Some(endpoint) = self.parameters.get("endpoint") {
            it.endpoint = http::full_endpoint(endpoint)?;
        }
        // An invalid string is an error only if its secret is needed.
        let string = ConnectionString::from_env(environment)
            .map(|found| found.filter(|string| string.is_for(&it.account_name, &it.endpoint)));
        if let Ok(Some(string)) = &string
            && it.endpoint.is_empty()
        {
            it.endpoint.clone_from(&string.endpoint);
        }
        if let Some(id) = self.parameters.get("client_id") {
            // The id selects an identity of the machine or the pod, so the secrets of others don't apply.
            (it.service_principal_id, it.service_principal_secret, it.account_key) =
                (id.to_owned(), String::new(), String::new());
            let rest = |name: &str| environment(name).filter(|_| name != CLIENT_SECRET);
            return it.connect(None, &rest, timeouts);
        }
        let secret = match it.account_secret(environment) {
            None if !it.has_own_principal(environment) => {
                string.map_err(StoreError::settings)?.map(|string| {
                    let (kind, secret) = string.secret;
                    AccountSecret { kind, secret, source: connection_string::VARIABLE }
                })
            }
            found => found,
        };
        it.connect(secret, environment, timeouts)
    }

    /// Returns the key or the SAS token of the settings or of a variable. The settings' credentials take precedence.
    fn account_secret(&self, environment: EnvLookup<'_>) -> Option<AccountSecret> {
        let mut of_variables = ACCOUNT_SECRETS.into_iter().filter_map(|(source, kind)| {
            Some(AccountSecret { kind, secret: Secret::new(environment(source)?), source })
        });
        if !self.account_key.is_empty() {
            let secret = Secret::new(&self.account_key);
            // The snapshot agent copies a variable into its setting.
            let copied = of_variables.find(|found| found.secret == secret);
            let source = copied.map_or("the settings", |found| found.source);
            return Some(AccountSecret { kind: AzureConfigKey::AccessKey, secret, source });
        }
        if self.has_own_principal(environment) {
            return None;
        }
        of_variables.next()
    }

    /// Returns whether the settings have a client secret other than their default, which is that of the environment.
    fn has_own_principal(&self, environment: EnvLookup<'_>) -> bool {
        let secret = &self.service_principal_secret;
        !secret.is_empty() && environment(CLIENT_SECRET).as_ref() != Some(secret)
    }

    fn connect(
        &self,
        account_secret: Option<AccountSecret>,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Bucket, StoreError> {
        if self.account_name.is_empty() || self.container_name.is_empty() {
            return Err(StoreError::settings(
                "Azure Blob Storage requires an account name and a container name",
            ));
        }
        let has_principal = account_secret.is_none() && !self.service_principal_secret.is_empty();
        if has_principal && (self.service_principal_id.is_empty() || self.tenant_id.is_empty()) {
            return Err(StoreError::settings(
                "an Azure service principal requires an id, a secret and a tenant",
            ));
        }
        let (suffix, authority) = self.environment.hosts();
        let authority = environment("AZURE_AUTHORITY_HOST").unwrap_or_else(|| authority.to_owned());
        let endpoint = match &self.endpoint[..] {
            "" => format!("https://{}.blob.{suffix}", self.account_name),
            endpoint => endpoint.to_owned(),
        };
        let mut builder = MicrosoftAzureBuilder::new()
            .with_client_options(http::options(&endpoint))
            .with_retry(no_retries())
            .with_account(&self.account_name)
            .with_container_name(&self.container_name)
            .with_endpoint(endpoint);
        let credentials = match account_secret {
            Some(found) => {
                builder = builder.with_config(found.kind, found.secret.reveal());
                found.name()
            }
            None => {
                let identity = self.identity(environment);
                let name = identity_name(&identity, environment);
                let tokens = Tokens { identity, authority, token: CredentialCache::default() };
                builder = builder.with_credentials(Arc::new(tokens));
                name
            }
        };
        let key = builder.get_config_value(&AzureConfigKey::AccessKey);
        let scope = self.parameters.get("encryption_scope");
        let adapter = scope.map(|scope| with_encryption_scope(scope, &self.account_name, key));
        let connector = http::Connector { timeouts, ca_bundle: None, adapter };
        let store = builder.with_http_connector(connector).build().map_err(|error| {
            StoreError::Settings(format!(
                "invalid settings for Azure: {} (using {credentials})",
                super::errors::error_chain(&error)
            ))
        })?;
        let bucket = Bucket::new(Arc::new(store), &self.prefix, self.describe(), timeouts)?;
        Ok(bucket.naming_credentials(credentials))
    }

    /// Returns the application of the settings or of the environment, or else the machine's managed identity.
    fn identity(&self, environment: EnvLookup<'_>) -> Credential {
        let setting = |value: &str| Some(value.to_owned()).filter(|it| !it.is_empty());
        let client_id =
            setting(&self.service_principal_id).or_else(|| environment("AZURE_CLIENT_ID"));
        let tenant_id = setting(&self.tenant_id).or_else(|| environment("AZURE_TENANT_ID"));
        let secret = |text| Proof::Secret(Secret::new(text));
        let file = || environment("AZURE_FEDERATED_TOKEN_FILE");
        let proof = setting(&self.service_principal_secret)
            .map(secret)
            .or_else(|| file().map(|path| Proof::FederatedToken(path.into())))
            .or_else(|| environment(CLIENT_SECRET).map(secret));
        match (tenant_id, client_id, proof) {
            (Some(tenant_id), Some(client_id), Some(proof)) => {
                Credential::Application { tenant_id, client_id, proof }
            }
            // The id then selects one of the machine's identities.
            (_, id, _) => Credential::Managed(ManagedIdentity::from_env(environment, id)),
        }
    }
}

/// Provides the tokens of an identity, as for auto-join.
///
/// The library's own providers ask for the machine's token through the environment's proxy, don't retry after the statuses 404
/// and 410, and send the file of a federated token without decoding it.
#[derive(Debug)]
struct Tokens {
    identity: Credential,
    /// The base URL of Entra ID.
    authority: String,
    token: CredentialCache<Secret>,
}

impl CredentialProvider for Tokens {
    type Credential = AzureCredential;

    fn get_credential<'here, 'call>(
        &'here self,
    ) -> BoxFuture<'call, object_store::Result<Arc<AzureCredential>>>
    where
        'here: 'call,
    {
        Box::pin(async {
            let lease = async {
                let http = HttpClient::default();
                self.identity.token(&http, &self.authority, "https://storage.azure.com").await
            };
            let token = self.token.get(lease).await;
            let token = token.map_err(|error| credentials_error("Azure", &error))?;
            let token = token.reveal().to_owned();
            Ok(Arc::new(AzureCredential::BearerToken(token)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clouds_have_names() {
        for (name, cloud) in [
            ("", Some(AzureCloud::Public)),
            ("AzurePublicCloud", Some(AzureCloud::Public)),
            ("AZURECHINACLOUD", Some(AzureCloud::China)),
            ("AzureGermanCloud", Some(AzureCloud::German)),
            ("AzureUSGovernmentCloud", Some(AzureCloud::UsGovernment)),
            ("moon", None),
        ] {
            assert_eq!(AzureCloud::parse(name), cloud, "{name}");
        }
    }
}
