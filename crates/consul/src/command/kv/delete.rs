//! `consul kv delete`.

use anyhow::{Context as _, Result, bail};
use client::DeleteCondition;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, ArgumentKind, Parsed, Syntax, flags};
use crate::http::{self, with_client};
use crate::keys::neighbours::Matches;
use crate::keys::{resolve_key, strip_slash, too_many};
use crate::outcome::{Failure, Status};
use crate::output;

flags! {
    /// Flags of `kv delete`.
    struct DeleteFlags {
        /// Delete the key only if its ModifyIndex is still -modify-index.
        cas: bool,
        /// Expected ModifyIndex of the key, with -cas.
        modify_index: Option<u64> as "index",
        /// Delete all keys that start with KEY_OR_PREFIX; / stands for all keys.
        recurse: bool,
    }
}

pub(crate) const DELETE: Syntax = Syntax {
    name: "kv delete",
    arguments: &[Argument::new("KEY_OR_PREFIX", ArgumentKind::KeyOrPrefix)],
    summary: "Remove data from the KV store",
    about: "Delete a key, or with -recurse all keys that start with a prefix. A prefix that matches a folder and \
            other names too is refused. Deleting \
            a key that doesn't exist is no error.",
    example: "consul kv delete config/db\n\
              consul kv delete -recurse config/\n\
              consul kv delete -cas -modify-index=42 config/db",
    flags: &[DeleteFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

pub(crate) fn delete(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = DeleteFlags::read(parsed);
    let key = match &parsed.arguments[..] {
        // An unset variable in a script must not delete everything.
        [] if flags.recurse => {
            let message = "Error! Missing KEY argument\nTo delete all keys, pass / as the prefix.";
            return Err(Failure::usage(message));
        }
        [] => return Err(Failure::usage("Error! Missing KEY argument")),
        [key] => strip_slash(key),
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    let (cas, recurse) = (flags.cas, flags.recurse);
    if key.is_empty() && !recurse {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    let problem = match (cas, recurse, flags.modify_index.is_some()) {
        (true, true, _) => Some("Cannot specify both -cas and -recurse!"),
        (true, false, false) => Some("Must specify -modify-index with -cas!"),
        (false, _, true) => Some("Cannot specify -modify-index without -cas!"),
        (true, false, true) | (false, _, false) => None,
    };
    if let Some(problem) = problem {
        return Err(Failure::usage(problem));
    }
    with_client(parsed, console, async |client, console| {
        let options = http::write_options(parsed);
        let key = &resolve_key(client, parsed, recurse).await?;
        if recurse {
            if let Some(mut matches) = Matches::of(key) {
                matches.add_present(client, &http::query_options(parsed)).await?;
                matches.refuse_neighbours()?;
            }
            let deleted = client.kv_delete_tree(key, &options).await;
            deleted.with_context(|| format!("Error! Did not delete prefix {key}"))?;
            let text = format!("Success! Deleted keys with prefix: {key}");
            output::report(parsed, console, text, &json!({"Prefix": key}));
            return Ok(());
        }
        let condition =
            flags.modify_index.map_or(DeleteCondition::Always, DeleteCondition::Unchanged);
        let deleted = client.kv_delete(key, condition, &options).await;
        if !deleted.with_context(|| format!("Error! Did not delete key {key}"))? {
            bail!("Error! Did not delete key {key}: CAS failed");
        }
        output::report(
            parsed,
            console,
            format!("Success! Deleted key: {key}"),
            &json!({"Key": key}),
        );
        Ok(())
    })
}
