//! ACL rules: from their text to the permissions of a token, and the reasons for a decision.
//!
//! It knows neither the state nor the servers: callers pass in tokens, policies and roles. The compiled forms
//! (`Policy`, `Permissions`) are in `model`, because members send them to each other.
//!
//! Start with [`policy::parse`], [`RuleSources`] and [`compile()`], which servers use in this order. [`legacy`] reads and
//! writes the rules of Consul 0.7.1's tokens, and [`Verdict`] explains a decision.

mod action;
mod compile;
mod denial_log;
mod expansion;
#[doc(hidden)]
pub mod fuzzing;
pub mod legacy;
mod matching;
pub mod policy;
mod refusal_log;
mod sources;
pub mod templates;
mod verdict;

pub use action::{Action, check_question_count, is_allowed};
pub use compile::{InvalidPolicy, compile, with_accessor};
pub use denial_log::DenialLog;
pub use expansion::{expanded_policies, linked_policies, synthetic_policy};
pub use matching::{MatchingRules, Question};
pub use refusal_log::{Refusal, RefusalLog};
pub use sources::RuleSources;
pub use verdict::{Defaults, SourcedRule, TokenRules, Verdict};
