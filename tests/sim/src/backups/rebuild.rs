//! Reads the stores for the real rebuild, with which each run ends.

use std::sync::Arc;

use backup::history::{At, Changes, Timelines};
use backup::rebuild::{KeyHistory, Plan, Wish};
use backup::stores::Store;
use backup::{Depth, StoreMetadata};

use super::bucket::SimStore;
use crate::check::Violation;
use crate::history::backups::SnapshotContent;

/// What an operator asks for by default.
pub(crate) const LATEST: Wish = Wish { at: At::Latest, timeline: None };

/// Returns the violation for an error of a rebuild.
pub(crate) fn no_rebuild(error: impl ToString) -> Violation {
    Violation::new("the stores rebuild the cluster", error.to_string())
}

/// Some stores, as a rebuild has listed them.
pub(crate) struct Listings {
    pub(crate) stores: Vec<Store>,
    contents: Vec<Timelines>,
    pub(crate) keys: KeyHistory,
}

impl Listings {
    /// Lists the stores without faults. The first is the one that the operator names.
    pub(crate) async fn read(stores: &[Arc<SimStore>]) -> Result<Self, Violation> {
        let mut listings =
            Self { stores: Vec::new(), contents: Vec::new(), keys: KeyHistory::default() };
        for store in stores {
            let store = store.copy();
            let metadata = StoreMetadata::read(&store, Depth::All).await.map_err(no_rebuild)?;
            let changes = Changes::all(&store).await.map_err(no_rebuild)?;
            listings.keys.learn(&metadata.snapshots);
            listings.contents.push(metadata.timelines(&changes));
            listings.stores.push(store);
        }
        Ok(listings)
    }

    pub(crate) fn contents(&self) -> Vec<&Timelines> {
        self.contents.iter().collect()
    }
}

/// Plans the rebuild of a cluster without history, and loads the snapshot that the plan names.
pub(super) async fn load_latest(stores: &[Arc<SimStore>]) -> Result<SnapshotContent, Violation> {
    let listings = Listings::read(stores).await?;
    let plan = Plan::new(&listings.contents(), &LATEST);
    let plan = plan.map_err(|failure| no_rebuild(failure.error))?;
    let name = plan.snapshot.ok_or_else(|| no_rebuild(format!("{plan:?} names no snapshot")))?;
    let store = plan.steps[0].store;
    let content = stores[store].content(&name.to_string());
    let content = content.ok_or_else(|| no_rebuild(format!("store {store} lacks {name}")))?;
    Ok(super::content::inspect(store, name, &content))
}
