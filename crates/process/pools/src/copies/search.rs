//! Looks for a running agent with this one's identity, before this one enters the pool.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use gossip::{Member, Observer};
use tokio::time::timeout;

use super::{Identity, RESPONSE_TIMEOUT};

/// How long each list of addresses may delay a start.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a member has to respond before the next is asked too, as in RFC 8305, section 5.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// What runs with an agent's identity at another address.
#[derive(Debug)]
pub(super) enum Found {
    Nothing,
    /// A member that has responded with that identity.
    Twin(Member),
    /// An address that another member lists as alive, and that neither responds nor refuses the connection.
    Silent(SocketAddr),
}

/// Looks for a member with this identity at another address.
///
/// The `known` members are asked where it runs. `targets` is awaited only if none of them can say.
pub(super) async fn find_twin(
    own: &Identity,
    observer: &mut Observer,
    known: Vec<SocketAddr>,
    targets: impl Future<Output = Vec<SocketAddr>>,
) -> Found {
    let mut listed = timeout(SURVEY_TIMEOUT, survey(own, observer, known)).await.ok().flatten();
    if listed.is_none() {
        let by_targets = async { survey(own, observer, targets.await).await };
        listed = timeout(SURVEY_TIMEOUT, by_targets).await.ok().flatten();
    }
    let mut responses = FuturesUnordered::new();
    for address in listed.unwrap_or_default() {
        responses
            .push(observer.ask(address, RESPONSE_TIMEOUT).map(move |response| (address, response)));
    }
    let mut found = Found::Nothing;
    while let Some((address, response)) = responses.next().await {
        match response {
            Ok(listing) => {
                if let Some(twin) = listing.responder
                    && own.has_twin(&twin)
                    && own.believes(&twin).await
                {
                    return Found::Twin(twin);
                }
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(_) => found = Found::Silent(address),
        }
    }
    found
}

/// Returns the other addresses at which the first member that knows this identity lists it as alive.
async fn survey(
    own: &Identity,
    observer: &mut Observer,
    addresses: Vec<SocketAddr>,
) -> Option<Vec<SocketAddr>> {
    let mut waiting = addresses.into_iter().filter(|address| *address != own.address);
    let mut responses = FuturesUnordered::new();
    loop {
        responses.extend(waiting.next().map(|address| observer.ask(address, SURVEY_TIMEOUT)));
        let Ok(response) = timeout(ATTEMPT_DELAY, responses.next()).await else { continue };
        let Ok(listing) = response? else { continue };
        let mut members = listing.members;
        members.retain(|member| own.is_shown_by(&member.name, &member.tags));
        if !members.is_empty() {
            members.retain(|member| own.has_twin(member));
            return Some(members.iter().map(|member| member.address).collect());
        }
    }
}
