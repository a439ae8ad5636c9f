//! `consul acl replace-token`.

use anyhow::{Context as _, bail, ensure};
use client::Method;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, Status};
use crate::output;
use crate::output::secret_file::{self, SAVE_SECRET, SecretFile};

const PATH: &str = "/v1/operator/authority/token/";

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "acl replace-token",
    arguments: &[
        Argument::word("admin | replication DATACENTER").with_choices(&["admin", "replication"])
    ],
    summary: "Replace the admin token, or a replication token",
    about: "Replace a token of a cluster that 'consul setup', -init or a join token has created, and delete the old one. The new \
            admin token is printed, and servers that have admin.env write it there. A new replication token is sent to \
            its datacenter. To replace the token of a node, delete it: the agent fetches another.",
    example: "consul acl replace-token admin\nconsul acl replace-token replication dc2",
    flags: &[output::FORMAT, SAVE_SECRET, http::DATACENTER, http::AGENT],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let file = SecretFile::from_flags(parsed)?;
        let options = http::write_options(parsed);
        match &parsed.arguments[..] {
            [kind] if kind == "admin" => {
                let sent = client.send_json(Method::PUT, (PATH, "admin"), None, &options).await;
                let replaced = sent.context("Error replacing the admin token")?;
                ensure!(replaced["SecretID"].is_string(), "The response has no token");
                secret_file::deliver(file, replaced, "SecretID", parsed, console)?;
            }
            [kind, datacenter] if kind == "replication" && !datacenter.is_empty() => {
                ensure!(file.is_none(), "-save-secret applies only to the admin token");
                let path = ("/v1/operator/authority/token/replication/", datacenter.as_str());
                let sent = client.send_json(Method::PUT, path, None, &options).await;
                sent.context("Error replacing the replication token")?;
                let text = format!("Replaced the replication token of datacenter {datacenter:?}");
                output::report(parsed, console, text, &json!({"Datacenter": datacenter}));
            }
            _ => bail!("Expected 'admin', or 'replication' and a datacenter\n{}", SYNTAX.hint()),
        }
        Ok(())
    })
}
