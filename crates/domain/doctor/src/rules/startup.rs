//! Rules about what keeps a stopped agent from starting: its sockets, paths and gossip key.

use std::io::ErrorKind;

use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{Observed, Obstacle, Startup};

/// Returns the findings about the sockets, paths and gossip key of an agent's settings.
pub fn diagnose_startup(observed: &Observed<Startup>) -> Vec<Finding> {
    let startup = match observed {
        Ok(startup) => startup,
        Err(reason) => {
            let finding = Unchecked.finding("start", format!("ports and paths: {reason}"));
            return vec![finding.remedy("Check the volumes of data_dir, log_file and pid_file")];
        }
    };
    // This is also the normal state after a rotation of the key.
    let keyring = startup.other_keyring.iter().map(|path| {
        Info.finding("start", format!("encrypt has no effect, because {path} has other keys"))
            .remedy("To use the key in encrypt, remove the keyrings in that directory")
    });
    startup
        .sockets
        .iter()
        .map(socket)
        .chain(startup.paths.iter().map(path))
        .chain(keyring)
        .collect()
}

fn socket(Obstacle { purpose, location, kind, error }: &Obstacle) -> Finding {
    let (severity, remedy) = match kind {
        ErrorKind::AddrInUse => (
            Critical,
            "Stop the program that `ss -lntup` names, or choose another port; if that is this agent, pass its -data-dir",
        ),
        ErrorKind::PermissionDenied => {
            (Unchecked, "Make sure that the agent's service has CAP_NET_BIND_SERVICE")
        }
        _ => (Critical, "Use an address of this machine; advertise_addr may be another one"),
    };
    severity
        .finding("start", format!("cannot listen for {purpose} on {location}: {error}"))
        .remedy(remedy)
}

/// This is only a warning, because the agent may be another user, or get its directories from the service manager.
fn path(Obstacle { purpose, location, error, .. }: &Obstacle) -> Finding {
    Warning
        .finding("start", format!("this user cannot write {purpose} {location}: {error}"))
        .remedy("Create the directory for the agent's user, and run the command as that user")
}
