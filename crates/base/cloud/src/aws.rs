//! Credentials for AWS, found in the same order and with the same errors as by the AWS CLI.
//!
//! The order is documented in "Configuration settings and precedence" in its manual (botocore, `credentials.py`,
//! `create_credential_resolver`):
//!
//! | | source |
//! | --- | --- |
//! | 1 | the program's settings |
//! | 2 | keys in the environment |
//! | 3 | the profile's `role_arn`, with `source_profile` or `credential_source` |
//! | 4 | a web identity token of the environment or the profile |
//! | 5 | the profile's keys in `~/.aws/credentials` |
//! | 6 | the profile's `credential_process` |
//! | 7 | the profile's keys in `~/.aws/config` |
//! | 8 | the container's credentials |
//! | 9 | the role of the EC2 instance |
//!
//! If a configured source fails, the search ends with an error: the next source would belong to another account.

mod chain;
mod endpoint;
mod metadata;
mod profiles;
mod provider;
mod query;
mod region;
mod signer;
mod sts;

pub use chain::{Authorization, Container, Settings, Source};
pub use endpoint::{Endpoint, Hosts, Service, endpoint};
pub use metadata::{MetadataService, Session};
pub use provider::Provider;
pub use query::query_request;
pub use region::{domain, is_region, region};
pub use signer::Signer;
pub use sts::{Role, Sts};

use crate::{Error, Secret, is_visible_ascii};

/// An AWS access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The key's id.
    pub access_key_id: String,
    /// The secret key.
    pub secret_access_key: Secret,
    /// The session token of temporary credentials.
    pub session_token: Option<Secret>,
}

impl Credentials {
    /// Returns the credentials if they can be sent in headers.
    ///
    /// # Errors
    /// If they contain invalid characters. The message names `source` and doesn't quote the credentials.
    pub fn validated(self, source: &str) -> Result<Self, Error> {
        let token = self.session_token.as_ref();
        let all = [
            Some(&self.access_key_id[..]),
            Some(self.secret_access_key.reveal()),
            token.map(Secret::reveal),
        ];
        if all.into_iter().flatten().all(is_visible_ascii) {
            Ok(self)
        } else {
            Err(Error::Credentials(format!(
                "invalid access key id, secret key or session token in {source}: it is empty, or has spaces or other invalid characters"
            )))
        }
    }
}
