//! What the agent says about itself.

pub(super) mod banner;
pub(super) mod readiness;
pub(super) mod stats;
pub(super) mod status;
