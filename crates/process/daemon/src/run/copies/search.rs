//! Looks for a running agent with this one's identity, before this one enters the pool.

use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use gossip::{Member, Observer};
use tokio::time::timeout;

use super::{Identity, RESPONSE_TIMEOUT};

/// How long each list of addresses may delay a start.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a member has to respond before the next is asked too, as in RFC 8305, section 5.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// Returns the member that responds with this identity at another address.
///
/// The `known` members are asked where it runs. `targets` is awaited only if none of them can say.
pub(super) async fn find_twin(
    own: &Identity,
    observer: &mut Observer,
    known: Vec<SocketAddr>,
    targets: impl Future<Output = Vec<SocketAddr>>,
) -> Option<Member> {
    let mut listed = timeout(SURVEY_TIMEOUT, survey(own, observer, known)).await.ok().flatten();
    if listed.is_none() {
        let by_targets = async { survey(own, observer, targets.await).await };
        listed = timeout(SURVEY_TIMEOUT, by_targets).await.ok().flatten();
    }
    let ask = |address| observer.ask(address, RESPONSE_TIMEOUT);
    let mut responses = FuturesUnordered::from_iter(listed?.into_iter().map(ask));
    while let Some(response) = responses.next().await {
        let responder = response.ok().and_then(|listing| listing.responder);
        if let Some(twin) = responder.filter(|member| own.has_twin(member)) {
            return Some(twin);
        }
    }
    None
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
