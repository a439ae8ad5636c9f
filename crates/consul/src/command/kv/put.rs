//! `consul kv put`.

use anyhow::{Context as _, Result, bail};
use client::{KvPut, PutCondition};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http::{self, with_client};
use crate::input::read_data;
use crate::keys::{resolve_key, strip_slash, too_many};
use crate::outcome::{Failure, Status};
use crate::output;

flags! {
    /// Flags of `kv put`.
    struct PutFlags {
        /// Acquire the lock on the key for -session.
        acquire: bool,
        /// Decode DATA from base64 before writing it.
        base64: bool,
        /// Write only if the key's ModifyIndex is still -modify-index; 0 requires that the key doesn't exist.
        cas: bool,
        /// Unsigned integer to store with the value.
        flags: u64 as "number",
        /// Expected ModifyIndex of the key, with -cas.
        modify_index: Option<u64> as "index",
        /// Release the lock on the key for -session.
        release: bool,
        /// ID of the session for -acquire and -release.
        session: String as "id",
    }
}

pub(crate) const PUT: Syntax = Syntax {
    name: "kv put",
    arguments: &[Argument::text("KEY"), Argument::text("[DATA]")],
    summary: "Set or update data in the KV store",
    about: "Set the value of a key, and create the key if it doesn't exist. DATA is the value, @ and the name of a file, \
            or - for standard input. Without DATA, the value is empty.",
    example: "consul kv put config/db 10.0.0.5\n\
              consul kv put config/motd @/etc/motd\n\
              consul kv put -cas -modify-index=42 config/db 10.0.0.6\n\
              consul kv put -acquire -session=5dbf0f0c-0b4c-4d0f-9a5e-3b7a3f7a8f2c leader me",
    flags: &[PutFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

/// Maximum size of a value to read from a file or standard input. Servers accept 512 KiB.
const VALUE_SIZE_MAX: u64 = 64 << 20;

pub(crate) fn put(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = PutFlags::read(parsed);
    let (key, data) = match &parsed.arguments[..] {
        [] => return Err(Failure::usage("Error! Missing KEY argument")),
        [key] => (strip_slash(key), ""),
        [key, data] => (strip_slash(key), data.as_str()),
        more => return Err(Failure::usage(too_many("1 or 2", more.len()))),
    };
    if key.is_empty() {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    let session = flags.session;
    let locking = flags.acquire || flags.release;
    if locking && session.is_empty() {
        let message = "Error! Missing -session (required with -acquire and -release)";
        return Err(Failure::usage(message));
    }
    let condition = if flags.cas {
        // An index of 0 means "only if the key doesn't exist", as in the API.
        PutCondition::Unchanged(flags.modify_index.unwrap_or(0))
    } else if flags.acquire {
        PutCondition::Acquire(session)
    } else if flags.release {
        PutCondition::Release(session)
    } else {
        PutCondition::Always
    };
    let mut value = read_data(data, VALUE_SIZE_MAX, console)?;
    if flags.base64 {
        let decoded = base64_simd::STANDARD.decode_to_vec(value.trim_ascii());
        value = decoded.ok().context("Error! Cannot base 64 decode data")?;
    }
    let put = KvPut { key: key.to_owned(), value: value.into(), flags: flags.flags, condition };
    with_client(parsed, console, async |client, console| {
        let put = KvPut { key: resolve_key(client, parsed, false).await?, ..put };
        let written = client
            .kv_put(&put, &http::write_options(parsed))
            .await
            .context("Error! Failed writing data")?;
        let key = &put.key;
        let line = match (&put.condition, written) {
            (PutCondition::Always | PutCondition::Unchanged(_), true) => {
                format!("Success! Data written to: {key}")
            }
            (PutCondition::Acquire(_), true) => format!("Success! Lock acquired on: {key}"),
            (PutCondition::Release(_), true) => format!("Success! Lock released on: {key}"),
            (PutCondition::Unchanged(_), false) => {
                bail!("Error! Did not write to {key}: CAS failed")
            }
            (PutCondition::Acquire(_), false) => bail!("Error! Did not acquire lock"),
            (PutCondition::Release(_), false) => bail!("Error! Did not release lock"),
            (PutCondition::Always, false) => bail!("Error! Did not write to {key}"),
        };
        output::report(parsed, console, line, &json!({"Key": key}));
        Ok(())
    })
}
