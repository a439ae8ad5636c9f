//! Shows the servers' verdict on backups.

use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{Backup, Observed};

const CHECK: &str = "backup";

/// The most agents that a finding names.
const NAMES_MAX: usize = 10;

pub(super) fn check(observed: &Observed<Backup>) -> Vec<Finding> {
    let finding = match observed {
        Ok(Backup::Ok) => return Vec::new(),
        Ok(Backup::None) => Info
            .finding(CHECK, "the servers know of no backup of this datacenter")
            .remedy("Run `consul snapshot configure STORE`"),
        Ok(Backup::Starting) => Unchecked
            .finding(CHECK, "the backup is starting")
            .remedy("Run `consul snapshot status` in a minute"),
        Ok(Backup::Failing { destinations, servers }) => {
            let destinations = destinations.iter().map(|(id, problem)| {
                Critical.finding(CHECK, problem).remedy(format!(
                    "Mend that cause; the alarm of a gap ends ten minutes after the last one. Or give up this destination with `consul snapshot configure -remove={id}`"
                ))
            });
            let servers = servers.iter().map(|problem| {
                Warning
                    .finding(CHECK, problem)
                    .remedy("Correct that, and run `consul snapshot status`")
            });
            return destinations.chain(servers).collect();
        }
        Err(reason) => Unchecked
            .finding(CHECK, format!("backups: {reason}"))
            .remedy("This needs a leader, and a token with `operator` read"),
    };
    vec![finding]
}

/// Reports the client agents that have not returned since a rebuild.
pub(super) fn absent_agents(names: &[String]) -> Option<Finding> {
    let shown = names.get(..NAMES_MAX).unwrap_or(names).join(", ");
    let more = if names.len() > NAMES_MAX { ", and others" } else { "" };
    let message =
        format!("agents that have not returned since the rebuild ({}): {shown}{more}", names.len());
    (!names.is_empty()).then(|| {
        Warning.finding("agents", message).remedy(
            "Start each, and run `consul join ADDRESS` on a server if it stays away; if one is gone for good, run `consul tls revoke NODE`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_that_existed_is_an_alarm() {
        let failing = Backup::Failing {
            destinations: vec![("0a".to_owned(), "it has stopped".to_owned())],
            servers: vec!["s2 cannot use it".to_owned()],
        };
        for (observed, expected) in [
            (Ok(Backup::Ok), &[][..]),
            (Ok(Backup::None), &[Info]),
            (Ok(failing), &[Critical, Warning]),
            (Err("No cluster leader".to_owned()), &[Unchecked]),
        ] {
            assert_eq!(Vec::from_iter(check(&observed).iter().map(|it| it.severity)), expected);
        }
    }
}
