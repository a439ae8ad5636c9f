//! Writes the files of `setup secrets` as one set.
//!
//! They are written into a folder, whose rename commits them, and then moved out of it. `server.token` is the last, since
//! without it no cluster begins. So an interrupted run leaves nothing that founds a cluster, and the next one completes its set.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use authority::join_token::{Invitation, Lasting};
use platform::file::{Existing, rename};
use snapshots::seal::Identities;
use wording::labeled;

use super::NewSecrets;
use crate::command::setup::handover::{self, ADMIN_FILE, RECOVERY_KEY, SERVER_TOKEN};
use crate::command::setup::texts;

const CLIENT_TOKEN: &str = "client.token";

/// The folder before and after the commit.
const SCRATCH: &str = "consul-secrets.tmp";
const COMMITTED: &str = "consul-secrets.new";

/// The texts of files, by name.
type Texts = BTreeMap<&'static str, String>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// These files are new, and the set is whole.
    Written { names: Vec<&'static str>, founds_until_ms: u64 },
    /// An earlier run has written the set, of which these files were moved away since.
    Unchanged { missing: Vec<&'static str> },
}

/// Gives `dir` the files of `secrets`, unless it has those of an earlier run with the same flags.
pub(super) fn leave(
    dir: &Path,
    secrets: &NewSecrets,
    owner: Option<(u32, u32)>,
) -> Result<Outcome> {
    let lock = lock(dir)?;
    let outcome = leave_under_lock(dir, secrets, owner);
    // Closing it would not release a lock that a new child of this process shares.
    let _ = lock.unlock();
    outcome
}

fn leave_under_lock(
    dir: &Path,
    secrets: &NewSecrets,
    owner: Option<(u32, u32)>,
) -> Result<Outcome> {
    let files = files_of(secrets);
    let names = Vec::from_iter(files.iter().map(|(name, _)| *name));
    let (mut set, mut committed) = (read(dir, &names)?, read(&dir.join(COMMITTED), &names)?);
    if set.is_empty() && committed.is_empty() {
        commit(dir, &files, owner).map_err(|error| {
            anyhow!("Error writing into the working directory: {}", gocompat::reason(&error))
        })?;
        committed = Texts::from_iter(files);
    }

    let (waiting, mut missing): (Vec<&'static str>, Vec<&'static str>) =
        names.into_iter().partition(|name| committed.contains_key(name));
    missing.retain(|name| !set.contains_key(name));
    let is_whole = missing.is_empty() && waiting.iter().all(|name| !set.contains_key(name));
    ensure!(
        waiting.is_empty() || is_whole,
        labeled!(
            "{COMMITTED} has the rest of an interrupted run, which makes no whole set with the files here. No cluster has \
             used it, so remove it with the files that the run has written, and repeat this command"
        )
    );
    set.append(&mut committed);
    let founds_until_ms =
        check(&set, secrets).map_err(|why| labeled!("{why}. Nothing was changed"))?;
    if waiting.is_empty() {
        // The last step of an interrupted run. It fails unless the folder exists and is empty.
        let _ = fs::remove_dir(dir.join(COMMITTED));
        return Ok(Outcome::Unchanged { missing });
    }
    move_out(dir, &waiting).map_err(|error| {
        let reason = gocompat::reason(&error);
        anyhow!("Error moving the secrets out of {COMMITTED}: {reason}; repeat this command")
    })?;
    Ok(Outcome::Written { names: waiting, founds_until_ms })
}

/// Keeps a second run out of the directory, if its file system has locks.
fn lock(dir: &Path) -> Result<File> {
    let lock = File::open(dir).map_err(|error| {
        anyhow!("Error opening the working directory: {}", gocompat::reason(&error))
    })?;
    ensure!(
        !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)),
        labeled!("another run is using this directory; repeat this command when it has ended")
    );
    Ok(lock)
}

/// Returns the names and texts, in the order in which the files appear.
fn files_of(NewSecrets { tokens, key, .. }: &NewSecrets) -> Vec<(&'static str, String)> {
    let mut files = Vec::from_iter(key.clone().map(|text| (RECOVERY_KEY, text)));
    files.push((ADMIN_FILE, handover::token_line(&tokens.admin_token.0.to_string())));
    files.push((CLIENT_TOKEN, tokens.client.encode() + "\n"));
    files.push((SERVER_TOKEN, tokens.server.encode() + "\n"));
    files
}

/// Reads those of the files that exist.
fn read(dir: &Path, names: &[&'static str]) -> Result<Texts> {
    let mut found = Texts::new();
    for &name in names {
        let path = dir.join(name);
        if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            continue;
        }
        let text = texts::read_file(&path).map_err(|error| {
            anyhow!("Error reading {name}: {}. Nothing was changed", gocompat::reason(&error))
        })?;
        found.insert(name, text);
    }
    Ok(found)
}

fn commit(dir: &Path, files: &[(&str, String)], owner: Option<(u32, u32)>) -> io::Result<()> {
    let scratch = dir.join(SCRATCH);
    // No file has ever left the folder under this name.
    if scratch.try_exists()? {
        fs::remove_dir_all(&scratch)?;
    }
    DirBuilder::new().mode(0o700).create(&scratch)?;
    for (name, text) in files {
        let file = handover::write_private(&scratch, text, owner)?;
        rename(&file, &scratch.join(name), Existing::Keep)?;
    }
    // It replaces only an empty folder; see rename(2).
    rename(&scratch, &dir.join(COMMITTED), Existing::Replace)
}

fn move_out(dir: &Path, names: &[&str]) -> io::Result<()> {
    let committed = dir.join(COMMITTED);
    for name in names {
        rename(&committed.join(name), &dir.join(name), Existing::Keep)?;
    }
    fs::remove_dir(committed)
}

/// Checks that the files belong together, and were made with the flags of `wanted`. Returns the end of their time to found.
fn check(set: &Texts, wanted: &NewSecrets) -> Result<u64, String> {
    const ADVICE: &str = "for new secrets, use an empty directory";
    let foreign = |name: &str| format!("{name} exists, and is not from this command; {ADVICE}");
    let mut tokens = Vec::<Lasting>::new();
    for (name, new) in
        [(SERVER_TOKEN, &wanted.tokens.server), (CLIENT_TOKEN, &wanted.tokens.client)]
    {
        let Some(text) = set.get(name) else { continue };
        let token: Invitation = text.parse().map_err(|_| foreign(name))?;
        let lasting = match token.lasting {
            Some(lasting) if lasting.founds_until_ms > 0 && token.role == new.role => lasting,
            _ => return Err(foreign(name)),
        };
        if tokens.iter().any(|other| other.first_root != lasting.first_root) {
            return Err(format!("{SERVER_TOKEN} and {name} are of two clusters; {ADVICE}"));
        }
        if token.server_name != new.server_name {
            return Err(format!(
                "{name} is for the datacenter {} and the domain {}; {ADVICE}",
                lasting.datacenter, lasting.domain
            ));
        }
        if !has_same_elements(&token.servers, &new.servers) {
            return Err(format!(
                "{name} has the addresses {}. A running cluster gets others with 'consul join-token addresses'; {ADVICE}",
                token.servers.join(", ")
            ));
        }
        tokens.push(lasting);
    }
    let Some(first) = tokens.first() else {
        let names = Vec::from_iter(set.keys().copied()).join(" and ");
        return Err(format!("this directory has {names}, but neither token; {ADVICE}"));
    };
    if set.get(ADMIN_FILE).is_some_and(|text| handover::token_in(text).is_none()) {
        return Err(foreign(ADMIN_FILE));
    }
    if let Some(founding) = &first.founding {
        if wanted.key.is_none() && !has_same_elements(&founding.recipients, &wanted.recipients) {
            return Err(format!("{SERVER_TOKEN} has other keys than -encrypt-to; {ADVICE}"));
        }
        if set.get(RECOVERY_KEY).is_some_and(|key| !opens(key, &founding.recipients)) {
            return Err(format!("{RECOVERY_KEY} doesn't belong to {SERVER_TOKEN}; {ADVICE}"));
        }
    }
    Ok(first.founds_until_ms)
}

fn has_same_elements(some: &[String], others: &[String]) -> bool {
    BTreeSet::from_iter(some) == BTreeSet::from_iter(others)
}

/// Returns whether the text has the secret key of one of the recipients.
fn opens(text: &str, recipients: &[String]) -> bool {
    let Ok(keys) = Identities::read(text.as_bytes()) else { return false };
    keys.recipients().iter().any(|recipient| recipients.contains(&recipient.to_string()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::super::{SecretsFlags, generate};
    use super::*;
    use crate::testing::parse;

    const NAMES: [&str; 4] = [RECOVERY_KEY, ADMIN_FILE, CLIENT_TOKEN, SERVER_TOKEN];

    fn secrets(flags: &str) -> NewSecrets {
        let flags = SecretsFlags::read(&parse(&format!("setup secrets {flags}")));
        generate(flags, jiff::Timestamp::now()).unwrap()
    }

    fn run(dir: &Path, flags: &str) -> Result<Outcome, String> {
        leave(dir, &secrets(flags), None).map_err(|error| error.to_string())
    }

    /// Returns the names in a directory, with the texts of the files.
    fn listing(dir: &Path) -> BTreeMap<String, String> {
        let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
        let text = |entry: &fs::DirEntry| fs::read_to_string(entry.path()).unwrap_or_default();
        entries.map(|entry| (entry.file_name().into_string().unwrap(), text(&entry))).collect()
    }

    #[test]
    fn a_second_run_changes_nothing_and_brings_nothing_back() {
        let dir = tempfile::tempdir().unwrap();
        let written = run(dir.path(), "-address=a -address=b").unwrap();
        assert!(matches!(written, Outcome::Written { names, .. } if names == NAMES));
        for name in NAMES {
            assert_eq!(fs::metadata(dir.path().join(name)).unwrap().mode() & 0o777, 0o600);
        }
        for removed in 0..NAMES.len() {
            let before = listing(dir.path());
            assert_eq!(before.len(), NAMES.len() - removed);
            let outcome = run(dir.path(), "-address=b -address=a");
            assert_eq!(outcome, Ok(Outcome::Unchanged { missing: NAMES[..removed].to_vec() }));
            assert_eq!(listing(dir.path()), before);
            fs::remove_file(dir.path().join(NAMES[removed])).unwrap();
        }
    }

    #[test]
    fn other_flags_and_foreign_files_are_refused() {
        let other = Texts::from_iter(files_of(&secrets("-address=a")));
        let encrypt_to = format!("-address=a -encrypt-to={}", secrets("-address=a").recipients[0]);
        for (flags, replaced, cause) in [
            ("-address=b", None, "'consul join-token addresses'"),
            ("-address=a -datacenter=dc2", None, "is for the datacenter dc1"),
            (encrypt_to.as_str(), None, "other keys than -encrypt-to"),
            ("-address=a", Some((CLIENT_TOKEN, other[CLIENT_TOKEN].as_str())), "two clusters"),
            ("-address=a", Some((RECOVERY_KEY, other[RECOVERY_KEY].as_str())), "doesn't belong"),
            ("-address=a", Some((SERVER_TOKEN, "mine")), "server.token exists, and is not from"),
            ("-address=a", Some((ADMIN_FILE, "mine")), "admin.env exists, and is not from"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            run(dir.path(), "-address=a").unwrap();
            if let Some((name, text)) = replaced {
                fs::write(dir.path().join(name), text).unwrap();
            }
            let before = listing(dir.path());
            let error = run(dir.path(), flags).unwrap_err();
            assert!(error.contains(cause), "{cause}: {error}");
            assert_eq!(listing(dir.path()), before, "{cause}");
        }
    }

    #[test]
    fn a_lone_key_gets_tokens_only_through_its_public_key() {
        let (dir, own) = (tempfile::tempdir().unwrap(), secrets("-address=a"));
        let key = own.key.unwrap();
        fs::write(dir.path().join(RECOVERY_KEY), &key).unwrap();
        assert!(run(dir.path(), "-address=a").unwrap_err().contains("neither token"));
        assert_eq!(listing(dir.path()).len(), 1);
        run(dir.path(), &format!("-address=a -encrypt-to={}", own.recipients[0])).unwrap();
        let found = listing(dir.path());
        assert_eq!((found.len(), &found[RECOVERY_KEY]), (4, &key));
    }

    /// Returns a directory as a run leaves it that has moved this many files, and the files of that run.
    fn interrupted(moved: usize) -> (tempfile::TempDir, BTreeMap<String, String>) {
        let dir = tempfile::tempdir().unwrap();
        commit(dir.path(), &files_of(&secrets("-address=a")), None).unwrap();
        let committed = dir.path().join(COMMITTED);
        let files = listing(&committed);
        for name in &NAMES[..moved] {
            fs::rename(committed.join(name), dir.path().join(name)).unwrap();
        }
        (dir, files)
    }

    #[test]
    fn an_interrupted_run_is_completed_with_its_own_secrets_or_not_at_all() {
        for moved in 0..NAMES.len() {
            let (dir, files) = interrupted(moved);
            run(dir.path(), "-address=a").unwrap();
            assert_eq!(listing(dir.path()), files, "{moved}");
        }

        let (dir, _) = interrupted(2);
        fs::remove_file(dir.path().join(RECOVERY_KEY)).unwrap();
        assert!(run(dir.path(), "-address=a").unwrap_err().contains("an interrupted run"));
        assert!(!dir.path().join(SERVER_TOKEN).exists());

        let (dir, files) = interrupted(0);
        fs::rename(dir.path().join(COMMITTED), dir.path().join(SCRATCH)).unwrap();
        run(dir.path(), "-address=a").unwrap();
        let found = listing(dir.path());
        assert!(found.len() == 4 && found.iter().all(|(name, text)| *text != files[name]));
    }
}
