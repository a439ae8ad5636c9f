//! The connection string of a storage account, as Azure's portal shows it.
//!
//! <https://learn.microsoft.com/azure/storage/common/storage-configure-connection-string>
//!
//! The parser of `reqsign` leaves out the endpoint.

use cloud::Secret;
use object_store::azure::AzureConfigKey;

use crate::EnvLookup;

pub(super) const VARIABLE: &str = "AZURE_STORAGE_CONNECTION_STRING";

/// Why a connection string is unusable. It never quotes the string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{VARIABLE} {0}; copy it again from the storage account, or unset it")]
pub(crate) struct InvalidConnectionString(&'static str);

/// The parts of a connection string that concern blobs.
#[derive(Debug)]
pub(crate) struct ConnectionString {
    /// The storage account. A SAS token for a custom domain names none.
    pub(crate) account: Option<String>,
    /// The endpoint, without a slash at its end.
    pub(super) endpoint: String,
    /// The account's key or a SAS token.
    pub(super) secret: (AzureConfigKey, Secret),
}

impl ConnectionString {
    /// Parses the variable, if it is set.
    pub(crate) fn from_env(
        environment: EnvLookup<'_>,
    ) -> Result<Option<Self>, InvalidConnectionString> {
        environment(VARIABLE).map(|text| Self::parse(&text)).transpose()
    }

    fn parse(text: &str) -> Result<Self, InvalidConnectionString> {
        let get = |name: &str| {
            let mut pairs = text.split(';').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
            Some(value.trim()).filter(|value| !value.is_empty())
        };
        let account = get("AccountName");
        let secret = match (get("AccountKey"), get("SharedAccessSignature")) {
            (Some(key), _) => (AzureConfigKey::AccessKey, Secret::new(key)),
            (None, Some(token)) => (AzureConfigKey::SasKey, Secret::new(token)),
            (None, None) => {
                return Err(InvalidConnectionString(
                    "has neither AccountKey nor SharedAccessSignature",
                ));
            }
        };
        let endpoint = match (get("BlobEndpoint"), account) {
            (Some(endpoint), _) => endpoint.to_owned(),
            (None, Some(account)) => {
                let scheme = get("DefaultEndpointsProtocol").unwrap_or("https");
                let suffix = get("EndpointSuffix").unwrap_or("core.windows.net");
                format!("{scheme}://{account}.blob.{suffix}")
            }
            (None, None) => {
                return Err(InvalidConnectionString("has neither AccountName nor BlobEndpoint"));
            }
        };
        let url = crate::http::parse_endpoint(&endpoint).ok().filter(|url| url.query().is_none());
        let url = url.ok_or(InvalidConnectionString("has an invalid endpoint"))?;
        // An emulator has the account in its path.
        let in_host = url.host_str().and_then(|host| host.split_once(".blob.")).map(|it| it.0);
        let in_path = Some(url.path().trim_matches('/')).filter(|path| !path.is_empty());
        Ok(Self {
            account: account.or(in_host).or(in_path).map(str::to_owned),
            endpoint: url.as_str().trim_end_matches('/').to_owned(),
            secret,
        })
    }

    /// Returns whether it is for a store with this account and this endpoint, which is empty by default.
    pub(super) fn is_for(&self, account: &str, endpoint: &str) -> bool {
        match &self.account {
            Some(own) => own == account,
            None => endpoint.is_empty() || endpoint == self.endpoint,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_gives_its_account_its_endpoint_and_its_secret() {
        for (text, expected) in [
            (
                "DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a2V5==;EndpointSuffix=core.chinacloudapi.cn",
                "acme https://acme.blob.core.chinacloudapi.cn AccessKey a2V5==",
            ),
            (
                " accountname = acme ; accountkey=k;\r",
                "acme https://acme.blob.core.windows.net AccessKey k",
            ),
            (
                "BlobEndpoint=https://acme.blob.core.windows.net/;QueueEndpoint=https://q;SharedAccessSignature=sv=1&sig=x",
                "acme https://acme.blob.core.windows.net SasKey sv=1&sig=x",
            ),
            (
                "BlobEndpoint=http://127.0.0.1:10000/dev;SharedAccessSignature=sig=x",
                "dev http://127.0.0.1:10000/dev SasKey sig=x",
            ),
            (
                "BlobEndpoint=https://files.example.org;SharedAccessSignature=sig=x",
                " https://files.example.org SasKey sig=x",
            ),
        ] {
            let ConnectionString { account, endpoint, secret: (kind, secret) } =
                ConnectionString::parse(text).unwrap();
            let account = account.unwrap_or_default();
            assert_eq!(format!("{account} {endpoint} {kind:?} {}", secret.reveal()), expected);
        }
    }

    #[test]
    fn an_unusable_string_is_refused_and_not_quoted() {
        for (text, expected) in [
            ("HIDDEN", "has neither AccountKey nor"),
            ("UseDevelopmentStorage=true", "has neither AccountKey nor"),
            ("AccountKey=HIDDEN", "has neither AccountName nor"),
            ("AccountKey=k;BlobEndpoint=ftp://HIDDEN", "has an invalid endpoint"),
            ("AccountKey=k;BlobEndpoint=https://a/?sig=HIDDEN", "has an invalid endpoint"),
        ] {
            let error = ConnectionString::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("HIDDEN"), "{error}");
        }
    }
}
