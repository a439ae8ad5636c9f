//! Simulated disk that loses or tears unsynced writes, fills up and fails.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::Trace;
use crate::checkpoint;
use crate::disk::{Disk, File, Workers};
use crate::log::record::SECTOR;
use crate::log::segment;

/// Storage medium that survives crashes. [`Storage::attach`] returns a disk for one run of a server.
#[derive(Clone, Debug)]
pub struct Storage {
    medium: Arc<Mutex<Medium>>,
}

#[derive(Debug)]
struct Medium {
    name: String,
    rng: ChaCha8Rng,
    trace: Trace,
    /// Number of the current run. Handles of earlier runs return errors.
    run: u64,
    next_file: u64,
    files: BTreeMap<u64, Content>,
    directory: BTreeMap<String, u64>,
    /// The directory at its last sync, and the changes since, in order.
    durable_directory: BTreeMap<String, u64>,
    changes: Vec<Change>,
    fault: DiskFault,
    /// Crash that follows after this number of further changes.
    crash_point: Option<(u64, Crash)>,
    /// The size from which the next write to the log is torn.
    tears_from: Option<usize>,
    /// Whether a write was torn. No sync ends in this run.
    has_torn_write: bool,
    sync_delay: RangeInclusive<Duration>,
    /// The bytes per second, and the time at which all writes so far have reached the medium.
    bandwidth: Option<(u32, Instant)>,
    /// The bytes that all files together may take.
    capacity: Option<u64>,
}

/// How a run of a server ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. All writes survive, synced or not.
    Killed,
    /// Power is lost, see [`Storage::crash`].
    PowerLost {
        /// Whether unsynced writes may survive in part.
        may_tear: bool,
    },
}

/// Fault of a simulated disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    /// No fault.
    #[default]
    None,
    /// Every sync fails. The unsynced data stays readable, and later syncs treat it as synced, as the kernel does.
    SyncFails,
    /// Syncs hang until the fault is removed or the server crashes.
    SyncStalls,
    /// Every write fails for lack of space, also within a file, as on a file system that copies on write.
    /// [`Storage::set_capacity`] fills other disks.
    Full,
}

#[derive(Debug, Default)]
struct Content {
    durable: Vec<u8>,
    current: Vec<u8>,
    /// Changes since the last sync.
    pending: Vec<Pending>,
    /// Shared with each open handle.
    handles: Arc<()>,
}

#[derive(Debug)]
enum Pending {
    Write { offset: usize, bytes: Vec<u8> },
    SetLen(usize),
}

#[derive(Clone, Debug)]
enum Change {
    Put(String, u64),
    Remove(String),
}

/// Maximum size of a file. A larger one is a bug in the simulation.
const FILE_MAX: u64 = 1 << 30;

impl Storage {
    /// Creates an empty storage medium.
    pub fn new(name: &str, seed: u64, trace: Trace) -> Self {
        let medium = Medium {
            name: String::from(name),
            rng: ChaCha8Rng::seed_from_u64(seed),
            trace,
            run: 0,
            next_file: 0,
            files: BTreeMap::new(),
            directory: BTreeMap::new(),
            durable_directory: BTreeMap::new(),
            changes: Vec::new(),
            fault: DiskFault::None,
            crash_point: None,
            tears_from: None,
            has_torn_write: false,
            sync_delay: Duration::ZERO..=Duration::from_millis(3),
            bandwidth: None,
            capacity: None,
        };
        Self { medium: Arc::new(Mutex::new(medium)) }
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        self.medium.lock()
    }

    /// Returns the disk for the next run of the server.
    pub fn attach(&self) -> SimDisk {
        let life = self.medium().run;
        SimDisk { storage: self.clone(), run: life }
    }

    /// Simulates a power loss: unsynced writes may be lost, with `may_tear` sector by sector. Disks that were attached
    /// before return errors.
    pub fn crash(&self, may_tear: bool) {
        self.medium().crash(may_tear);
    }

    /// Simulates the kill of the process: all writes survive, synced or not. Disks that were attached before return errors.
    pub fn kill(&self) {
        self.medium().kill();
    }

    /// Schedules a crash after this number of further changes. Each write, sync, creation, rename and removal is a change.
    pub fn crash_after(&self, changes: u64, death: Crash) {
        self.medium().crash_point = Some((changes, death));
    }

    /// Whether the crash that [`crash_after`](Self::crash_after) scheduled is still pending.
    pub fn is_crash_pending(&self) -> bool {
        self.medium().crash_point.is_some()
    }

    /// Tears the next write of at least this many bytes to the log, or none. Syncs then hang until the server crashes.
    pub fn tear_next_write(&self, bytes_min: Option<usize>) {
        // Such a write has at least two sectors.
        self.medium().tears_from = bytes_min.map(|bytes| bytes.max(SECTOR + 1));
    }

    /// Whether [`tear_next_write`](Self::tear_next_write) has torn a write of this run.
    pub fn has_torn_write(&self) -> bool {
        self.medium().has_torn_write
    }

    /// Sets or removes a fault.
    pub fn set_fault(&self, fault: DiskFault) {
        self.medium().fault = fault;
    }

    /// Makes syncs hang, unless the disk has another fault.
    pub fn stall(&self) {
        let mut medium = self.medium();
        if medium.fault == DiskFault::None {
            medium.fault = DiskFault::SyncStalls;
        }
    }

    /// Ends the fault that [`stall`](Self::stall) began.
    pub fn unstall(&self) {
        let mut medium = self.medium();
        if medium.fault == DiskFault::SyncStalls {
            medium.fault = DiskFault::None;
        }
    }

    /// Sets the maximum duration of a sync.
    pub fn set_sync_delay_max(&self, delay: Duration) {
        self.set_sync_delay(Duration::ZERO..=delay);
    }

    /// Sets the minimum and the maximum duration of a sync.
    pub fn set_sync_delay(&self, delay: RangeInclusive<Duration>) {
        self.medium().sync_delay = delay;
    }

    /// Sets or removes a limit in bytes per second. A sync then also waits for all earlier writes, to any file.
    pub fn set_bandwidth(&self, bytes: Option<u32>) {
        self.medium().bandwidth = bytes.map(|bytes| (bytes.max(1), Instant::now()));
    }

    /// Sets or removes the bytes that all files together may take. A file can't grow beyond that; it can be overwritten.
    ///
    /// Unlike a fault, the limit outlasts a crash. A capacity of [`used_bytes`](Self::used_bytes) is a disk that another
    /// program has filled once, and one of 0 is a disk on which that program also takes all space that is freed.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.medium().capacity = bytes;
    }

    /// Returns the size of all files that have a name or are open.
    pub fn used_bytes(&self) -> u64 {
        self.medium().used_bytes()
    }

    /// Flips the bits of `mask` in one byte of a file. Returns false if the byte doesn't exist.
    pub fn damage(&self, name: &str, offset: usize, mask: u8) -> bool {
        let mut medium = self.medium();
        let Some(file) = medium.directory.get(name).copied() else {
            return false;
        };
        let Some(content) = medium.files.get_mut(&file) else {
            return false;
        };
        for bytes in [&mut content.durable, &mut content.current] {
            match bytes.get_mut(offset) {
                Some(byte) => *byte ^= mask,
                None => return false,
            }
        }
        true
    }

    /// Damages the newest record of the log, synced or not, which a server with peers must survive. Returns false if there
    /// is no record.
    pub fn damage_newest_record(&self) -> bool {
        let newest = {
            let medium = self.medium();
            let mut names = medium.directory.keys().rev();
            names.find(|name| segment::sequence_of(name).is_some()).cloned()
        };
        let Some(name) = newest else { return false };
        let bytes = self.read(&name).unwrap_or_default();
        match bytes.iter().rposition(|byte| *byte != 0) {
            Some(offset) if offset >= segment::SEGMENT_HEADER => self.damage(&name, offset, 0x80),
            Some(_) | None => false,
        }
    }

    /// Flips a random bit in a log segment or a checkpoint. Returns false if there is none.
    pub fn flip_random_bit(&self) -> bool {
        let target = {
            let mut guard = self.medium();
            let medium = &mut *guard;
            let files = medium.directory.iter();
            let files: Vec<(String, u64)> = files
                .filter(|(name, _)| {
                    segment::sequence_of(name).is_some() || checkpoint::entry_of(name).is_some()
                })
                .map(|(name, file)| (name.clone(), *file))
                .collect();
            if files.is_empty() {
                return false;
            }
            let (name, file) = &files[medium.rng.random_range(0..files.len())];
            let content = medium.files.get(file);
            let bytes = content.map_or(&[][..], |content| &content.current);
            // Half of the time within the written part, since most of a segment is zeros.
            let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
            let end = if medium.rng.random_bool(0.5) { written } else { bytes.len() };
            if end == 0 || bytes.is_empty() {
                return false;
            }
            let offset = medium.rng.random_range(0..end.min(bytes.len()));
            (name.clone(), offset, 1 << medium.rng.random_range(0..8))
        };
        let (name, offset, mask) = target;
        self.damage(&name, offset, mask)
    }

    /// Truncates a file. Returns false if there is none.
    pub fn truncate(&self, name: &str, len: usize) -> bool {
        let mut medium = self.medium();
        let Some(file) = medium.directory.get(name).copied() else {
            return false;
        };
        let Some(content) = medium.files.get_mut(&file) else {
            return false;
        };
        content.durable.truncate(len);
        content.current.truncate(len);
        content.pending.clear();
        true
    }

    /// Removes a file durably, without an operation of the server. Returns false if there is none.
    pub fn remove_file(&self, name: &str) -> bool {
        let mut medium = self.medium();
        medium.durable_directory.remove(name);
        medium.changes.retain(|change| !matches!(change, Change::Put(put, _) if put == name));
        medium.directory.remove(name).is_some()
    }

    /// Removes the newest log segment. Returns false if there is none.
    pub fn remove_newest_segment(&self) -> bool {
        let newest = self.segments().pop();
        newest.is_some_and(|name| self.remove_file(&name))
    }

    /// Returns the names of the log segments, oldest first.
    pub fn segments(&self) -> Vec<String> {
        let medium = self.medium();
        let names = medium.directory.keys();
        names.filter(|name| segment::sequence_of(name).is_some()).cloned().collect()
    }

    /// Writes a file durably, without an operation of the server.
    pub fn write(&self, name: &str, bytes: &[u8]) {
        let mut medium = self.medium();
        let file = medium.next_file;
        medium.next_file += 1;
        let content =
            Content { durable: bytes.to_vec(), current: bytes.to_vec(), ..Content::default() };
        medium.files.insert(file, content);
        medium.directory.insert(String::from(name), file);
        medium.durable_directory.insert(String::from(name), file);
    }

    /// Returns the content of a file.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let medium = self.medium();
        let file = medium.directory.get(name)?;
        Some(medium.files.get(file)?.current.clone())
    }

    /// Returns an independent copy, with all writes synced.
    pub fn fork(&self) -> Self {
        let (name, trace, next_file, directory, files) = {
            let medium = self.medium();
            let synced = |bytes: &Vec<u8>| Content {
                durable: bytes.clone(),
                current: bytes.clone(),
                ..Content::default()
            };
            let files = medium.files.iter().map(|(file, it)| (*file, synced(&it.current)));
            let (name, trace) = (medium.name.clone(), medium.trace.clone());
            (name, trace, medium.next_file, medium.directory.clone(), files.collect())
        };
        let copy = Self::new(&name, 0, trace);
        {
            let mut forked = copy.medium();
            (forked.next_file, forked.files) = (next_file, files);
            (forked.durable_directory, forked.directory) = (directory.clone(), directory);
        }
        copy.set_sync_delay_max(Duration::ZERO);
        copy
    }
}

impl Medium {
    fn used_bytes(&self) -> u64 {
        let takes_space = |(file, content): &(&u64, &Content)| {
            Arc::strong_count(&content.handles) > 1 || self.directory.values().any(|it| it == *file)
        };
        self.files.iter().filter(takes_space).map(|(_, it)| it.current.len() as u64).sum()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used_bytes()))
    }

    /// Fails if there is no space for a file to reach this length.
    fn check_growth(&self, file: u64, len: usize) -> io::Result<()> {
        let growth = len.saturating_sub(self.files.get(&file).map_or(0, |it| it.current.len()));
        if growth > 0 && self.free_bytes().is_some_and(|free| free < growth as u64) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Counts a change, and crashes the server if a scheduled crash is due.
    fn count_change(&mut self) -> io::Result<()> {
        match &mut self.crash_point {
            None => return Ok(()),
            Some((left @ 1.., _)) => {
                *left -= 1;
                return Ok(());
            }
            Some((0, _)) => {}
        }
        match self.crash_point.take() {
            Some((_, Crash::PowerLost { may_tear })) => self.crash(may_tear),
            Some((_, Crash::Killed)) => self.kill(),
            None => {}
        }
        Err(crashed())
    }

    /// Returns what a write leaves in a file. A torn one lacks a sector, and either all after it or none.
    fn written(&mut self, file: u64, offset: usize, bytes: &[u8]) -> Vec<u8> {
        let mut written = bytes.to_vec();
        let is_log =
            |(name, it): (&String, &u64)| *it == file && segment::sequence_of(name).is_some();
        if self.tears_from.is_some_and(|it| bytes.len() >= it) && self.directory.iter().any(is_log)
        {
            (self.tears_from, self.has_torn_write) = (None, true);
            let sector = (offset + self.rng.random_range(0..bytes.len())) / SECTOR * SECTOR;
            let is_hole = self.rng.random_bool(0.5);
            let end = if is_hole { bytes.len().min(sector + SECTOR - offset) } else { bytes.len() };
            written[sector.saturating_sub(offset)..end].fill(0);
        }
        written
    }

    fn kill(&mut self) {
        self.run += 1;
        self.fault = DiskFault::None;
        (self.tears_from, self.has_torn_write) = (None, false);
    }

    fn crash(&mut self, may_tear: bool) {
        self.kill();
        // A file system with a journal keeps directory changes in order.
        let kept = self.rng.random_range(0..=self.changes.len());
        for change in self.changes.drain(..).take(kept) {
            change.apply(&mut self.durable_directory);
        }
        self.changes.clear();
        self.directory.clone_from(&self.durable_directory);
        let named: Vec<u64> = self.directory.values().copied().collect();
        self.files.retain(|file, _| named.contains(file));
        for content in self.files.values_mut() {
            content.crash(may_tear, &mut self.rng);
        }
        self.trace.event("crash", &[self.name.as_bytes()]);
    }
}

impl Change {
    fn apply(self, directory: &mut BTreeMap<String, u64>) {
        match self {
            Self::Put(name, file) => {
                directory.insert(name, file);
            }
            Self::Remove(name) => {
                directory.remove(&name);
            }
        }
    }
}

impl Content {
    fn crash(&mut self, may_tear: bool, rng: &mut ChaCha8Rng) {
        let outcome = rng.random_range(0..3);
        for pending in std::mem::take(&mut self.pending) {
            match (outcome, pending) {
                (0, _) => break,
                (1, pending) => pending.apply(&mut self.durable),
                (_, Pending::SetLen(len)) => Pending::SetLen(len).apply(&mut self.durable),
                (_, Pending::Write { offset, bytes }) if may_tear => {
                    let mut start = 0;
                    while start < bytes.len() {
                        // Sectors are aligned in the file.
                        let end = (SECTOR - (offset + start) % SECTOR + start).min(bytes.len());
                        if rng.random_bool(0.5) {
                            let bytes = bytes[start..end].to_vec();
                            Pending::Write { offset: offset + start, bytes }
                                .apply(&mut self.durable);
                        }
                        start = end;
                    }
                }
                (_, Pending::Write { .. }) => break,
            }
        }
        self.current.clone_from(&self.durable);
    }
}

impl Pending {
    fn apply(self, content: &mut Vec<u8>) {
        match self {
            // Zeroed pages cost nothing until they are written, and a reserve never is.
            Self::SetLen(len) if content.is_empty() => *content = vec![0; len],
            Self::SetLen(len) if len <= content.len() => content.truncate(len),
            Self::SetLen(len) => content.extend_from_slice(&vec![0; len - content.len()]),
            Self::Write { offset, bytes } => {
                let end = offset + bytes.len();
                if content.len() < end {
                    content.resize(end, 0);
                }
                content[offset..end].copy_from_slice(&bytes);
            }
        }
    }
}

/// Simulated disk for one run of a server.
#[derive(Clone, Debug)]
pub struct SimDisk {
    storage: Storage,
    run: u64,
}

impl SimDisk {
    fn medium(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = self.storage.medium();
        if medium.run == self.run { Ok(medium) } else { Err(crashed()) }
    }

    /// Locks the medium for a change of any kind.
    fn changeable(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let mut medium = self.medium()?;
        medium.count_change()?;
        Ok(medium)
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = self.changeable()?;
        if medium.fault == DiskFault::Full {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(medium)
        }
    }
}

fn crashed() -> io::Error {
    io::Error::other("the server has crashed")
}

fn missing(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"))
}

impl Disk for SimDisk {
    fn lock(&self) -> io::Result<()> {
        self.medium().map(drop)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.medium()?.directory.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = *self.medium()?.directory.get(name).ok_or_else(|| missing(name))?;
        Ok(Arc::new(SimFile::new(self, file)))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut medium = self.writable()?;
        let file = medium.next_file;
        medium.next_file += 1;
        medium.files.insert(file, Content::default());
        medium.directory.insert(String::from(name), file);
        medium.changes.push(Change::Put(String::from(name), file));
        drop(medium);
        Ok(Arc::new(SimFile::new(self, file)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut medium = self.changeable()?;
        medium.directory.remove(name).ok_or_else(|| missing(name))?;
        medium.changes.push(Change::Remove(String::from(name)));
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut medium = self.changeable()?;
        let file = medium.directory.remove(from).ok_or_else(|| missing(from))?;
        medium.directory.insert(String::from(to), file);
        medium.changes.push(Change::Put(String::from(to), file));
        medium.changes.push(Change::Remove(String::from(from)));
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut medium = self.changeable()?;
        if medium.fault == DiskFault::SyncFails {
            return Err(io::Error::other("the simulated disk fails"));
        }
        let directory = medium.directory.clone();
        // Frees the files that are removed and closed.
        medium.files.retain(|file, content| {
            Arc::strong_count(&content.handles) > 1 || directory.values().any(|named| named == file)
        });
        medium.durable_directory = directory;
        medium.changes.clear();
        Ok(())
    }

    fn location(&self) -> String {
        self.storage.medium().name.clone()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.storage.medium().free_bytes()
    }

    fn workers(&self) -> Workers {
        Workers::Tasks
    }

    fn is_stalled(&self) -> bool {
        let medium = self.storage.medium();
        medium.run == self.run && (medium.fault == DiskFault::SyncStalls || medium.has_torn_write)
    }

    fn sync_delay(&self) -> Duration {
        let mut medium = self.storage.medium();
        let (least, most) = medium.sync_delay.clone().into_inner();
        let most = u64::try_from(most.saturating_sub(least).as_micros()).unwrap_or(u64::MAX);
        let latency = if most == 0 { 0 } else { medium.rng.random_range(0..=most) };
        let backlog = medium.bandwidth.map(|(_, idle_at)| idle_at - Instant::now());
        least + Duration::from_micros(latency) + backlog.unwrap_or_default()
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    file: u64,
    _handle: Option<Arc<()>>,
}

impl SimFile {
    fn new(disk: &SimDisk, file: u64) -> Self {
        let handle = disk.storage.medium().files.get(&file).map(|it| Arc::clone(&it.handles));
        Self { disk: disk.clone(), file, _handle: handle }
    }

    fn with<T>(&self, access: impl FnOnce(&mut Content) -> T) -> io::Result<T> {
        let mut medium = self.disk.medium()?;
        // A removed file stays readable while it is open, until the next crash.
        let content = medium.files.get_mut(&self.file).ok_or_else(|| missing("any more"))?;
        Ok(access(content))
    }
}

fn checked_offset(offset: u64, len: usize) -> io::Result<usize> {
    let end = offset.checked_add(len as u64).filter(|end| *end <= FILE_MAX);
    let start = end.and_then(|_| usize::try_from(offset).ok());
    start.ok_or_else(|| io::ErrorKind::FileTooLarge.into())
}

impl File for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|content| content.current.len() as u64)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let start = checked_offset(offset, out.len())?;
        self.with(|content| match content.current.get(start..start + out.len()) {
            Some(bytes) => {
                out.copy_from_slice(bytes);
                Ok(())
            }
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        })?
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = checked_offset(offset, bytes.len())?;
        let mut medium = self.disk.writable()?;
        medium.check_growth(self.file, offset + bytes.len())?;
        if let Some((rate, idle_at)) = &mut medium.bandwidth {
            *idle_at =
                Instant::now().max(*idle_at) + Duration::from_secs(bytes.len() as u64) / *rate;
        }
        let position = (offset as u64).to_le_bytes();
        medium.trace.event("write", &[medium.name.as_bytes(), &position, bytes]);
        let bytes = medium.written(self.file, offset, bytes);
        drop(medium);
        self.with(|content| {
            Pending::Write { offset, bytes: bytes.clone() }.apply(&mut content.current);
            content.pending.push(Pending::Write { offset, bytes });
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = checked_offset(len, 0)?;
        self.disk.writable()?.check_growth(self.file, len)?;
        self.with(|content| {
            Pending::SetLen(len).apply(&mut content.current);
            content.pending.push(Pending::SetLen(len));
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let fails = {
            let medium = self.disk.changeable()?;
            medium.trace.event("sync", &[medium.name.as_bytes()]);
            medium.fault == DiskFault::SyncFails
        };
        if fails {
            self.with(|content| content.pending.clear())?;
            return Err(io::Error::other("the simulated disk fails"));
        }
        self.with(|content| {
            for pending in std::mem::take(&mut content.pending) {
                pending.apply(&mut content.durable);
            }
        })
    }
}
