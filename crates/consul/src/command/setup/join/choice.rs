//! Chooses the settings that go with a lasting token, from the flags and from what the operator's own files say.

use std::path::Path;

use anyhow::{Result, ensure};
use backup::location::normalize_store;
use gocompat::GoDuration;
use wording::labeled;

use crate::command::setup::other_files::OtherFiles;
use crate::command::setup::role::Unattended;
use crate::command::setup::stores;
use crate::flags::{GoTime, flags};

flags! {
    /// Flags for a server with a lasting token.
    pub(super) struct ServerFlags {
        /// Number of servers that vote; the same on all of them. [default: 3]
        voters: Option<u64> as "number",
        /// Recover a lost cluster without a person, after this time without a sign of life; at least 60s.
        recover_after: Option<GoTime> as "duration",
        /// With -recover-after, copy this recovery key into the configuration directory, so that the server can read the
        /// backup.
        identity: Option<String> as "file",
    }

    /// Flags for any agent with a lasting token.
    pub(super) struct AgentFlags {
        /// Zone of this machine. The votes spread over the servers' zones.
        zone: Option<String> as "name",
        /// Fail if the cluster doesn't serve within this time. With 0, don't wait.
        wait: GoTime as "duration" = "5m",
    }
}

const VOTERS_DEFAULT: u64 = 3;

/// The copies in the configuration directory.
pub(super) const TOKEN_FILE: &str = "setup.token";
pub(super) const KEY_FILE: &str = "setup-recovery.key";

/// What the command line asks for.
pub(super) struct Request {
    pub(super) is_server: bool,
    /// Whether the token is one that founds a cluster. Its time doesn't count, so that a command line means the same on any day.
    pub(super) founds: bool,
    pub(super) server: ServerFlags,
    /// `None` without -backup and -no-backup.
    pub(super) stores: Option<Vec<String>>,
    pub(super) zone: Option<String>,
}

/// Returns what `setup.hcl` must say. It has the `earlier_stores` now.
pub(super) fn choose(
    request: &Request,
    config_dir: &Path,
    others: &OtherFiles,
    earlier_stores: &[String],
) -> Result<Unattended> {
    let copy = |name: &str| config_dir.join(name).display().to_string();
    others.unless_set("server", "this token", Some(request.is_server))?;
    let mut chosen = Unattended {
        token_file: others.with_join_token().is_none().then(|| copy(TOKEN_FILE)),
        zone: others.unless_set("locality.zone", "-zone", request.zone.clone())?,
        ..Unattended::default()
    };
    if !request.is_server {
        return Ok(chosen);
    }

    let flags = &request.server;
    chosen.voters = others.unless_set("voters", "-voters", flags.voters)?;
    if others.get("voters").is_none() {
        chosen.voters.get_or_insert(VOTERS_DEFAULT);
    }

    let other_stores = others.list("backup.stores");
    chosen.stores = choose_stores(request, &other_stores, earlier_stores)?;

    chosen.recover_after = choose_delay(flags.recover_after.as_ref(), others)?;
    ensure!(
        flags.recover_after.is_none() || !chosen.stores.is_empty() || !other_stores.is_empty(),
        labeled!("-recover-after needs -backup, since only a store shows that the cluster is lost")
    );
    if flags.identity.is_some() {
        ensure!(
            flags.recover_after.is_some() || others.get("recovery.after").is_some(),
            labeled!("-identity needs -recover-after")
        );
        if others.get("recovery.identity_file").is_none() {
            chosen.identity_file = Some(copy(KEY_FILE));
        }
    }
    Ok(chosen)
}

/// Returns the stores to add to those of the other files.
fn choose_stores(request: &Request, others: &[String], earlier: &[String]) -> Result<Vec<String>> {
    let mut wanted = match &request.stores {
        Some(named) => {
            ensure!(
                !named.is_empty() || others.is_empty(),
                labeled!(
                    "-no-backup contradicts backup.stores in another file; remove one of them"
                )
            );
            named.clone()
        }
        None if request.founds && others.is_empty() => return Err(stores::no_choice()),
        // A flag that is forgotten must not take a server's stores away.
        None => earlier.to_vec(),
    };
    wanted.retain(|store| others.iter().all(|other| normalize_store(other) != *store));
    Ok(wanted)
}

fn choose_delay(flag: Option<&GoTime>, others: &OtherFiles) -> Result<Option<String>> {
    let Some(GoTime(wanted)) = flag else { return Ok(None) };
    if let Some((_, value)) = others.get("recovery.after")
        && let Some(text) = value.as_str()
        && GoDuration::parse(text) == GoDuration::parse(wanted)
    {
        return Ok(None);
    }
    others.unless_set("recovery.after", "-recover-after", Some(wanted.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::setup::role::Role;
    use crate::command::setup::stores::BackupFlags;
    use crate::testing::parse;

    /// Returns the keys of `setup.hcl` in one line, or the error. The earlier file has the store `/earlier`.
    fn outcome(token: &str, flags: &str, own_file: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("own.hcl"), own_file).unwrap();
        let others = OtherFiles::read(dir.path()).unwrap();
        let parsed = parse(format!("setup join {flags}").trim_end());
        let request = Request {
            is_server: token != "client",
            founds: token == "founder",
            server: ServerFlags::read(&parsed),
            stores: BackupFlags::read(&parsed).stores().unwrap(),
            zone: AgentFlags::read(&parsed).zone,
        };
        match choose(&request, Path::new("/c"), &others, &["/earlier".to_owned()]) {
            Ok(chosen) => {
                let text = Role { unattended: Some(chosen), ..Role::default() }.text(&others);
                let keys = text.lines().filter(|line| line.contains(" = ")).skip(1);
                Vec::from_iter(keys.map(|line| line.replace([' ', '"'], ""))).join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    const ALL_FLAGS: &str = "-voters=5 -backup=/b -recover-after=2m -identity=key -zone=a";

    #[test]
    fn the_file_has_what_the_flags_say_and_no_other_file_does() {
        let all = r#"server = true
            voters = 5
            join_token_file = "/token"
            backup { stores = ["/b/"] }
            recovery { after = "120s", identity_file = "/key" }
            locality { zone = "a" }"#;
        for (token, flags, own_file, expected) in [
            ("client", "", "", "join_token_file=/c/setup.token"),
            ("client", "-zone=a", "", "join_token_file=/c/setup.token zone=a"),
            ("founder", "-no-backup", "", "voters=3 join_token_file=/c/setup.token"),
            ("server", "", "", "voters=3 join_token_file=/c/setup.token stores=[/earlier]"),
            (
                "founder",
                ALL_FLAGS,
                "",
                "voters=5 join_token_file=/c/setup.token stores=[/b] after=2m \
                 identity_file=/c/setup-recovery.key zone=a",
            ),
            ("founder", ALL_FLAGS, all, ""),
            ("founder", "-backup=/b -backup=/second", all, "stores=[/second]"),
        ] {
            assert_eq!(outcome(token, flags, own_file), expected, "{token} {flags} {own_file}");
        }
    }

    #[test]
    fn contradictions_are_refused() {
        for (token, flags, own_file, cause) in [
            ("founder", "", "", "Name a store with -backup, or add -no-backup"),
            ("client", "", "server = true", "this token needs server = false, but "),
            ("server", "-voters=5", "voters = 3", "own.hcl has 3; change one of them"),
            ("server", "-zone=a", r#"locality { zone = "b" }"#, "-zone needs locality.zone"),
            ("server", "-recover-after=2m", r#"recovery { after = "5m" }"#, r#"has "5m""#),
            ("server", "-no-backup", r#"backup { stores = ["/b"] }"#, "-no-backup contradicts"),
            ("server", "-no-backup -recover-after=2m", "", "-recover-after needs -backup"),
            ("server", "-identity=key", "", "-identity needs -recover-after"),
        ] {
            let error = outcome(token, flags, own_file);
            assert!(error.contains(cause), "{token} {flags} {own_file}: {error}");
        }
    }
}
