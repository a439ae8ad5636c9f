//! The bound on the work of an evaluation.

use std::cell::Cell;

use crate::{Error, Predicate};

/// The number of bytes whose comparison or search counts as one step.
const BYTES_PER_STEP: usize = 32;

/// The most steps of an evaluation.
const STEPS_MAX: usize = 32_000_000;

/// The steps that take about as long as reading a row of the state.
const STEPS_PER_ROW: usize = 16;

/// The steps that an evaluation may still take. A step is about one comparison of short strings.
#[derive(Debug)]
pub struct Budget {
    /// `None` once it is exceeded.
    left: Cell<Option<usize>>,
}

impl Budget {
    /// Creates the budget of an evaluation on the event loop.
    pub fn inline() -> Self {
        Self { left: Cell::new(Some(8192)) }
    }

    /// Creates the budget of an evaluation on a background thread.
    pub fn background() -> Self {
        Self { left: Cell::new(Some(STEPS_MAX)) }
    }

    /// Creates the budget of a read that may visit so many rows. It never exceeds that of [`Self::background`].
    pub fn for_rows(rows: usize) -> Self {
        Self { left: Cell::new(Some(rows.saturating_mul(STEPS_PER_ROW).min(STEPS_MAX))) }
    }

    /// Returns whether the predicate holds for a row.
    ///
    /// # Errors
    /// If this row and the earlier ones together exceed the budget.
    pub fn evaluate<T>(&self, predicate: &Predicate<T>, row: &T) -> Result<bool, Error> {
        const EXCEEDED: &str = "it is too expensive for this list; use fewer conditions or simpler regular expressions";
        let holds = self.spend(1) && predicate(row, self);
        self.left.get().map(|_| holds).ok_or_else(|| Error(EXCEEDED.to_owned()))
    }

    /// Charges steps, and returns whether they may be taken.
    pub(crate) fn spend(&self, steps: usize) -> bool {
        self.left.set(self.left.get().and_then(|left| left.checked_sub(steps)));
        self.left.get().is_some()
    }
}

/// Returns the steps of one pass over a string.
pub(crate) fn steps_for(text: &[u8]) -> usize {
    1 + text.len() / BYTES_PER_STEP
}
