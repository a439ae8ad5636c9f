//! The facts about the copies that outlast the servers.

use doctor::facts::{self, FolderCause as Cause};
use rpc::copies::{Copies, FolderCause, FolderProblem, OldAnswers};

pub(super) fn collect(copies: &Copies) -> facts::Copies {
    let OldAnswers { dns, http, since, oldest } = copies.old_answers().unwrap_or_default();
    let unfollowed = copies.folder_problems().into_iter().map(|FolderProblem { prefix, cause }| {
        let cause = match cause {
            FolderCause::Off => Cause::Off,
            FolderCause::NoToken => Cause::NoToken,
            FolderCause::TooLarge(limit) => Cause::TooLarge(limit),
            FolderCause::Declined => Cause::Declined,
            FolderCause::Refused(error) => Cause::Refused(error),
        };
        (prefix.to_string(), cause)
    });
    facts::Copies {
        dns_answers: dns,
        http_answers: http,
        since,
        oldest,
        unfollowed: unfollowed.collect(),
    }
}
