//! What stores have because of releases before 0.6.0, whose names of change objects have no marks.
//!
//! Those releases would skip a name with marks, and build an older state. So a store with marks is written in a way that they refuse.

use serde_json::{Value, json};

/// An interval that 0.5.0 can't parse, and shows in its error. It then refuses `latest`, and removes nothing.
pub(crate) const FENCE: &str = "this store needs release 0.6.0 or later";

/// Appends an entry with the [`FENCE`] to an owner record.
pub(crate) fn add_fence(record: &mut Value, generation: &str) {
    let end = json!({"Snapshot": "0", "Index": 0});
    let fence = json!({"Generation": generation, "Rules": {"Interval": FENCE}, "End": end});
    if let Some(branches) = record["Branches"].as_array_mut() {
        branches.push(fence);
    }
}

/// Removes that entry, and returns whether there was one.
pub(crate) fn take_fence(record: &mut Value) -> bool {
    let branches = record.get_mut("Branches").and_then(Value::as_array_mut);
    branches.and_then(|all| all.pop_if(|it| it["Rules"]["Interval"] == FENCE)).is_some()
}

/// Keeps 0.5.0 from building on the snapshot of a note. It compares digests as texts, so capitals never match.
pub(crate) fn fence_digest(digest: &mut str) {
    digest.make_ascii_uppercase();
}
