//! `/v1/operator/limits`: the budgets and the load of the lanes.

use model::Lane;
use serde::{Deserialize, Serialize};

use crate::Limit;
use crate::values::{is_default, list};

/// The lanes of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Limits {
    /// The lanes, highest priority first.
    pub lanes: Vec<LaneUsage>,
}

impl From<&[model::LaneUsage]> for Limits {
    fn from(lanes: &[model::LaneUsage]) -> Self {
        Self { lanes: list(lanes) }
    }
}

/// The budget and the load of a lane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LaneUsage {
    /// See [`Lane::name`].
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Lane::ALL.map(Lane::name))))]
    pub name: String,
    /// The allowed writes per second; 0 if unlimited.
    pub limit: u64,
    /// Writes in the last second.
    pub rate: u64,
    /// Writes since the server started.
    pub writes: u64,
    /// Refused requests since the server started.
    pub refused: u64,
    /// Requests that are being committed.
    pub in_flight: u64,
    /// Queued requests.
    pub waiting: u64,
    /// The heaviest sources.
    pub sources: Vec<SourceUsage>,
}

impl From<&model::LaneUsage> for LaneUsage {
    fn from(usage: &model::LaneUsage) -> Self {
        Self {
            name: usage.lane.name().to_owned(),
            limit: usage.limit,
            rate: usage.rate,
            writes: usage.writes,
            refused: usage.refused,
            in_flight: usage.in_flight,
            waiting: usage.waiting,
            sources: list(&usage.sources),
        }
    }
}

/// The load of one source in a lane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceUsage {
    /// The address of the client.
    pub address: String,
    /// Writes in the last second.
    pub rate: u64,
    /// Bytes in the last second.
    pub bytes: u64,
    /// Refused requests since the source was last idle.
    pub refused: u64,
    /// Queued requests.
    pub waiting: u64,
}

impl From<&model::SourceUsage> for SourceUsage {
    fn from(usage: &model::SourceUsage) -> Self {
        let model::SourceUsage { address, rate, bytes, refused, waiting } = usage.clone();
        Self { address, rate, bytes, refused, waiting }
    }
}

/// The budgets to change, in writes per second. An unknown field is an error, because a misspelled lane would stay unlimited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct LimitsInput {
    #[serde(skip_serializing_if = "is_default")]
    sessions: Option<Limit>,
    #[serde(skip_serializing_if = "is_default")]
    health: Option<Limit>,
    #[serde(skip_serializing_if = "is_default")]
    catalog: Option<Limit>,
    #[serde(skip_serializing_if = "is_default")]
    keys: Option<Limit>,
}

impl LimitsInput {
    /// Returns the budget of a lane; `None` for a lane that can't have one.
    pub fn budget_mut(&mut self, lane: Lane) -> Option<&mut Option<Limit>> {
        match lane {
            Lane::Consensus => None,
            Lane::Sessions => Some(&mut self.sessions),
            Lane::Health => Some(&mut self.health),
            Lane::Catalog => Some(&mut self.catalog),
            Lane::Keys => Some(&mut self.keys),
        }
    }

    /// Returns the budgets that it names, in the order of the lanes.
    pub fn into_budgets(mut self) -> Vec<(Lane, u64)> {
        let mut budgets = Vec::new();
        for lane in Lane::ALL {
            if let Some(Some(Limit(limit))) = self.budget_mut(lane) {
                budgets.push((lane, *limit));
            }
        }
        budgets
    }
}
