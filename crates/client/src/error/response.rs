//! The text of a response that is no success.
//!
//! Consul 0.7.1's tools print each as `Unexpected response code: 500 (reason)`. Scripts match that to tell a denied token or an
//! outage from other failures, so those keep the form. For a mistake in the request, the agent's reason says it all.

/// Consul has the status 500 for invalid requests too, so only its words show an outage or a denial.
const MATCHED_BY_SCRIPTS: [&str; 10] = [
    "No cluster leader",
    "No known Consul servers",
    "No path to datacenter",
    "leadership lost",
    "snapshot restored while committing log",
    "failed to get conn",
    "connection error",
    "rate limit exceeded",
    "Permission denied",
    "ACL not found",
];

/// Returns the text for a response of an agent.
pub(super) fn describe(code: u16, body: &str) -> String {
    let is_mistake = match code {
        400 | 404 | 409 | 413 => true,
        500 => !MATCHED_BY_SCRIPTS.iter().any(|words| body.contains(words)),
        _ => false,
    };
    match reason(body) {
        Some(reason) if is_mistake => reason.to_owned(),
        _ => with_status(code, body),
    }
}

/// Returns the text of Consul 0.7.1's tools.
pub(super) fn with_status(code: u16, body: &str) -> String {
    format!("Unexpected response code: {code} ({body})")
}

/// Returns the reason in a body, without the prefix that each server on the way has added.
///
/// Neither a proxy's page nor JSON is a reason.
pub(super) fn reason(body: &str) -> Option<&str> {
    let reason = body.trim().trim_start_matches("rpc error: ");
    if reason.is_empty() || reason.starts_with(['<', '{', '[']) { None } else { Some(reason) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_has_only_its_reason() {
        for (code, body, expected) in [
            (400, "Invalid filter\n", "Invalid filter"),
            (
                404,
                "Requested policy does not exist: ACL not found",
                "Requested policy does not exist: ACL not found",
            ),
            (413, "Value exceeds 524288 byte limit", "Value exceeds 524288 byte limit"),
            (500, "rpc error: rpc error: Missing node registration", "Missing node registration"),
            (500, "1 error(s) occurred:\n\n* no key", "1 error(s) occurred:\n\n* no key"),
        ] {
            assert_eq!(describe(code, body), expected);
        }
    }

    #[test]
    fn other_responses_keep_the_form_that_scripts_match() {
        use model::Error;

        let assert_kept = |code: u16, body: &str| {
            assert_eq!(describe(code, body), format!("Unexpected response code: {code} ({body})"));
        };
        for outage in [
            Error::NoLeader,
            Error::NoServers,
            Error::NoPath.into_remote(),
            Error::Restored,
            Error::OutcomeUnknown,
            Error::over_budget(model::Lane::Keys, 5, 1),
        ] {
            assert_kept(500, &outage.to_string());
        }
        for (code, body) in [
            (401, "ACL support disabled"),
            (403, "rpc error: Permission denied"),
            (507, "the state is full"),
            (404, ""),
            (404, "<html>Not Found</html>"),
            (409, r#"{"Reason":"new"}"#),
        ] {
            assert_kept(code, body);
        }
    }
}
