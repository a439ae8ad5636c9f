//! Lets the first request with the admin token of `consul setup secrets` make it the first management token.
//!
//! The cluster knows only its hash until then. The change has the row with that hash as its condition, so it is applied once.

use model::{Command, CommandResponse, Error, Text, TokenId};
use rpc::Hop;
use state::{View, WatchSet};
use tokio::time::{Duration, timeout};

use super::Resolver;
use super::resolve::ask_leader;
use crate::leadership::route::{LeaderRequest, Target};
use crate::local::LocalServer;

/// The most entries of one claim. Another change of the row may come first.
const ATTEMPTS_MAX: usize = 8;

/// How long a follower waits for the leader's entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether a request with this token has to [`claim`] it first.
pub(super) fn is_awaited(view: &View, token: &Text) -> bool {
    let table = view.trust();
    table.awaits_admin_token(token)
        && table.cluster().is_some_and(|cluster| view.token(&cluster.management_token.0).is_some())
}

/// Has the leader claim the token. After a success, this server's state no longer awaits it.
///
/// A repetition does no harm, so an unknown outcome is [`Error::NoLeader`]: the request itself was not executed.
pub(super) async fn claim(resolver: &Resolver, hop: Hop, token: &Text) -> Result<(), Error> {
    let target = LeaderRequest::new(&resolver.leadership, hop).target().await;
    match target.map_err(|_| Error::NoLeader)? {
        Target::Local => commit(resolver, token).await,
        Target::Remote(_) => {
            ask_leader(resolver, Hop::First, token, Error::NoLeader).await?;
            let applied = timeout(APPLY_TIMEOUT, until_claimed(&resolver.local, token)).await;
            applied.map_err(|_| Error::NoLeader)
        }
    }
}

async fn commit(resolver: &Resolver, token: &Text) -> Result<(), Error> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(command) = plan(&resolver.local.state.view(), token) else { return Ok(()) };
        match resolver.proposer.propose(command).await {
            Ok(CommandResponse::Applied(true)) => {
                tracing::info!("the admin token is now the first management token");
                return Ok(());
            }
            Ok(_) => {}
            Err(Error::OutcomeUnknown) => return Err(Error::NoLeader),
            Err(error) => return Err(error),
        }
    }
    Err(Error::Unavailable("another change of the authority came first; try again".to_owned()))
}

/// Returns the command that claims the token, unless the state doesn't await it.
fn plan(view: &View, token: &Text) -> Option<Command> {
    if !view.trust().awaits_admin_token(token) {
        return None;
    }
    let cluster = view.trust().cluster()?;
    let random = view.token(&cluster.management_token.0)?;
    let change = authority::admin_token::claim(cluster, random, TokenId(token.clone()));
    Some(Command::Trust(Box::new(change)))
}

async fn until_claimed(local: &LocalServer, token: &Text) {
    loop {
        let mut subscription = {
            let view = local.state.view();
            if !is_awaited(&view, token) {
                return;
            }
            let mut watch = WatchSet::enabled();
            view.acl_index(&mut watch);
            local.state.subscribe(&view, &watch)
        };
        subscription.changed().await;
    }
}
