//! The file `setup.hcl`: what it says about the agent, and its text.

use config::Document;
use serde_json::Value;

use super::other_files::{OtherFiles, strings};

pub(super) const FILE: &str = "setup.hcl";

/// The first line of the file, by which it is known as this command's.
pub(super) const HEADER: &str =
    "# Written by 'consul setup'. Put your own settings into other files of this directory.\n";

/// What the file says about the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Role {
    pub(super) is_server: bool,
    pub(super) node: Option<String>,
    pub(super) bind: Option<String>,
    /// The hosts of the servers.
    pub(super) addresses: Vec<String>,
    /// The stores of the cluster, which this server may use.
    pub(super) stores: Vec<String>,
    /// Set if the agent has a lasting token, also if another file names it.
    pub(super) unattended: Option<Unattended>,
}

/// The settings with which an agent finds its cluster by itself. Those that another file has are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Unattended {
    pub(super) token_file: Option<String>,
    pub(super) voters: Option<u64>,
    /// The stores that a new cluster begins with, and in which a lost one is looked for.
    pub(super) stores: Vec<String>,
    pub(super) recover_after: Option<String>,
    pub(super) identity_file: Option<String>,
    pub(super) zone: Option<String>,
}

impl Role {
    /// Returns what a file says that [`Self::text`] has written.
    pub(super) fn of(document: &Document) -> Self {
        let text = |key: &str| document.get(key).and_then(Value::as_str).map(str::to_owned);
        let unattended = Unattended {
            token_file: text("join_token_file"),
            voters: document.get("voters").and_then(Value::as_u64),
            stores: strings(document, "backup.stores"),
            recover_after: text("recovery.after"),
            identity_file: text("recovery.identity_file"),
            zone: text("locality.zone"),
        };
        Self {
            is_server: document.get("server").and_then(Value::as_bool) == Some(true),
            node: text("node_name"),
            bind: text("bind_addr"),
            addresses: strings(document, "retry_join"),
            stores: strings(document, "backup.allow"),
            unattended: (unattended != Unattended::default()).then_some(unattended),
        }
    }

    /// Takes the name and the address of an earlier run, unless flags give others.
    pub(super) fn keep_names(&mut self, earlier: &Self) {
        self.node = self.node.take().or_else(|| earlier.node.clone());
        self.bind = self.bind.take().or_else(|| earlier.bind.clone());
    }

    /// Returns the text of the file.
    pub(super) fn text(&self, others: &OtherFiles) -> String {
        let unattended = self.unattended.clone().unwrap_or_default();
        let mut text = format!("{HEADER}\nserver = {}\n", self.is_server);
        text += &lines(
            "",
            &[
                ("voters", unattended.voters.map(|count| count.to_string())),
                ("node_name", self.node.as_deref().map(string)),
                ("bind_addr", self.bind.as_deref().map(string)),
                ("join_token_file", unattended.token_file.as_deref().map(string)),
            ],
        );
        if let Some(hosts) = list(&self.addresses) {
            text += &format!("\n# Where the servers find each other.\nretry_join = {hosts}\n");
        }
        text += &block(
            "The stores that this server may use.",
            "backup",
            &[("stores", list(&unattended.stores)), ("allow", list(&self.stores))],
        );
        text += &block(
            "The servers recover a lost cluster by themselves.",
            "recovery",
            &[
                ("after", unattended.recover_after.as_deref().map(string)),
                ("identity_file", unattended.identity_file.as_deref().map(string)),
            ],
        );
        text += &block(
            "Where this machine is.",
            "locality",
            &[("zone", unattended.zone.as_deref().map(string))],
        );
        let is_left_to_others =
            self.unattended.is_some() && others.get("addresses.https").is_some();
        if self.is_server && !is_left_to_others {
            text += &block(
                "Other machines reach the API over HTTPS. Plain HTTP and DNS stay local.",
                "addresses",
                &[("https", Some(string("0.0.0.0")))],
            );
        }
        text
    }
}

/// Returns a text in HCL. JSON is HCL too, apart from the templates in its texts.
fn string(text: &str) -> String {
    Value::from(text).to_string().replace("${", "\\u0024{")
}

/// Returns a list in HCL, unless it is empty.
fn list(texts: &[String]) -> Option<String> {
    let elements = Vec::from_iter(texts.iter().map(|text| string(text)));
    (!elements.is_empty()).then(|| format!("[{}]", elements.join(", ")))
}

/// Returns a line for each key that has a value.
fn lines(indent: &str, keys: &[(&str, Option<String>)]) -> String {
    let mut text = String::new();
    for (key, value) in keys {
        if let Some(value) = value {
            text += &format!("{indent}{key} = {value}\n");
        }
    }
    text
}

/// Returns a block with its comment, or nothing if no key has a value.
fn block(comment: &str, name: &str, keys: &[(&str, Option<String>)]) -> String {
    let body = lines("  ", keys);
    if body.is_empty() { body } else { format!("\n# {comment}\n{name} {{\n{body}}}\n") }
}

#[cfg(test)]
mod tests {
    use config::Format;

    use super::*;

    #[test]
    fn a_later_run_reads_what_an_earlier_one_has_written() {
        let unattended = Unattended {
            token_file: Some("/etc/consul.d/setup.token".to_owned()),
            voters: Some(5),
            stores: vec!["/mnt/${a}\",\"b".to_owned(), "s3://bucket/prod".to_owned()],
            recover_after: Some("2m".to_owned()),
            identity_file: Some("/etc/consul.d/setup-recovery.key".to_owned()),
            zone: Some("zone \"ä\"\n".to_owned()),
        };
        let server = Role {
            is_server: true,
            node: Some("s1".to_owned()),
            bind: Some("10.0.0.1".to_owned()),
            addresses: vec!["s1".to_owned(), "s2".to_owned()],
            stores: vec!["/mnt/backups".to_owned()],
            unattended: None,
        };
        let lasting = Role { unattended: Some(unattended), ..server.clone() };
        for role in [Role::default(), server, lasting] {
            let text = role.text(&OtherFiles::default());
            let document = config::decode_as(text.as_bytes(), Format::Hcl).unwrap();
            assert_eq!(Role::of(&document), role, "{text}");
        }
    }
}
