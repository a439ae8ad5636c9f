//! Tells a server the feature level of the member that calls it, so that it sends only what that member can decode.
//!
//! The level applies to one hop. A server that forwards a request announces its own level, and reduces the response itself.

use model::{Error, FeatureLevel};

use crate::{CallError, Hop, Request, Response, RpcClient, ServerAddress, ServerError};

/// How releases 0.0.0 and 0.1.0 begin the error for a request that they can't decode.
const UNDECODABLE: [&str; 2] =
    ["this server does not understand the request: ", "cannot decode the request: "];

impl Hop {
    /// Returns the highest level of responses that the sender is known to decode.
    pub fn sender_level(self) -> FeatureLevel {
        match self {
            Self::First | Self::Forwarded => FeatureLevel::One,
            // Older servers reach no other datacenter.
            Self::Wan => FeatureLevel::Three,
            Self::FirstFrom(level) | Self::ForwardedFrom(level) => level,
        }
    }

    fn with_own_level(self) -> Self {
        match self {
            Self::First | Self::FirstFrom(_) => Self::FirstFrom(FeatureLevel::NEWEST),
            Self::Forwarded | Self::ForwardedFrom(_) => Self::ForwardedFrom(FeatureLevel::NEWEST),
            Self::Wan => self,
        }
    }
}

/// Sends a request with this program's level, unless `server_level` is too old for that.
///
/// Gossip may not know the server's level yet, or not its downgrade. Such a server rejects the request without executing
/// it, and gets the request from `rebuild` without a level.
///
/// # Errors
/// As [`RpcClient::call`].
pub fn call_with_level<'a>(
    client: &'a dyn RpcClient,
    server: &'a ServerAddress,
    server_level: Option<FeatureLevel>,
    hop: Hop,
    request: Request,
    rebuild: impl FnOnce() -> Request + Send + 'a,
) -> impl Future<Output = Result<Response, CallError>> + Send + 'a {
    let announces = server_level.is_none_or(|level| level >= FeatureLevel::Three);
    // Outside of the future, which would otherwise hold the request for as long as a blocking query waits.
    let call = client.call(server, if announces { hop.with_own_level() } else { hop }, request);
    async move {
        match call.await {
            Err(error) if announces && is_undecodable(&error) => {}
            result => return result,
        }
        client.call(server, hop, rebuild()).await
    }
}

fn is_undecodable(error: &CallError) -> bool {
    let CallError::Server(ServerError::Failed(Error::Internal(text))) = error else {
        return false;
    };
    UNDECODABLE.iter().any(|start| text.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_of_a_later_release_counts_as_the_newest() {
        let hop: Hop = wire::compact::from_slice(b"\x81\xa9FirstFrom\x63").unwrap();
        assert_eq!(hop.sender_level(), FeatureLevel::NEWEST);
    }
}
