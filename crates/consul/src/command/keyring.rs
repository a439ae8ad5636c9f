//! `consul keyring`.

use client::KeyChange;

use super::{FAILED, OK, http, output, usage_error};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

flags! {
    /// Flags of `keyring`.
    struct KeyringFlags {
        /// Install a new key on all members. They accept it for decryption.
        install: String as "key",
        /// Make an installed key the primary one, which all members encrypt with.
        use_: String as "key",
        /// Remove a key from all members. It must not be the primary one.
        remove: String as "key",
        /// List all keys and the number of members that have each.
        list: bool,
        /// Number of members to relay each response through, from 0 to 5. Accepted for compatibility; not needed.
        relay_factor: u64 as "n",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "keyring",
    arguments: "",
    summary: "Manage gossip encryption keys",
    about: "List and change the gossip encryption keys in all datacenters. To rotate a key, install the new one, make it \
            primary with -use, and remove the old one. Before each step, check with -list that all members have \
            completed the previous one.",
    example: "consul keyring -list\nconsul keyring -install=pUqJrVyVRj5jsiYEkM/tFQ==",
    flags: &[KeyringFlags::TABLE, output::FORMAT, http::AGENT, http::RPC],
};

/// The largest value of `-relay-factor`.
const RELAY_FACTOR_MAX: u64 = 5;

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let flags = KeyringFlags::read(parsed);
    let mut changes = vec![
        (KeyChange::Install, &flags.install),
        (KeyChange::Use, &flags.use_),
        (KeyChange::Remove, &flags.remove),
    ];
    changes.retain(|(_, key)| !key.is_empty());
    if changes.len() + usize::from(flags.list) > 1 {
        return usage_error(console, &SYNTAX, "Only a single action is allowed");
    }
    if flags.relay_factor > RELAY_FACTOR_MAX {
        let message = "Error parsing relay factor: Relay factor must be in range: [0, 5]";
        return usage_error(console, &SYNTAX, message);
    }
    if changes.is_empty() && !flags.list {
        let message = "One of -list, -install, -use or -remove must be specified";
        return usage_error(console, &SYNTAX, message);
    }
    let is_json = match output::wants_json(parsed) {
        Ok(true) if !changes.is_empty() => {
            return usage_error(console, &SYNTAX, "-format=json applies only to the list");
        }
        Ok(is_json) => is_json,
        Err(error) => return usage_error(console, &SYNTAX, error),
    };
    let client = match http::client_ignoring_rpc_addr(parsed, console) {
        Ok(client) => client,
        Err(error) => return http::fail(console, http::connect_error(&error)),
    };
    match changes.first() {
        Some((change, key)) => {
            console.println(match change {
                KeyChange::Install => "==> Installing new gossip encryption key...",
                KeyChange::Use => "==> Changing primary gossip encryption key...",
                KeyChange::Remove => "==> Removing gossip encryption key...",
            });
            let done = http::block_on(async {
                let done = client.change_key(*change, key).await;
                done.map_err(error_text)
            });
            if let Err(error) = done {
                return http::fail(console, error);
            }
            console.println("==> Done!");
            OK
        }
        None => list(&client, is_json, console),
    }
}

/// Returns the agent's error message, without the HTTP status.
fn error_text(reason: client::Error) -> String {
    match reason {
        client::Error::Unexpected { code: 500, body } => format!("error: {body}"),
        other => format!("error: {other}"),
    }
}

fn list(client: &client::Client, is_json: bool, console: &mut Console<'_>) -> u8 {
    if !is_json {
        console.println("==> Gathering installed encryption keys...");
    }
    let pools = http::block_on(async {
        let pools = client.keyring().await;
        pools.map_err(error_text)
    });
    let mut pools = match pools {
        Ok(pools) => pools,
        Err(error) => return http::fail(console, error),
    };
    pools.sort_by(|a, b| (!a.wan, &a.datacenter).cmp(&(!b.wan, &b.datacenter)));
    if is_json {
        output::print_json(console, &pools);
        return if pools.iter().all(|pool| pool.error.is_empty()) { OK } else { FAILED };
    }
    let mut status = OK;
    for pool in &pools {
        let name = if pool.wan { "WAN".to_owned() } else { format!("{} (LAN)", pool.datacenter) };
        if !pool.error.is_empty() {
            console.println(format_args!("\n{name} error: {}", pool.error));
            for (member, message) in &pool.messages {
                let line = format!("  {}: {}", console.escape(member), console.escape(message));
                console.println(line);
            }
            status = FAILED;
            continue;
        }
        console.println(format_args!("\n{name}:"));
        for (key, have) in &pool.keys {
            console.println(format_args!("  {key} [{have}/{}]", pool.members));
        }
    }
    if status == OK {
        console.println("\n==> Done!");
    }
    status
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};
    use crate::console::tests::consul;

    #[test]
    fn lists_keys_by_pool() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"[{"WAN":false,"Datacenter":"dc1","Keys":{"b==":1,"a==":2},"NumNodes":2},{"WAN":true,"Datacenter":"dc1","Keys":{"c==":1},"NumNodes":1}]"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["keyring", "-list", &flag], b"", &[]);
        assert_eq!(
            printed.stdout,
            "==> Gathering installed encryption keys...\n\nWAN:\n  c== [1/1]\n\ndc1 (LAN):\n  a== [2/2]\n  b== [1/2]\n\n==> Done!\n"
        );
        assert_eq!(printed.status, 0);
    }

    #[test]
    fn lists_failed_members() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"[{"WAN":false,"Datacenter":"dc1","Messages":{"n1":"Keyring is empty (encryption not enabled)"},"Keys":{},"NumNodes":1,"Error":"1/1 nodes reported failure"}]"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["keyring", "-list", &flag], b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(
            printed.stdout.ends_with(
                "\ndc1 (LAN) error: 1/1 nodes reported failure\n  n1: Keyring is empty (encryption not enabled)\n"
            ),
            "{}",
            printed.stdout
        );
    }

    #[test]
    fn changes_a_key() {
        for (flag, method) in [("-install", "POST"), ("-use", "PUT"), ("-remove", "DELETE")] {
            let mock = MockAgent::tcp(|_| MockResponse::ok(""));
            let address = format!("-http-addr={}", mock.address);
            let printed = consul(&["keyring", flag, "k==", &address], b"", &[]);
            assert_eq!(printed.status, 0);
            assert!(printed.stdout.ends_with("...\n==> Done!\n"));
            let received = mock.requests().remove(0);
            assert_eq!(received.line, format!("{method} /v1/operator/keyring"));
            assert_eq!(received.body, br#"{"Key":"k=="}"#);
        }
    }

    #[test]
    fn exactly_one_action_is_required() {
        let printed = consul(&["keyring", "-list", "-use=a"], b"", &[]);
        assert_eq!((printed.status, printed.text()), (1, "Only a single action is allowed\n"));
        let printed = consul(&["keyring"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with("One of -list, "), "{printed:?}");
        assert_eq!(consul(&["keyring", "-list", "-relay-factor=6"], b"", &[]).status, 1);
    }
}
