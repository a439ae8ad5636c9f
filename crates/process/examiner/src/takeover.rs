//! Asks a server for the phase of a takeover, with the caller's token.

use doctor::facts::{Observed, TakeoverPhase};
use model::takeover::Phase;
use model::{Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

pub(super) async fn collect(cluster: &Cluster, token: Text) -> Observed<TakeoverPhase> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let phase = async {
        match cluster.operate(operation::Takeover, options).await {
            // HashiCorp's servers have no such entry.
            Err(error) if error.is_unsupported() => Ok(Phase::Serving),
            status => status.map(|status| status.entry.phase),
        }
    };
    Ok(match bounded(phase).await? {
        Phase::Awaiting => TakeoverPhase::Awaiting,
        Phase::Serving => TakeoverPhase::Serving,
        Phase::HandedBack => TakeoverPhase::HandedBack,
    })
}
