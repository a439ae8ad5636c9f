//! Compares the servers' states, byte for byte, by their snapshots. It uses no digest of theirs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use model::Text;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rpc::SaveOptions;
use tokio::time::sleep;

use super::writes::MASTER_TOKEN;
use crate::check::Violation;
use crate::clients::download;
use crate::world::{ServerHandle, World, answer};

/// The term and the index of a state.
///
/// The term is part of it because a recovery uses indexes again, and a server from before the
/// recovery can't know that until it meets a leader.
type Position = (u64, u64);

/// The states that servers have shown.
pub(super) struct States {
    world: World,
    /// The first server that showed each position, and its state.
    seen: RefCell<BTreeMap<Position, (usize, Vec<u8>)>>,
    comparisons: Cell<usize>,
}

impl States {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), seen: RefCell::default(), comparisons: Cell::new(0) }
    }

    pub(super) fn comparisons(&self) -> usize {
        self.comparisons.get()
    }

    /// Samples all running servers again and again, until two of them differ.
    pub(super) async fn observe(&self, mut rng: ChaCha8Rng) -> Violation {
        loop {
            sleep(Duration::from_millis(rng.random_range(500..3_000))).await;
            if let Err(violation) = self.sample_all().await {
                return violation;
            }
        }
    }

    /// Samples all running servers. Returns whether all of them showed the same position.
    pub(super) async fn sample_all(&self) -> Result<bool, Violation> {
        let mut positions = Vec::new();
        for handle in self.world.with(|state| state.handles.clone()).values() {
            positions.push(self.sample(handle).await?);
        }
        Ok(positions.iter().all(|position| position.is_some() && *position == positions[0]))
    }

    async fn sample(&self, handle: &ServerHandle) -> Result<Option<Position>, Violation> {
        let token = Text::from(MASTER_TOKEN);
        let options = SaveOptions { token, stale: true, ..SaveOptions::default() };
        let call = download(&handle.cluster, options);
        let saved = self.world.call(handle, Duration::from_millis(100), call).await;
        let Ok(archive) = answer(saved) else { return Ok(None) };
        let mut state = Vec::new();
        let contents = wire::archive::unpack(&archive[..], &mut state)
            .map_err(|error| Violation::new("a snapshot can be read", error.to_string()))?;
        let position = (contents.meta.term, contents.meta.index);
        self.world.record("state", || format!("server {} at {position:?}", handle.slot));
        let mut seen = self.seen.borrow_mut();
        let (first, expected) = seen.entry(position).or_insert((handle.slot, state.clone()));
        self.comparisons.set(self.comparisons.get() + usize::from(*first != handle.slot));
        if *expected == state {
            return Ok(Some(position));
        }
        let what = format!("servers {first} and {} at term and index {position:?}", handle.slot);
        Err(Violation::new("equal state at equal index", what))
    }
}
