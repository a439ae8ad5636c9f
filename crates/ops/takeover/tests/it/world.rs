//! A model of both clusters. In each tick a client writes at every side that would acknowledge it.
//!
//! A state is the number of writes in it. So a side has lost a write if it acknowledges one while its number is behind.

use std::collections::BTreeSet;
use std::rc::Rc;

use takeover::{Entry, Log, Phase, Plan, Seen, Server, Servers};

/// The ticks for which one of HashiCorp's servers still leads without a quorum.
const LEASE: u32 = 30;

/// The ticks that either side needs to elect a leader.
const ELECTION: u32 = 3;

/// HashiCorp's Raft directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Theirs {
    term: u64,
    last_term: u64,
    last_index: u64,
    state: u32,
    voters: BTreeSet<usize>,
}

/// Our Raft directory.
#[derive(Debug, Clone)]
pub(crate) struct Ours {
    /// The takeover that has made it.
    id: String,
    pub(crate) last_index: u64,
    pub(crate) entry: Rc<Entry>,
    pub(crate) state: u32,
    /// The term and the state of a staged directory.
    pub(crate) staged: Option<(u64, u32)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Program {
    #[default]
    Theirs,
    Ours,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Host {
    pub(crate) program: Program,
    pub(crate) is_up: bool,
    /// Their directory. While ours exists, it is the one that is kept aside.
    pub(crate) theirs: Theirs,
    pub(crate) ours: Option<Ours>,
    pub(crate) ticket: Option<Rc<Plan>>,
    pub(crate) is_fenced: bool,
    /// Whether the installed program fails to start.
    pub(crate) is_broken: bool,
    released: Vec<String>,
    /// The commit index and the state that their process has.
    pub(crate) applied: (u64, u32),
    /// The tick until which their process considers itself the leader.
    leads_until: u32,
    /// The tick until which it reaches no other server.
    pub(crate) isolated_until: u32,
}

/// Something that happens to a host.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// Its agent is killed, as a step of the takeover.
    Stop,
    Start,
    /// Its agent is killed, and this program is installed.
    Install(Program),
}

#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) now: u32,
    /// The old servers, and then the new machines if there are any.
    pub(crate) hosts: Vec<Host>,
    pub(crate) voters: usize,
    /// The ticks between the stops of two servers, and from a stop to the start.
    pub(crate) delay: u32,
    /// How many of the next servers to stop leave gracefully.
    pub(crate) leaves: usize,
    /// Whether the next installation of our program is broken.
    pub(crate) breaks: bool,
    pub(crate) old_leader: Option<usize>,
    pub(crate) events: Vec<(u32, usize, Event)>,
    /// Our servers that form a majority with a leader.
    pub(crate) quorum: Vec<usize>,
    /// The ticks for which each side has had a majority without a leader.
    electing: [u32; 2],
    acknowledged: u32,
    /// The side that has acknowledged a write in the last tick.
    pub(crate) writer: Option<Program>,
    attempts: u32,
    /// Whether commands print their steps.
    pub(crate) is_traced: bool,
}

pub(crate) fn server(at: usize) -> Server {
    Server { name: format!("s{at}"), id: at.to_string(), address: format!("10.0.0.{at}:8300") }
}

pub(crate) fn position(server: &Server) -> usize {
    server.id.parse().unwrap()
}

impl Ours {
    fn new(id: &str, phase: Phase, plan: Option<Plan>) -> Self {
        let entry = Rc::new(Entry { phase, index: 0, is_restored: false, plan });
        Self { id: id.to_owned(), last_index: 0, entry, state: 0, staged: None }
    }
}

impl World {
    pub(crate) fn new(voters: usize, is_in_place: bool, delay: u32) -> Self {
        let theirs = Theirs { voters: (0..voters).collect(), ..Theirs::default() };
        let mut hosts = vec![Host { is_up: true, theirs, ..Host::default() }; voters];
        let ours = Some(Ours::new("new", Phase::Serving, None));
        let new = Host { program: Program::Ours, is_up: true, ours, ..Host::default() };
        hosts.extend(vec![new; if is_in_place { 0 } else { 3 }]);
        let mut world = Self {
            now: 0,
            hosts,
            voters,
            delay,
            leaves: 0,
            breaks: false,
            old_leader: None,
            events: Vec::new(),
            quorum: Vec::new(),
            electing: [0; 2],
            acknowledged: 0,
            writer: None,
            attempts: 0,
            is_traced: false,
        };
        (0..2 * ELECTION).for_each(|_| world.tick());
        world
    }

    pub(crate) fn is_in_place(&self) -> bool {
        self.hosts.len() == self.voters
    }

    pub(crate) fn runs(&self, at: usize, program: Program) -> bool {
        self.hosts[at].is_up && self.hosts[at].program == program
    }

    pub(crate) fn schedule(&mut self, after: u32, at: usize, event: Event) {
        self.events.push((self.now + after, at, event));
    }

    /// Advances the time, and checks both promises.
    pub(crate) fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        for (_, at, event) in Vec::from_iter(self.events.extract_if(.., |it| it.0 <= now)) {
            match event {
                Event::Stop => self.stop(at),
                Event::Start => self.start(at),
                Event::Install(program) => {
                    self.stop(at);
                    self.hosts[at].program = program;
                    self.hosts[at].is_broken =
                        program == Program::Ours && std::mem::take(&mut self.breaks);
                    self.schedule(self.delay, at, Event::Start);
                }
            }
        }
        let (old, new) = (self.run_theirs(), self.run_ours());
        assert!(old.is_none() || new.is_none(), "both sides acknowledge writes");
        self.writer = old.map(|_| Program::Theirs).or(new.map(|_| Program::Ours));
        if let Some(state) = old.or(new) {
            self.acknowledged += 1;
            assert_eq!(state, self.acknowledged, "{:?} has lost writes", self.writer);
        }
    }

    pub(crate) fn kill(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        (host.is_up, host.applied, host.leads_until) = (false, (0, 0), 0);
        self.old_leader.take_if(|it| *it == at);
    }

    fn stop(&mut self, at: usize) {
        if let Some(leader) = self.old_leader.filter(|it| *it != at)
            && self.leaves > 0
            && self.runs(at, Program::Theirs)
        {
            self.leaves -= 1;
            self.hosts[leader].theirs.voters.remove(&at);
        }
        self.kill(at);
    }

    pub(crate) fn start(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        if host.is_up || host.is_broken {
            return;
        }
        if let Some(plan) = host.ticket.as_ref().filter(|it| !host.released.contains(&it.id))
            && host.program == Program::Ours
            && host.ours.is_none()
        {
            host.ours = Some(Ours::new(&plan.id, Phase::Awaiting, Some(Plan::clone(plan))));
        }
        host.is_up = !host.is_fenced && host.ours.is_some() == (host.program == Program::Ours);
    }

    /// Makes the old leader step down, and the server after it take over.
    pub(crate) fn move_leadership(&mut self) {
        let Some(leader) = self.old_leader.take() else { return };
        self.hosts[leader].leads_until = 0;
        let voters = &self.hosts[leader].theirs.voters;
        let next =
            (0..self.voters).find(|it| *it != leader && voters.contains(it) && self.can_win(*it));
        next.into_iter().for_each(|it| self.elect(it));
    }

    /// Returns the old servers that a server reaches, with itself.
    fn peers(&self, of: usize) -> impl Iterator<Item = usize> {
        let is_connected = |at: usize| self.hosts[at].isolated_until <= self.now;
        (0..self.voters).filter(move |it| {
            self.runs(*it, Program::Theirs) && (*it == of || is_connected(*it) && is_connected(of))
        })
    }

    /// Whether a majority would vote for an old server (section 5.4.1 of the Raft paper).
    fn can_win(&self, at: usize) -> bool {
        let last = |at: usize| (self.hosts[at].theirs.last_term, self.hosts[at].theirs.last_index);
        let voters = &self.hosts[at].theirs.voters;
        let votes = self.peers(at).filter(|it| voters.contains(it) && last(*it) <= last(at));
        self.runs(at, Program::Theirs) && voters.contains(&at) && 2 * votes.count() > voters.len()
    }

    fn elect(&mut self, at: usize) {
        let term = self.peers(at).map(|it| self.hosts[it].theirs.term).max().unwrap() + 1;
        (self.hosts[at].theirs.term, self.old_leader) = (term, Some(at));
    }

    /// Commits a write at the old servers if they can, and returns their state with it.
    fn run_theirs(&mut self) -> Option<u32> {
        if self.old_leader.is_none_or(|it| !self.can_win(it)) {
            self.old_leader = None;
            let candidate = (0..self.voters).rev().find(|it| self.can_win(*it));
            self.electing[0] = if candidate.is_some() { self.electing[0] + 1 } else { 0 };
            self.elect(candidate.filter(|_| self.electing[0] > ELECTION)?);
        }
        self.electing[0] = 0;
        let leader = self.old_leader?;
        let peers = Vec::from_iter(self.peers(leader));
        let theirs = &mut self.hosts[leader].theirs;
        let before = (theirs.last_index, theirs.state);
        (theirs.last_term, theirs.last_index, theirs.state) =
            (theirs.term, before.0 + 1, before.1 + 1);
        theirs.voters.extend(&peers);
        let theirs = theirs.clone();
        for at in peers {
            // Followers learn of a commit only with the next entry.
            let host = &mut self.hosts[at];
            (host.theirs, host.applied, host.leads_until) = (theirs.clone(), before, 0);
        }
        let host = &mut self.hosts[leader];
        (host.applied, host.leads_until) = ((theirs.last_index, theirs.state), self.now + LEASE);
        Some(theirs.state)
    }

    /// Commits a write at our servers if they can and may, and returns their state with it.
    fn run_ours(&mut self) -> Option<u32> {
        let size = if self.is_in_place() { self.voters } else { 3 };
        let id = |at: usize| self.ours(at).map(|it| &it.id);
        let all = || (0..self.hosts.len()).filter(|it| id(*it).is_some());
        let majority = all()
            .map(|at| Vec::from_iter(all().filter(|it| id(*it) == id(at))))
            .find(|it| 2 * it.len() > size);
        self.electing[1] = if majority.is_some() { self.electing[1] + 1 } else { 0 };
        self.quorum = majority.filter(|_| self.electing[1] > ELECTION).unwrap_or_default();
        let mut state = None;
        self.commit(&mut |ours| {
            if ours.entry.index == 0 && ours.entry.phase == Phase::Awaiting {
                Rc::make_mut(&mut ours.entry).index = ours.last_index;
            }
            // No client knows the new machines before a takeover.
            if ours.entry.phase == Phase::Serving && ours.entry.index > 0 {
                ours.state += 1;
                state = Some(ours.state);
            }
        });
        state
    }

    /// Returns the directory of our server, if that runs.
    pub(crate) fn ours(&self, at: usize) -> Option<&Ours> {
        self.hosts[at].ours.as_ref().filter(|_| self.hosts[at].is_up)
    }

    /// Returns the directory of our leader.
    pub(crate) fn leader(&self) -> Option<&Ours> {
        let quorum = self.quorum.iter().map(|it| self.ours(*it)).collect::<Option<Vec<_>>>()?;
        // Among equals the first one wins, whose ticket knows least.
        quorum.into_iter().rev().max_by_key(|it| it.last_index)
    }

    /// Appends to our log. Returns whether there is a leader.
    pub(crate) fn commit(&mut self, change: &mut dyn FnMut(&mut Ours)) -> bool {
        let Some(mut latest) = self.leader().cloned() else { return false };
        latest.last_index += 1;
        change(&mut latest);
        for at in &self.quorum {
            let ours = self.hosts[*at].ours.as_mut().unwrap();
            (ours.last_index, ours.state) = (latest.last_index, latest.state);
            ours.entry = Rc::clone(&latest.entry);
        }
        true
    }

    /// Returns the Raft directory of a way back.
    pub(crate) fn converted(&self, term: u64, state: u32) -> Theirs {
        Theirs {
            term,
            last_term: term,
            last_index: state.into(),
            state,
            voters: (0..self.voters).collect(),
        }
    }

    /// Releases our server, with the checks that it makes itself. Returns whether it has agreed.
    pub(crate) fn release(&mut self, at: usize, term: Option<u64>) -> bool {
        let Some(ours) = self.ours(at).cloned() else { return false };
        match (ours.entry.phase, term, ours.staged) {
            (Phase::Awaiting, None, _) => {}
            (Phase::HandedBack, Some(term), Some(staged)) if staged.0 == term => {
                self.hosts[at].theirs = self.converted(term, staged.1);
            }
            _ => return false,
        }
        self.kill(at);
        let host = &mut self.hosts[at];
        (host.ours, host.ticket) = (None, None);
        host.released.push(ours.id);
        true
    }

    /// Returns a new plan if the checks pass: all old servers are voters and run, and the new ones are not in use.
    pub(crate) fn check(&mut self) -> Option<Plan> {
        let leader = self.old_leader.filter(|it| self.peers(*it).count() == self.voters)?;
        let is_unused = |it: &Ours| it.entry.index == 0 || it.entry.phase != Phase::Serving;
        if !self.is_in_place() && !self.leader().is_some_and(is_unused) {
            return None;
        }
        self.attempts += 1;
        let followers = (0..self.voters).filter(|it| *it != leader).map(server).collect();
        let term = self.hosts[leader].theirs.term;
        Some(Plan {
            id: self.attempts.to_string(),
            is_in_place: self.is_in_place(),
            servers: Servers { leader: server(leader), followers, term, saved: 0 },
            ..Plan::default()
        })
    }

    /// Returns what a command sees at an old server's address.
    pub(crate) fn look(&self, at: usize, plan: &Plan) -> Seen {
        let host = &self.hosts[at];
        if let Some(ours) = self.ours(at) {
            let staged_term = ours.staged.map_or(0, |it| it.0);
            Seen::Ours { entry: Box::new(Entry::clone(&ours.entry)), staged_term }
        } else if !host.is_up {
            Seen::Silent
        } else if !self.is_in_place() && at != position(&plan.servers.leader) {
            Seen::Listening
        } else {
            Seen::Old(Log {
                is_leader: host.leads_until > self.now,
                term: host.theirs.term,
                last_term: host.theirs.last_term,
                committed: host.applied.0,
                has_applied: true,
                voters: host.theirs.voters.iter().map(usize::to_string).collect(),
            })
        }
    }
}
