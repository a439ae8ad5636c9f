//! Tries the sockets and paths of a stopped agent, without changing a file.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use config::{Listener, Settings};
use data_dir::inspect;
use data_dir::start_files::StartFile;
use doctor::facts::{Observed, Obstacle, Startup};
use gossip::Keyring;
use rustix::fs::Access;

use super::timeout::{bounded, on_thread};

pub(super) async fn collect(settings: &Settings) -> Observed<Startup> {
    let settings = Box::new(settings.clone());
    bounded(on_thread(move || Ok(examine(&settings)))).await
}

fn examine(settings: &Settings) -> Startup {
    let dir = settings.node.data_dir.as_deref();
    // A running agent holds its own ports.
    if dir.is_some_and(|dir| inspect::is_in_use(dir).unwrap_or(false)) {
        return Startup::default();
    }
    Startup {
        sockets: sockets(settings),
        paths: paths(settings),
        other_keyring: dir.and_then(|dir| other_keyring(dir, settings)),
    }
}

/// Binds each socket for a moment.
fn sockets(settings: &Settings) -> Vec<Obstacle> {
    let network = &settings.network;
    let gossip = &settings.gossip;
    let mut wanted: Vec<(&str, SocketAddr, bool)> = vec![("gossip", gossip.lan.bind, true)];
    if settings.server.enabled {
        wanted.push(("RPC", (network.bind_addr, network.ports.server).into(), false));
        // Otherwise a server starts without the pool.
        if network.ports.serf_wan != 0 && gossip.requires_wan {
            wanted.push(("WAN gossip", gossip.wan.bind, true));
        }
    }
    for (purpose, listeners) in [("HTTP", &network.http), ("HTTPS", &network.https)] {
        wanted.extend(listeners.iter().filter_map(|listener| match listener {
            Listener::Tcp(address) => Some((purpose, *address, false)),
            Listener::Unix(_) => None,
        }));
    }
    wanted.extend(network.dns.iter().map(|address| ("DNS", *address, true)));
    let obstacles = wanted.into_iter().filter_map(|(purpose, address, has_udp)| {
        let error = TcpListener::bind(address).err();
        let error = error.or_else(|| has_udp.then(|| UdpSocket::bind(address))?.err())?;
        Some(obstacle(purpose, address.to_string(), &error))
    });
    obstacles.collect()
}

fn paths(settings: &Settings) -> Vec<Obstacle> {
    // The check of the data directory reports one that is missing or unreadable.
    let dir = settings.node.data_dir.as_deref().filter(|dir| dir.read_dir().is_ok());
    // The agent creates its data directory before it writes this file.
    let pid_file = settings.process.pid_file.as_deref();
    let pid_file = pid_file.filter(|path| path.parent() != settings.node.data_dir.as_deref());
    let wanted = [
        ("data_dir", dir),
        ("log_file", settings.process.log_file.as_ref().map(|file| file.path.as_path())),
        ("pid_file", pid_file),
    ];
    let obstacles = wanted.into_iter().filter_map(|(setting, path)| {
        let error = check_writable(path?).err()?;
        Some(obstacle(setting, path?.display().to_string(), &error))
    });
    obstacles.collect()
}

/// Fails unless this process may write to the path, or create it.
fn check_writable(path: &Path) -> io::Result<()> {
    match rustix::fs::access(path, Access::WRITE_OK).map_err(io::Error::from) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            Ok(rustix::fs::access(parent.unwrap_or(Path::new(".")), Access::WRITE_OK)?)
        }
        result => result,
    }
}

fn obstacle(purpose: &'static str, location: String, error: &io::Error) -> Obstacle {
    Obstacle { purpose, location, kind: error.kind(), error: error.to_string() }
}

fn other_keyring(data_dir: &Path, settings: &Settings) -> Option<String> {
    let key = settings.gossip.encrypt.as_ref().filter(|_| !settings.gossip.disable_keyring_file)?;
    let path = data_dir.join(StartFile::LanKeyring.name());
    // Without a key, no file is created.
    let stored = Keyring::load_or_create(&path, None).ok()??.keyring.list();
    stored
        .iter()
        .all(|stored_key| stored_key != key.as_base64())
        .then(|| path.display().to_string())
}
