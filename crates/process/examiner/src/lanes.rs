//! Asks the leader for the use of the write lanes, with the caller's token.

use doctor::facts::{LaneLoad, Observed};
use model::{LaneUsage, Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

pub(super) async fn collect(cluster: &Cluster, token: Text) -> Observed<Vec<LaneLoad>> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let lanes = bounded(cluster.operate(operation::Limits, options)).await?;
    Ok(lanes.iter().map(to_fact).collect())
}

fn to_fact(usage: &LaneUsage) -> LaneLoad {
    let sources = || usage.sources.iter();
    LaneLoad {
        name: usage.lane.name(),
        budget: usage.limit,
        rate: usage.rate,
        writers: sources().map(|source| (source.address.clone(), source.rate)).collect(),
        refused: sources().map(|source| (source.address.clone(), source.refused)).collect(),
    }
}
