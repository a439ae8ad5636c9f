//! What `consul tls revoke` and `status` say about the replacement of the gossip key.

use std::time::Duration;

use anyhow::{Result, bail};
use client::Client;
use client::bodies::authority::GossipKeyReplacement;
use tokio::time::{Instant, sleep, timeout};

use crate::console::Console;
use crate::flags::Parsed;
use crate::{http, output};

/// How long `revoke` watches without `-wait`. The running agents have the new key by then, so it names the others.
const WAIT_DEFAULT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// The most members that are named for each datacenter.
const NAMES_MAX: usize = 10;

/// Returns a sentence on who lacks the new key. Names come from gossip, so their control characters are escaped.
pub(super) fn waiting(replacement: &GossipKeyReplacement) -> String {
    let mut parts = Vec::new();
    for lacking in &replacement.waits_for {
        let datacenter = lacking.datacenter.escape_debug();
        let named = lacking.members.iter().take(NAMES_MAX).map(|it| it.escape_debug().to_string());
        let named = Vec::from_iter(named);
        match lacking.member_count.saturating_sub(named.len() as u64) {
            _ if named.is_empty() => {}
            0 => parts.push(format!("{} in {datacenter}", named.join(", "))),
            more => parts.push(format!("{} and {more} more in {datacenter}", named.join(", "))),
        }
        for store in &lacking.backups {
            parts.push(format!("the backup of {datacenter} in {}", wording::printable(store)));
        }
        if lacking.unconfirmed {
            parts.push(format!("the leader of datacenter {datacenter}"));
        }
    }
    if parts.is_empty() {
        "The gossip key is being replaced".to_owned()
    } else {
        format!("The old gossip key stays while its replacement waits for {}", parts.join("; "))
    }
}

/// Watches the replacement that a revocation has begun, and returns whether it has ended. Only with `wait` must it.
pub(super) async fn report(
    client: &Client,
    parsed: &Parsed,
    wait: Option<Duration>,
    console: &mut Console<'_>,
) -> Result<bool> {
    let began = Instant::now();
    let mut outcome = "The state of the gossip key is unknown; see 'consul tls status'".to_owned();
    let options = http::query_options(parsed);
    loop {
        // An election doesn't end the replacement.
        if let Ok(Ok(status)) = timeout(POLL_TIMEOUT, client.authority(&options)).await
            && let Some(replacement) = status.gossip_key
        {
            if !replacement.replacing {
                output::say(parsed, console, "Replaced the gossip key");
                return Ok(true);
            }
            outcome = format!("{}. It continues; see 'consul tls status'", waiting(&replacement));
        }
        if began.elapsed() >= wait.unwrap_or(WAIT_DEFAULT) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if wait.is_some() {
        bail!(outcome);
    }
    output::with_instructions(parsed, console, |console| console.println(outcome));
    Ok(false)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn those_that_lack_the_key_are_named() {
        let status = json!({"WaitsFor": [
            {"Datacenter": "dc1", "Members": ["s3", "a\nb"], "MemberCount": 2, "Backups": ["/b"]},
            {"Datacenter": "dc2", "Members": ["web"], "MemberCount": 300},
            {"Datacenter": "dc3", "Unconfirmed": true},
        ]});
        assert_eq!(
            waiting(&serde_json::from_value(status).unwrap()),
            "The old gossip key stays while its replacement waits for s3, a\\nb in dc1; the backup of dc1 in /b; \
             web and 299 more in dc2; the leader of datacenter dc3"
        );
    }
}
