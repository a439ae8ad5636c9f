//! Checks the files beside the Raft log whose damage prevents a start, without changing them.

use std::fs::File;
use std::io;
use std::path::Path;

use config::Settings;
use gossip::Keyring;

use crate::{layout, node_id};

/// A file in the data directory that a start reads.
#[derive(Debug, Clone, Copy)]
pub enum StartFile {
    /// The node id.
    NodeId,
    /// The keys of the LAN pool.
    LanKeyring,
    /// The keys of the WAN pool.
    WanKeyring,
    /// The servers of a recovery.
    Peers,
}

impl StartFile {
    /// Returns the files that an agent with these settings reads; all if the settings are unknown.
    pub fn used_by(settings: Option<&Settings>) -> Vec<Self> {
        let mut files = vec![Self::NodeId, Self::LanKeyring, Self::WanKeyring, Self::Peers];
        files.retain(|file| settings.is_none_or(|settings| file.is_used(settings)));
        files
    }

    /// Returns the path within the data directory.
    pub fn name(self) -> &'static str {
        match self {
            Self::NodeId => node_id::FILE,
            Self::LanKeyring => layout::LAN_KEYRING_FILE,
            Self::WanKeyring => layout::WAN_KEYRING_FILE,
            Self::Peers => layout::PEERS_FILE,
        }
    }

    fn is_used(self, settings: &Settings) -> bool {
        let is_server = settings.server.enabled;
        let has_keyring = !settings.gossip.disable_keyring_file;
        match self {
            Self::NodeId => settings.node.id.is_none(),
            Self::LanKeyring => has_keyring,
            Self::WanKeyring => has_keyring && is_server && settings.network.ports.serf_wan != 0,
            Self::Peers => is_server,
        }
    }

    /// Returns why a start would refuse the file's content.
    ///
    /// # Errors
    /// If the file exists and cannot be opened. That is no refusal, because the agent may be another user.
    pub(crate) fn refusal(self, data_dir: &Path) -> io::Result<Option<String>> {
        let name = self.name();
        let path = data_dir.join(name);
        if let Err(error) = File::open(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(io::Error::other(format!("{name}: {error}")));
        }
        Ok(match self {
            Self::NodeId => node_id::read(&path).err().map(|error| format!("{error:#}")),
            // Without a key, no file is created.
            Self::LanKeyring | Self::WanKeyring => Keyring::load_or_create(&path, None)
                .err()
                .map(|error| format!("{error}; copy it from another member of the pool")),
            Self::Peers => server::read_peers_file(&path).err().map(|error| error.to_string()),
        })
    }
}
