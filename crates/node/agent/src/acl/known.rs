//! The tokens that the agent has served, with what the servers have last said about each. They are known by their hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use model::{Access, Error, Grant, Index, LastPurges, Permissions, Policy, ResolvedToken, Uuid};
use rpc::TokenHash;
use tokio::time::Instant;

use super::records::{Record, ValidRecord};

/// The number of tokens beside those that the agent holds. The least recently used one is evicted.
pub(super) const TOKENS_MAX: usize = 1024;

/// By how much the use of a token must be later than that in its record, for the record to be written again.
const USE_STEP: Duration = Duration::from_secs(12 * 60 * 60);

/// How long a token is remembered after its recorded use. So it outlasts its copies.
const LIFE: Duration = rpc::copies::AGE_MAX.saturating_add(USE_STEP);

/// The shortest interval between two warnings that no server can be reached.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A token, as resolved by the servers.
#[derive(Clone)]
pub(super) struct KnownToken {
    pub(super) accessor: Option<Uuid>,
    pub(super) permissions: Permissions,
    /// Whether it may do anything because the servers have no access control.
    is_disabled: bool,
    /// Whether a listing of keys needs `list` access.
    pub(super) needs_list: bool,
    /// A number that changes with these rights.
    pub(super) version: u64,
    /// The index of the server that has first named them.
    since: Index,
    /// When the servers are asked again.
    pub(super) expires: Instant,
    /// Whether no server has confirmed it for that time, because none has answered.
    pub(super) is_extended: bool,
    /// When the token itself expires, or when the agent has heard of its end. No outage extends this.
    valid_until: Option<Instant>,
    /// Its last use that is recorded, in seconds since 1970.
    used: u64,
    /// Orders all uses.
    use_number: u64,
    /// The memory of its rules.
    bytes: usize,
}

impl KnownToken {
    /// Converts an answer that has arrived at this time.
    ///
    /// # Errors
    /// [`Error::AclNotFound`] if there is no such token.
    pub(super) fn new(resolved: ResolvedToken, now: Instant) -> Result<Self, Error> {
        let ResolvedToken { grant, ttl, expires_in, accessor, server } = resolved;
        let is_disabled = grant == Grant::Disabled;
        let permissions = grant.permissions(true)?;
        Ok(Self {
            accessor,
            bytes: permissions.memory_bytes(),
            permissions,
            is_disabled,
            needs_list: server.needs_list,
            // Copies on the disk name it, so it differs from each earlier one also after a restart.
            version: u64::try_from(unix_time().as_nanos()).unwrap_or(u64::MAX),
            since: server.index,
            expires: now + ttl,
            is_extended: false,
            valid_until: expires_in.and_then(|rest| now.checked_add(rest)),
            used: unix_time().as_secs(),
            use_number: 0,
        })
    }

    fn ended(accessor: Option<Uuid>, now: Instant) -> Self {
        let grant = Grant::Rules(Policy::new([], Access::Deny));
        let (ttl, expires_in) = (Duration::ZERO, Some(Duration::ZERO));
        let resolved =
            ResolvedToken { grant, ttl, expires_in, accessor, server: Default::default() };
        Self::new(resolved, now).expect("rules always give permissions")
    }

    fn of_record(record: Record, now: Instant) -> Self {
        let Record::Valid(record) = record else { return Self::ended(None, now) };
        let ValidRecord { grant, accessor, needs_list, version, since, expires, used } = *record;
        let expires_in = expires.map(|at| Duration::from_secs(at).saturating_sub(unix_time()));
        let resolved = ResolvedToken {
            grant,
            ttl: Duration::ZERO,
            expires_in,
            accessor,
            server: Default::default(),
        };
        match Self::new(resolved, now) {
            Ok(known) => Self { needs_list, version, since, used, is_extended: true, ..known },
            Err(_) => Self::ended(accessor, now),
        }
    }

    /// Returns what outlasts a restart. It copies the rules.
    pub(super) fn record(&self, now: Instant) -> Record {
        if !self.is_valid(now) {
            return Record::Ended;
        }
        let grant = match self.permissions.as_partly_enforced() {
            _ if self.is_disabled => Grant::Disabled,
            Some(rules) => Grant::PartlyEnforced(rules.clone()),
            None => self.permissions.policy().cloned().map_or(Grant::Everything, Grant::Rules),
        };
        let expires =
            self.valid_until.map(|until| unix_time().saturating_add(until - now).as_secs());
        let Self { accessor, needs_list, version, since, used, .. } = *self;
        Record::Valid(Box::new(ValidRecord {
            grant,
            accessor,
            needs_list,
            version,
            since,
            expires,
            used,
        }))
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.valid_until.is_none_or(|until| now < until)
    }

    fn has_same_rights(&self, other: &Self) -> bool {
        (self.is_disabled, self.needs_list, self.valid_until.is_some())
            == (other.is_disabled, other.needs_list, other.valid_until.is_some())
            && self.permissions == other.permissions
    }
}

/// The known tokens, and the state of the questions about them.
#[derive(Default)]
pub(super) struct Cache {
    tokens: BTreeMap<TokenHash, KnownToken>,
    /// The most memory that the rules of the other tokens take beside a new one.
    bytes_max: usize,
    /// Counts accesses, to find the least recently used token.
    uses: u64,
    /// The tokens of the registrations and of DNS, which are remembered however long ago they were used.
    pub(super) held: BTreeSet<TokenHash>,
    /// The tokens that differ from their records.
    pub(super) unsaved: BTreeSet<TokenHash>,
    /// The last purges that a server has named.
    pub(super) purges: Option<LastPurges>,
    /// How long ACLs are known to be disabled.
    pub(super) disabled_until: Option<Instant>,
    warned_at: Option<Instant>,
    /// The tokens about which a heartbeat has asked, and that lack an answer yet.
    pub(super) asked: BTreeSet<TokenHash>,
    /// How long heartbeats don't wait for such answers, because one was late.
    pub(super) silent_until: Option<Instant>,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Takes the records of the last run. The servers are asked about each before it is used.
    pub(super) fn restore(&mut self, records: BTreeMap<TokenHash, Record>) {
        let now = Instant::now();
        let known =
            records.into_iter().map(|(hash, record)| (hash, KnownToken::of_record(record, now)));
        self.tokens.extend(known);
    }

    pub(super) fn get(&self, hash: TokenHash) -> Option<&KnownToken> {
        self.tokens.get(&hash)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Returns a token, and notes its use.
    pub(super) fn touch(&mut self, hash: TokenHash) -> Option<&mut KnownToken> {
        let (known, now) = (self.tokens.get_mut(&hash)?, unix_time().as_secs());
        self.uses += 1;
        known.use_number = self.uses;
        if now.abs_diff(known.used) > USE_STEP.as_secs() {
            known.used = now;
            self.unsaved.insert(hash);
        }
        Some(known)
    }

    /// Whether the agent knows that a token is revoked or has expired.
    pub(super) fn has_ended(&self, hash: TokenHash) -> bool {
        self.get(hash).is_some_and(|known| !known.is_valid(Instant::now()))
    }

    /// Takes a server's answer, and returns what counts now. A server without a leader can't bring back earlier rules.
    pub(super) fn learn(
        &mut self,
        hash: TokenHash,
        new: KnownToken,
        lacks_leader: bool,
    ) -> KnownToken {
        if let Some(known) = self.tokens.get_mut(&hash).filter(|it| it.is_valid(Instant::now()))
            && (known.has_same_rights(&new) || (lacks_leader && new.since < known.since))
        {
            (known.expires, known.is_extended) = (new.expires, false);
            known.accessor = new.accessor;
            return known.clone();
        }
        self.insert(hash, new.clone());
        new
    }

    /// Notes that the servers don't know a token, and returns whether that is news. Those that the agent has never accepted
    /// take no room, unless it holds them.
    pub(super) fn end(&mut self, hash: TokenHash) -> bool {
        let (known, now) = (self.get(hash), Instant::now());
        let is_news = known.map_or(self.held.contains(&hash), |known| known.is_valid(now));
        if is_news {
            self.insert(hash, KnownToken::ended(known.and_then(|known| known.accessor), now));
        }
        is_news
    }

    /// Notes until when ACLs are known to be disabled, and forgets what the servers have said before that changed.
    pub(super) fn set_disabled(&mut self, until: Option<Instant>) {
        let now = Instant::now();
        self.disabled_until = until;
        self.remove_all(|_, known| match until {
            Some(_) => !known.is_disabled,
            None => known.is_disabled && known.is_valid(now),
        });
    }

    /// Forgets the tokens that nobody has used for days.
    pub(super) fn expire(&mut self) {
        let (now, held) = (unix_time().as_secs(), self.held.clone());
        self.remove_all(|hash, known| {
            !held.contains(hash) && now.abs_diff(known.used) > LIFE.as_secs()
        });
    }

    fn remove_all(&mut self, is_removed: impl Fn(&TokenHash, &KnownToken) -> bool) {
        let removed = self.tokens.extract_if(.., |hash, known| is_removed(hash, known));
        self.unsaved.extend(removed.map(|(hash, _)| hash));
    }

    pub(super) fn remove(&mut self, hash: TokenHash) {
        self.tokens.remove(&hash);
        self.unsaved.insert(hash);
    }

    fn insert(&mut self, hash: TokenHash, known: KnownToken) {
        self.remove(hash);
        let mut bytes: usize = self.tokens.values().map(|other| other.bytes).sum();
        let rank = |held: &BTreeSet<_>, hash: &TokenHash, other: &KnownToken| {
            (held.contains(hash), other.use_number, other.used)
        };
        while (self.tokens.len() >= TOKENS_MAX + self.held.len() || bytes > self.bytes_max)
            && let Some((&idlest, other)) =
                self.tokens.iter().min_by_key(|(hash, other)| rank(&self.held, hash, other))
        {
            bytes -= other.bytes;
            self.remove(idlest);
        }
        self.uses += 1;
        self.tokens.insert(hash, KnownToken { use_number: self.uses, ..known });
    }

    /// Returns true at most once per [`WARNING_INTERVAL`].
    pub(super) fn is_warning_due(&mut self, now: Instant) -> bool {
        let is_due = self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }
}

pub(super) fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
