//! The node's identity and data directory.

use std::collections::BTreeMap;
use std::path::PathBuf;

use agent::{PROTOCOL_DEFAULT, PROTOCOL_MAX, PROTOCOL_MIN};
use model::node_meta;

use super::values::Values;
use crate::Host;
use crate::location::{InKey as _, Problem, Step};
use crate::reload::{Changes, Live};

/// The node's identity and data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The node name, never empty. Default: the hostname.
    pub name: String,
    /// The node ID, a UUID in lower case. With `None`, the ID persisted in the data directory applies, if there is one.
    pub id: Option<String>,
    /// Node metadata, within the limits of [`node_meta`].
    pub meta: BTreeMap<String, String>,
    /// The datacenter, in lower case, of letters, digits, `_` and `-`. Default: `dc1`.
    pub datacenter: String,
    /// Whether this is a development agent: one server in memory that writes nothing to disk.
    pub dev: bool,
    /// The directory for all persistent state; `None` exactly in development mode.
    pub data_dir: Option<PathBuf>,
    /// The advertised Consul protocol version. Default: [`PROTOCOL_DEFAULT`].
    pub protocol: u8,
}

pub(super) fn read(values: Values<'_>, dev: bool, host: &Host) -> Result<NodeConfig, Problem> {
    let name = values.text("node_name").unwrap_or(&host.name).trim();
    if name.is_empty() {
        return Err(Problem::of("node_name", "Node name can not be empty"));
    }
    Ok(NodeConfig {
        name: name.to_owned(),
        dev,
        data_dir: data_dir(values, dev, values.is_true("server")).in_key("data_dir")?,
        datacenter: datacenter_name(values.text("datacenter").unwrap_or("dc1"), "Datacenter")
            .in_key("datacenter")?,
        id: values.text("node_id").map(parse_id).transpose().in_key("node_id")?,
        meta: meta(values)?,
        protocol: protocol(values).in_key("protocol")?,
    })
}

pub(super) fn compare(old: &NodeConfig, new: &NodeConfig, changes: &mut Changes) {
    changes.live_if(Live::NodeMeta, old.meta != new.meta);
    changes.restart_if("datacenter", old.datacenter != new.datacenter);
    changes.restart_if("data_dir", old.data_dir != new.data_dir);
    changes.restart_if("node_name", old.name != new.name);
    changes.restart_if("node_id", old.id != new.id);
    changes.restart_if("protocol", old.protocol != new.protocol);
}

fn data_dir(values: Values<'_>, dev: bool, server: bool) -> Result<Option<PathBuf>, String> {
    if dev {
        return Ok(None);
    }
    let Some(path) = values.text("data_dir").map(PathBuf::from) else {
        return Err("Must specify data directory using -data-dir".to_owned());
    };
    if path.exists() && !path.is_dir() {
        return Err(format!("The data-dir specified at {path:?} is not a directory"));
    }
    if server && path.join("mdb").exists() {
        return Err(format!(
            "{:?} holds data of a release before 0.6; restore a snapshot into an empty data directory instead",
            path.join("mdb")
        ));
    }
    Ok(Some(path))
}

pub(super) fn datacenter_name(name: &str, what: &str) -> Result<String, String> {
    if name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-') {
        Ok(name.to_ascii_lowercase())
    } else {
        // The original's spelling; people search for it.
        Err(format!("{what} must be alpha-numeric with underscores and hypens only"))
    }
}

fn protocol(values: Values<'_>) -> Result<u8, String> {
    // -1 is the flag's default and means unset.
    let Some(version) = values.int("protocol").filter(|version| *version != -1) else {
        return Ok(PROTOCOL_DEFAULT);
    };
    if let Ok(version @ PROTOCOL_MIN..=PROTOCOL_MAX) = u8::try_from(version) {
        return Ok(version);
    }
    let side = if version < i64::from(PROTOCOL_MIN) { "low" } else { "high" };
    Err(format!(
        "Protocol version '{version}' too {side}. Must be in range: [{PROTOCOL_MIN}, {PROTOCOL_MAX}]"
    ))
}

fn parse_id(text: &str) -> Result<String, String> {
    let id = model::parse_uuid(text.as_bytes());
    id.map(|id| id.to_string()).ok_or_else(|| format!("node_id: {text} is not a valid UUID"))
}

fn meta(values: Values<'_>) -> Result<BTreeMap<String, String>, Problem> {
    let problem =
        |error| Problem::of("node_meta", format!("Failed to parse node metadata: {error}"));
    node_meta::validate_count(values.map("node_meta").count()).map_err(problem)?;
    let mut meta = BTreeMap::new();
    for (name, value) in values.map("node_meta") {
        node_meta::validate_pair(name.as_bytes(), value.as_bytes()).map_err(|error| {
            problem(format!("{name:?}: {error}")).below([Step::Member(name.to_owned())])
        })?;
        meta.insert(name.to_owned(), value.to_owned());
    }
    Ok(meta)
}
