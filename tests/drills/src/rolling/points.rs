//! The states that the rolling cluster has had, each of which its backup must restore.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use harness::Agent;
use serde_json::Value;

use super::{get, items, retry, text};
use crate::writer::PREFIX;

/// The writers' keys with their values.
type Keys = BTreeMap<String, String>;

/// The keys at each of some indexes.
#[derive(Default)]
pub(super) struct Points(BTreeMap<u64, Keys>);

impl Points {
    /// Adds the present state, under the index of the writers' last write.
    pub(super) fn record(&mut self, agent: &Agent) -> Result<()> {
        let rows = retry("the writers' keys", || {
            get(agent, &format!("/v1/kv/{PREFIX}?recurse&consistent"))
        })?;
        let index = items(&rows).iter().filter_map(|row| row["ModifyIndex"].as_u64()).max();
        self.0.insert(index.context("the writers have no key")?, keys(items(&rows).iter()));
        Ok(())
    }

    /// Builds each point from the store with the program of this agent, and compares its keys. Returns their number.
    pub(super) fn check(&self, agent: &Agent, store: &Path, recovery_key: &Path) -> Result<usize> {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("point.snap").display().to_string();
        let (store, identity) =
            (store.display().to_string(), format!("-identity={}", recovery_key.display()));
        for (index, expected) in &self.0 {
            agent.run_ok(&[
                "snapshot",
                "build",
                &format!("-at={index}"),
                &identity,
                &store,
                &file,
            ])?;
            let decoded = agent.run_ok(&["snapshot", "decode", &file])?;
            let records = serde_json::Deserializer::from_str(&decoded).into_iter::<Value>();
            let records = records.collect::<Result<Vec<_>, _>>()?;
            let found = keys(records.iter().filter(|it| it["Type"] == "KVS").map(|it| &it["Data"]));
            let differing =
                expected.keys().chain(found.keys()).find(|it| expected.get(*it) != found.get(*it));
            ensure!(differing.is_none(), "the point {index} differs in {differing:?}");
        }
        Ok(self.0.len())
    }
}

fn keys<'a>(rows: impl Iterator<Item = &'a Value>) -> Keys {
    let written = rows.filter(|row| text(&row["Key"]).starts_with(PREFIX));
    written.map(|row| (text(&row["Key"]).to_owned(), text(&row["Value"]).to_owned())).collect()
}
