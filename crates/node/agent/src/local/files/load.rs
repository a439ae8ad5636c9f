//! Reads the persisted registrations at a start, whichever program wrote them.
//!
//! Consul names a file by the MD5 or, from 1.9.11 on, the SHA-256 sum of an id, to which Consul Enterprise adds namespace
//! and partition. So the content decides, and each file gets the one name that changes and removals use.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use model::{Check, DERIVED_CHECK, SERVICE_MAINTENANCE, Text};
use platform::file::create_parents;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::check_file::{TtlStart, check_json, parse_check, salvage, unusable};
use super::{
    Batch, CHECKS, DAMAGED, FILE_BYTES_MAX, FileError, PersistedCheckState, PersistedState,
    SERVICES, STATES, file_name, parse_service, parse_state, read_limited, state_json, unix_now,
};
use crate::definition::{CheckDefinition, Status};
use crate::local::results;
use crate::local::state::ITEMS_MAX;

/// The prefix of the id of a check that stands for a file whose own id is lost.
const UNREADABLE_CHECK: &str = "unreadable-check:";

/// The highest `N` of the ids `service:ID:N` that are tried for the name of an unreadable file.
const GUESSED_CHECKS_MAX: usize = 16;

/// Reads all persisted registrations, and brings their files into today's form.
pub(in crate::local) fn load(data_dir: &Path) -> PersistedState {
    let mut persisted = PersistedState::default();
    let directory = |name| Directory { data_dir, name };
    for (id, (service, checks)) in directory(SERVICES).read(parse_service).files {
        persisted.services.push(service);
        persisted.defined_checks.push((id, checks));
    }
    let ttl_starts = load_checks(&directory(CHECKS), &mut persisted);
    persisted.states = load_states(&directory(STATES), ttl_starts);
    persisted.results = results::read(data_dir);
    persisted
}

/// Reads the states of TTL checks. A check without a state file has the state of its registration.
fn load_states(
    directory: &Directory<'_>,
    ttl_starts: Vec<(Text, TtlStart)>,
) -> Vec<PersistedCheckState> {
    let now = unix_now();
    let Listing { mut files, unreadable } = directory.read(|bytes| parse_state(bytes, now));
    let damaged: BTreeSet<String> = unreadable.into_iter().map(|file| file.name).collect();
    let mut batch = Batch::default();
    for (id, start) in ttl_starts {
        let output = Text::default();
        if !damaged.is_empty() && damaged.contains(&file_name(&id)) {
            // The lost heartbeat may have been a failure, so the registration's status must never return.
            batch.insert(STATES, &id, Some(state_json(&id, Status::Critical, &output, 0)), false);
        } else if let Some(status) = Status::from_name(start.status.as_bytes()) {
            let remaining = Duration::from_secs(start.expires).saturating_sub(now);
            files.entry(id.clone()).or_insert(PersistedCheckState {
                id,
                status,
                output,
                remaining,
            });
        }
    }
    // Errors are logged.
    let _ = batch.write(directory.data_dir);
    files.into_values().collect()
}

/// Reads the checks, and returns how their TTLs began.
///
/// Each unreadable file is replaced by a critical check, since its service would look healthy without one.
fn load_checks(directory: &Directory<'_>, persisted: &mut PersistedState) -> Vec<(Text, TtlStart)> {
    let Listing { files, unreadable } = directory.read(parse_check);
    let guesses = guess_ids(&unreadable, persisted);
    for file in unreadable {
        let guess = guesses.get(&file.name).cloned();
        let (id, service_id) = guess.unwrap_or_else(|| {
            let unknown = || format!("{UNREADABLE_CHECK}{}", file.name).into();
            (file.check_id.clone().unwrap_or_else(unknown), Text::default())
        });
        if files.contains_key(&id) {
            continue;
        }
        let service_id = file.service_id.clone().unwrap_or(service_id);
        let (name, reason) = ("Unreadable check".into(), unusable(&file.problem));
        let definition = CheckDefinition { id, name, service_id, ..CheckDefinition::default() };
        directory.replace(&file, &definition, &reason);
        persisted.reasons.insert(definition.id.clone(), reason);
        persisted.checks.push(definition);
    }
    let (mut batch, mut ttl_starts) = (Batch::default(), Vec::new());
    for (id, check) in files {
        ttl_starts.extend(check.ttl_start.map(|it| (id.clone(), it)));
        if let Some(bytes) = check.rewritten {
            batch.insert(CHECKS, &id, Some(bytes), true);
        }
        if !check.reason.is_empty() {
            persisted.reasons.insert(id, check.reason);
        }
        persisted.checks.push(check.definition);
    }
    // Errors are logged, and the old form is good enough for this program.
    let _ = batch.write(directory.data_dir);
    ttl_starts
}

/// Returns the ids of check and service for each unreadable file that is named after a likely check of a persisted service.
fn guess_ids(files: &[Unreadable], persisted: &PersistedState) -> BTreeMap<String, (Text, Text)> {
    let mut found = BTreeMap::new();
    let names: BTreeSet<&String> = files.iter().map(|file| &file.name).collect();
    for (service, defined) in persisted.defined_checks.iter().filter(|_| !names.is_empty()) {
        let numbered = (1..=GUESSED_CHECKS_MAX).map(|it| format!("{DERIVED_CHECK}{service}:{it}"));
        let plain = [DERIVED_CHECK, SERVICE_MAINTENANCE].map(|it| format!("{it}{service}"));
        for id in numbered.chain(plain).map(Text::from).chain(defined.iter().cloned()) {
            let own = [file_name(&id), HEXLOWER.encode(digest(&SHA256, &id).as_ref())];
            for name in own.into_iter().filter(|name| names.contains(name)) {
                found.insert(name, (id.clone(), service.clone()));
            }
        }
    }
    found
}

/// The directory of the services, the checks or their states.
struct Directory<'a> {
    data_dir: &'a Path,
    name: &'static str,
}

/// The content of a [`Directory`].
struct Listing<T> {
    /// The content of the usable files by id.
    files: BTreeMap<Text, T>,
    unreadable: Vec<Unreadable>,
}

/// A file that can't be read, with what is left of a check's ids.
#[derive(Default)]
struct Unreadable {
    name: String,
    /// Quotes nothing from the file, which may contain secrets.
    problem: String,
    check_id: Option<Text>,
    service_id: Option<Text>,
    /// Its path in `damaged/`, if it could be moved there.
    moved_to: Option<PathBuf>,
}

impl Directory<'_> {
    fn path(&self, file: &str) -> PathBuf {
        self.data_dir.join(self.name).join(file)
    }

    /// Reads the files, and names each after its id. Those that can't be used are moved to `damaged/`.
    fn read<T>(&self, parse: impl Fn(&[u8]) -> Result<(Text, T), FileError>) -> Listing<T> {
        let mut unreadable = Vec::new();
        let names = self.file_names().unwrap_or_else(|error| {
            let problem = format!("cannot list {}/: {error}", self.name);
            tracing::error!("{}: {problem}", self.data_dir.display());
            unreadable.push(Unreadable { name: "all".into(), problem, ..Unreadable::default() });
            Vec::new()
        });
        let mut found = BTreeMap::new();
        for name in names {
            let mut bytes = Vec::new();
            let parsed = read_limited(&self.path(&name), FILE_BYTES_MAX).and_then(|read| {
                bytes = read;
                inspect_foreign_fields(&bytes)?;
                parse(&bytes)
            });
            match parsed {
                Ok((id, value)) => self.keep_latest(&mut found, id, (name, value)),
                Err(problem @ FileError::Tenancy(..)) => drop(self.quarantine(&name, &problem)),
                Err(problem) => unreadable.push(Unreadable {
                    moved_to: self.quarantine(&name, &problem),
                    problem: match problem {
                        FileError::Json(_) => format!("the file {}/{name} is damaged", self.name),
                        problem => format!("cannot read {}/{name}: {problem}", self.name),
                    },
                    name,
                    check_id: salvage(&bytes, "CheckID").filter(|id| !id.is_empty()),
                    service_id: salvage(&bytes, "ServiceID"),
                }),
            }
        }
        let files = found.into_iter().map(|(id, (name, value))| {
            self.rename(&name, &file_name(&id));
            (id, value)
        });
        Listing { files: files.collect(), unreadable }
    }

    /// Returns the sorted names of the files that are named by a hash, and removes unfinished ones, which Consul would load.
    fn file_names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.path("")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                continue;
            }
            let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
            let digits = name.bytes().take_while(u8::is_ascii_hexdigit).count();
            let has_hash = matches!(digits, 32 | 64);
            let is_unfinished = has_hash && path.extension().is_some_and(|it| it == "tmp");
            if has_hash && digits == name.len() && names.len() < ITEMS_MAX {
                names.push(name);
            } else if !is_unfinished || fs::remove_file(&path).is_err() {
                tracing::warn!("ignoring unknown file {}", path.display());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Adds a file. Of two with one id, the older one is moved aside: it would return after a deregistration.
    fn keep_latest<T>(&self, found: &mut BTreeMap<Text, (String, T)>, id: Text, new: (String, T)) {
        let rank = |name: &str| {
            let modified = fs::metadata(self.path(name)).and_then(|it| it.modified());
            (modified.unwrap_or(SystemTime::UNIX_EPOCH), name == file_name(&id))
        };
        let mut latest = new;
        if let Some(mut other) = found.remove(&id) {
            if rank(&other.0) > rank(&latest.0) {
                std::mem::swap(&mut other, &mut latest);
            }
            self.quarantine(&other.0, &FileError::Superseded(id.clone()));
        }
        found.insert(id, latest);
    }

    fn rename(&self, from: &str, to: &str) {
        if from == to {
            return;
        }
        let (from, to) = (self.path(from), self.path(to));
        let is_taken = to.exists().then(|| Err(io::ErrorKind::AlreadyExists.into()));
        if let Err(error) = is_taken.unwrap_or_else(|| fs::rename(&from, &to)) {
            tracing::error!("cannot rename {} to {}: {error}", from.display(), to.display());
        }
    }

    /// Moves a file to `damaged/` for inspection, and returns its new path.
    fn quarantine(&self, name: &str, problem: &FileError) -> Option<PathBuf> {
        let from = self.path(name);
        let to =
            self.data_dir.join(DAMAGED).join(format!("{}-{name}", self.name.replace('/', "-")));
        let moved = create_parents(&to).and_then(|()| fs::rename(&from, &to));
        let outcome = match &moved {
            Ok(()) => format!("moved it to {}", to.display()),
            Err(error) => format!("cannot move it to {DAMAGED}/: {error}"),
        };
        tracing::error!("cannot use {}: {problem}; {outcome}", from.display());
        moved.ok().map(|()| to)
    }

    /// Persists the check that stands for a file that was moved aside. If that fails, the file returns for the next start.
    fn replace(&self, file: &Unreadable, definition: &CheckDefinition, reason: &Text) {
        let Some(moved_to) = &file.moved_to else { return };
        let check = Check {
            check_id: definition.id.clone(),
            service_id: definition.service_id.clone(),
            output: reason.clone(),
            ..Check::default()
        };
        let mut batch = Batch::default();
        batch.insert(CHECKS, &definition.id, Some(check_json(&check, definition)), true);
        if batch.write(self.data_dir).is_err() {
            let _ = fs::rename(moved_to, self.path(&file.name));
        }
    }
}

/// Refuses a file from a namespace or partition of Consul Enterprise, whose id could be that of another registration.
/// Warns of a service that loses its part in the mesh.
fn inspect_foreign_fields(bytes: &[u8]) -> Result<(), FileError> {
    let file: Value = serde_json::from_slice(bytes)?;
    let service = &file["Service"];
    for owner in [service, &file["Check"], &file] {
        for key in ["Namespace", "Partition"] {
            let name = owner[key].as_str().unwrap_or_default();
            if !name.is_empty() && !name.eq_ignore_ascii_case("default") {
                return Err(FileError::Tenancy(key, name.to_owned()));
            }
        }
    }
    if service["Connect"]["Native"] == true {
        tracing::warn!("ignoring Connect of service {}: there is no service mesh", service["ID"]);
    }
    Ok(())
}
