//! Tells a server the feature level of the member that calls it, so that it sends only what that member can decode.
//!
//! The level applies to one hop. A server that forwards a request announces its own level, and reduces the response itself.

use model::{Error, FeatureLevel};

use crate::{
    CallError, Envelope, Hop, Request, Response, RpcClient, ServerAddress, ServerError, trace,
};

/// How older releases begin the error for a request that they can't decode.
const UNDECODABLE: [&str; 2] =
    ["this server does not understand the request: ", "cannot decode the request: "];

impl Hop {
    /// Returns the highest level of responses that the sender is known to decode.
    pub fn sender_level(self) -> FeatureLevel {
        match self {
            Self::First | Self::Forwarded => FeatureLevel::One,
            // Older servers reach no other datacenter.
            Self::Wan => FeatureLevel::Three,
            Self::FirstFrom(level) | Self::ForwardedFrom(level) | Self::WanFrom(level) => level,
        }
    }

    /// Adds this program's level, if a server of `server_level` can decode that.
    fn for_server(self, server_level: FeatureLevel) -> Self {
        let own = FeatureLevel::NEWEST;
        let (announced, since) = match self {
            Self::First | Self::FirstFrom(_) => (Self::FirstFrom(own), FeatureLevel::Three),
            Self::Forwarded | Self::ForwardedFrom(_) => {
                (Self::ForwardedFrom(own), FeatureLevel::Three)
            }
            Self::Wan | Self::WanFrom(_) => (Self::WanFrom(own), FeatureLevel::Four),
        };
        if server_level >= since { announced } else { self }
    }
}

/// Sends a request with this program's level and the current [`Envelope`], as far as `server_level` allows.
///
/// Gossip may not know the server's level yet, or not its downgrade. Such a server rejects the request without executing
/// it, and gets the request from `rebuild`: first without the envelope, then also without the level.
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
    let server_level = server_level.unwrap_or(FeatureLevel::NEWEST);
    let announced = hop.for_server(server_level);
    let envelope = if server_level >= FeatureLevel::Four {
        Envelope::current(&request)
    } else {
        Envelope::default()
    };
    let has_envelope = !envelope.is_empty();
    // Outside of the future, which would otherwise hold the request for as long as a blocking query waits.
    let call = trace::call(client, server, announced, request, envelope);
    async move {
        match call.await {
            Err(error) if announced != hop && is_undecodable(&error) => {}
            result => return result,
        }
        Box::pin(call_older(client, server, hop, has_envelope, rebuild())).await
    }
}

/// Repeats a request that the server could not decode, in the forms of older releases.
async fn call_older(
    client: &dyn RpcClient,
    server: &ServerAddress,
    hop: Hop,
    had_envelope: bool,
    request: Request,
) -> Result<Response, CallError> {
    let announced = hop.for_server(FeatureLevel::Three);
    if had_envelope && announced != hop {
        match client.call(server, announced, request.clone()).await {
            Err(error) if is_undecodable(&error) => {}
            result => return result,
        }
    }
    client.call(server, hop, request).await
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
