//! Watches the servers at which calls wait, and moves those calls when another server does better.
//!
//! A *check* asks one server for the age of its state. A *survey* checks all, and asks each who leads; it follows a failed check or an election.
//! Calls move only after a survey. Otherwise a short stall, or the loss of the quorum, would make all agents repeat all their blocking queries.
//! An agent whose calls are answered in time sends neither.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{join, join_all};
use model::{Operation, OperationResponse, Peers, SessionInfo, Uuid};
use scheduler::grid;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::RemoteBackend;
use super::attempt::SLOW_READ;
use super::routes::Usage;
use crate::liveness::PING_AFTER;
use crate::standing::{Rank, ServerClass};
use crate::{Consistency, Hop, OperateOptions, ReadOptions, Request, Response, ServerAddress};

/// How long a server may send no byte after a question.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The silence after which a server is checked. The connection's own ping is overdue by then.
const SILENCE_MAX: Duration = PING_AFTER.saturating_add(ANSWER_TIMEOUT);

/// The time between two checks of a server that may hold blocking queries without getting changes.
const FRESHNESS_INTERVAL: Duration = Duration::from_secs(3);

/// The least time between two surveys. It doubles up to the maximum while calls are slow and all servers work.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// How many agents per second may begin a survey after a fault, repeat one, and make a periodic check. Large pools stretch the times above.
const FIRST_SURVEYS_PER_SECOND: f64 = 2048.0;
const REPEATED_SURVEYS_PER_SECOND: f64 = 512.0;
const CHECKS_PER_SECOND: f64 = 256.0;

/// The time that earns one move of all calls of a server, and the number of moves that can be saved up.
const MOVE_INTERVAL: Duration = Duration::from_secs(10);
const MOVES_MAX: u32 = 3;

/// An agent without a call for so long skips the survey after an election.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// What a survey has found out about one server.
struct Finding {
    server: ServerAddress,
    /// `None` if it sends bytes, but has not told the age of its state.
    rank: Option<Rank>,
    leader: Option<SocketAddr>,
}

/// The timers of the monitor.
struct Pace {
    members: f64,
    next_survey: Instant,
    /// The earliest check because of slow calls, and the time from the last one to it.
    next_slow_check: Instant,
    slow_pause: Duration,
    /// When the budget of moves is full again.
    moves_repaid: Instant,
}

impl Pace {
    fn spread(&self, agents_per_second: f64) -> Duration {
        Duration::from_secs_f64(self.members / agents_per_second)
    }

    fn pause(&self) -> Duration {
        PAUSE_MIN.max(self.spread(REPEATED_SURVEYS_PER_SECOND))
    }

    /// Returns when a route has to be checked because its calls are slow and none is answered.
    fn slow_check(&self, usage: &Usage) -> Option<Instant> {
        (usage.slow > 0).then(|| self.next_slow_check.max(usage.active + SLOW_READ))
    }

    /// Returns when a route has to be checked, whose server has this rank and has last sent bytes at that time.
    fn next_check(&self, usage: &Usage, rank: Rank, heard: Option<Instant>) -> Instant {
        let silence = heard.unwrap_or(usage.active).max(usage.checked) + SILENCE_MAX;
        // A leader returns its blocking queries when it steps down, and its successor is announced.
        let freshness = (usage.waiting > 0 && usage.route.hop != Hop::Direct).then(|| {
            let interval = FRESHNESS_INTERVAL.max(self.spread(CHECKS_PER_SECOND));
            usage.checked.max(usage.waiting_since) + interval
        });
        let recovery = (!rank.is_good()).then_some(self.next_survey);
        [freshness, recovery, self.slow_check(usage)].into_iter().flatten().fold(silence, Ord::min)
    }

    /// Sets the next check because of slow calls, after one that was due.
    fn back_off(&mut self, now: Instant) {
        let is_lasting = now < self.next_slow_check + self.slow_pause;
        let doubled =
            if is_lasting { (self.slow_pause * 2).min(PAUSE_MAX) } else { Duration::ZERO };
        self.slow_pause = doubled.max(self.pause());
        self.next_slow_check = now + self.slow_pause;
    }

    /// Charges a move. Servers that stall in turns under load must not get each other's calls for ever.
    fn may_move(&mut self, now: Instant) -> bool {
        let repaid = self.moves_repaid.max(now) + MOVE_INTERVAL;
        let may_move = repaid <= now + MOVE_INTERVAL * MOVES_MAX;
        if may_move {
            self.moves_repaid = repaid;
        }
        may_move
    }
}

impl RemoteBackend {
    /// Notes that a leader was elected. The old one may not know, and go on answering.
    pub fn note_election(&self) {
        if self.routes.was_used_within(IDLE_AFTER) {
            self.routes.request_survey();
        }
    }

    /// Checks and surveys the servers whenever calls need it. Never completes.
    pub(super) async fn monitor(&self, members: impl Fn() -> usize) {
        let now = Instant::now();
        let mut pace = Pace {
            members: 0.0,
            next_survey: now,
            next_slow_check: now,
            slow_pause: Duration::ZERO,
            moves_repaid: now,
        };
        loop {
            pace.members = members() as f64;
            let due = self.until_due(&pace).await;
            let now = Instant::now();
            let is_stuck = |usage: &&Usage| pace.slow_check(usage).is_some_and(|at| at <= now);
            let stuck: Vec<_> = due.iter().filter(is_stuck).map(|it| &it.route).collect();
            if !stuck.is_empty() {
                pace.back_off(now);
            }
            // A leader that is cut off from the other servers passes its check. A follower holds new writes for its successor.
            for route in stuck.iter().filter(|it| it.hop == Hop::Direct) {
                self.leader.forget(&route.server);
                self.servers().mark_failed(&route.server);
                self.routes.request_survey();
            }
            let ranks = join_all(due.iter().map(|usage| self.check(&usage.route.server))).await;
            if ranks.iter().flatten().any(|it| !it.is_good()) {
                self.routes.request_survey();
            }
            if self.routes.wants_survey() && pace.next_survey <= Instant::now() {
                let delay = self.servers().random_delay(pace.spread(FIRST_SURVEYS_PER_SECOND));
                sleep(delay).await;
                self.routes.begin_survey();
                let findings = self.survey().await;
                self.act_on(findings, &mut pace);
                pace.next_survey = Instant::now() + pace.pause();
            }
        }
    }

    /// Waits until a survey or checks are due, and returns the routes to check.
    async fn until_due(&self, pace: &Pace) -> Vec<Usage> {
        loop {
            let (now, mut due) = (Instant::now(), self.routes.watched());
            let mut next = self.routes.wants_survey().then_some(pace.next_survey);
            let mut is_survey_due = next.is_some_and(|at| at <= now);
            due.retain(|usage| {
                let server = &usage.route.server;
                let rank = self.servers().rank_of(server);
                let at = pace.next_check(usage, rank, self.client.last_received(server));
                next = Some(next.map_or(at, |next| next.min(at)));
                // A server that has failed once needs no check before the survey.
                if !rank.is_good() && pace.next_survey <= now {
                    is_survey_due = true;
                }
                at <= now
            });
            if is_survey_due {
                self.routes.request_survey();
                return Vec::new();
            }
            if !due.is_empty() {
                return due;
            }
            let woken = self.routes.wake.notified();
            match next {
                Some(at) => drop(timeout_at(grid::after(now, at - now), woken).await),
                None => woken.await,
            }
        }
    }

    /// Ranks a server by the cheapest stale read that all releases serve without a token.
    async fn check(&self, server: &ServerAddress) -> Option<Rank> {
        let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
        let request = Request::Read(SessionInfo { id: Uuid::nil() }.into(), options);
        let sent = Instant::now();
        let rank =
            match timeout(ANSWER_TIMEOUT, self.client.call(server, Hop::First, request)).await {
                Ok(Ok(Response::Read(read))) => Some(Rank::of_answer(&read.meta)),
                Ok(Ok(_)) => None,
                Ok(Err(error)) => Rank::of_error(&error),
                Err(_) => self.is_silent_since(server, sent).then_some(ServerClass::Failed.into()),
            };
        match rank {
            Some(rank) => self.report(server, rank),
            None => self.servers().note_alive(server),
        }
        self.routes.note_checked(server);
        rank
    }

    /// Returns the leader and the members that this server knows.
    pub(super) async fn peers_of(&self, server: &ServerAddress, limit: Duration) -> Option<Peers> {
        let request = Request::Operate(Operation::Peers, OperateOptions::default());
        match timeout(limit, self.client.call(server, Hop::First, request)).await {
            Ok(Ok(Response::Operate(OperationResponse::Peers(peers)))) => Some(peers),
            _ => None,
        }
    }

    /// Asks all servers. If none is known to work, that includes those that gossip calls failed.
    async fn survey(&self) -> Vec<Finding> {
        let mut asked = self.servers().to_survey();
        for Usage { route, .. } in self.routes.in_use() {
            if asked.iter().all(|(server, _)| *server != route.server) {
                asked.push((route.server.clone(), None));
            }
        }
        let findings = asked.into_iter().map(|(server, failed_id)| async move {
            let (rank, peers) =
                join(self.check(&server), self.peers_of(&server, ANSWER_TIMEOUT)).await;
            if let Some(id) = failed_id {
                // A server of another cluster may have got its address.
                peers.as_ref().filter(|peers| peers.ids.contains(&id))?;
                rank.filter(|rank| rank.standing != ServerClass::Failed)?;
                self.servers().revive(&server);
            }
            let leader = peers.and_then(|peers| peers.leader.parse().ok());
            Some(Finding { server, rank, leader })
        });
        join_all(findings).await.into_iter().flatten().collect()
    }

    /// Demotes the servers that follow a replaced leader, and moves the calls of all that another server outdoes.
    fn act_on(&self, mut findings: Vec<Finding>, pace: &mut Pace) {
        let leaders = most_named(&findings);
        for Finding { server, rank, leader } in &mut findings {
            match leader.map(|it| leaders.contains(&it)) {
                Some(true) => self.servers().report_agreeing(server, rank.unwrap_or_default()),
                Some(false) => self.report(server, *rank.insert(ServerClass::Outvoted.into())),
                None => {}
            }
        }
        let is_replaced = |server: &ServerAddress| leaders.iter().any(|it| *it != server.address);
        if let Some(leader) = self.leader.current().filter(|it| is_replaced(it)) {
            self.leader.forget(&leader);
        }
        let standing = |finding: &Finding| finding.rank.map(|rank| rank.standing);
        let listed = self.servers().all().to_vec();
        let best =
            findings.iter().filter(|it| listed.contains(&it.server)).filter_map(standing).min();
        for Usage { route, idempotent, .. } in self.routes.in_use() {
            let own = findings.iter().find(|it| it.server == route.server).and_then(standing);
            if route.hop == Hop::Direct {
                // Any other way leads to the same leader.
                if is_replaced(&route.server) {
                    route.moved.notify_waiters();
                }
            } else if let Some(own) = own.filter(|own| best.is_some_and(|best| best < *own))
                && idempotent > 0
                && pace.may_move(Instant::now())
            {
                tracing::info!("server {} {own}; moving its reads to another", route.server.node);
                route.moved.notify_waiters();
            }
        }
    }
}

/// Returns the leader that most servers name; several in a tie.
fn most_named(findings: &[Finding]) -> Vec<SocketAddr> {
    let named = || findings.iter().filter_map(|it| it.leader);
    let count = |leader| named().filter(|it| *it == leader).count();
    let most = named().map(count).max();
    named().filter(|it| Some(count(*it)) == most).collect()
}
