//! A driver for the model, and an operator who follows the advice.

use std::rc::Rc;

use takeover::{Entry, Goal, Observations, Phase, Plan, Run, Situation, Step, Wait};

use crate::world::{Event, Program, World, position, server};

/// The ticks without progress after which a command gives up.
const PATIENCE: u32 = 70;

/// The operator's directory on one machine.
#[derive(Debug, Clone, Default)]
pub(crate) struct Directory {
    pub(crate) plan: Option<Plan>,
    /// The states in the last snapshot of each side.
    last: u32,
    back: u32,
}

/// How a command has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    Stopped(Situation),
    /// It has found no takeover.
    NoPlan,
    /// It has waited in vain, or its checks have failed.
    GaveUp,
}

/// One run of `consul migrate`.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) directory: Directory,
    pub(crate) run: Run,
    /// The step that was decided in the last tick. Faults can thus fall between a decision and its effect.
    pub(crate) decided: Option<Step>,
    /// The tick until which the command hangs.
    pub(crate) hangs_until: u32,
    /// What it has last waited for.
    pub(crate) waited: Option<Wait>,
    idle: u32,
}

impl Command {
    pub(crate) fn new(goal: Goal, directory: Directory, world: &World) -> Self {
        let mut run = Run::new(goal, 1000 * u64::from(world.now));
        run.can_fence = true;
        Self { directory, run, decided: None, hangs_until: 0, waited: None, idle: 0 }
    }

    /// Decides on a step, or executes it.
    pub(crate) fn tick(&mut self, world: &mut World) -> Option<End> {
        if world.now < self.hangs_until {
            return None;
        }
        self.idle += 1;
        if self.idle > PATIENCE {
            return Some(End::GaveUp);
        }
        let Some(step) = self.decided.take() else { return self.decide(world) };
        let mut plan = self.directory.plan.clone().unwrap_or_default();
        if self.execute(&step, &mut plan, world) {
            step.complete(&mut plan, &mut self.run);
            (self.directory.plan, self.idle) = (Some(plan), 0);
        } else if step == Step::Check {
            return Some(End::GaveUp);
        }
        None
    }

    fn decide(&mut self, world: &World) -> Option<End> {
        let mut copies =
            (0..world.hosts.len()).filter_map(|it| world.ours(it)?.entry.plan.as_ref());
        if self.directory.plan.is_none() {
            self.directory.plan = copies.next().map(|it| Plan { snapshot_index: 0, ..it.clone() });
        }
        let Some(plan) = &mut self.directory.plan else {
            self.decided = Some(Step::Check);
            return (self.run.goal != Goal::Takeover).then_some(End::NoPlan);
        };
        let leader = world.leader().filter(|_| self.run.needs_entry(plan));
        let seen = Observations {
            run: self.run.clone(),
            entry: leader.map(|it| Entry::clone(&it.entry)),
            servers: (0..world.voters).map(|it| (server(it).id, world.look(it, plan))).collect(),
            clients_served: world.writer == Some(Program::Ours),
        };
        let step = takeover::next(plan, &seen);
        if world.is_traced {
            println!("{} {:?} of {}: {step:?}", world.now, self.run.goal, self.run.began_ms);
        }
        match step {
            Step::Stop(standing) => return Some(End::Stopped(standing)),
            Step::Wait(wait) => self.waited = Some(wait),
            Step::Record(_) => {
                step.complete(plan, &mut self.run);
                self.idle = 0;
            }
            step => self.decided = Some(step),
        }
        None
    }

    /// Returns whether the step has succeeded.
    fn execute(&mut self, step: &Step, plan: &mut Plan, world: &mut World) -> bool {
        let leader = || position(&plan.servers.leader);
        let has_index = |cas: u64| world.leader().is_some_and(|it| it.entry.index == cas);
        match step {
            Step::Check => return world.check().map(|new| *plan = new).is_some(),
            Step::Commit { phase, plan, cas } => {
                return has_index(*cas)
                    && world.commit(&mut |ours| {
                        let is_restored = ours.entry.is_restored && ours.entry.phase == *phase;
                        let plan = Some(Plan::clone(plan));
                        ours.entry = Rc::new(Entry {
                            phase: *phase,
                            index: ours.last_index,
                            is_restored,
                            plan,
                        });
                    });
            }
            Step::Restore { cas } => {
                return has_index(*cas)
                    && world.commit(&mut |ours| {
                        assert_eq!(ours.entry.phase, Phase::Awaiting);
                        let entry = Rc::make_mut(&mut ours.entry);
                        (entry.index, entry.is_restored) = (ours.last_index, true);
                        ours.state = self.directory.last;
                    });
            }
            Step::AskToKill(servers) => {
                for (turn, server) in (1..).zip(servers) {
                    world.schedule(turn * world.delay, position(server), Event::Stop);
                }
            }
            Step::Replace(server) => {
                world.hosts[position(server)].ticket = Some(Rc::new(plan.clone()));
                world.schedule(world.delay, position(server), Event::Install(Program::Ours));
            }
            Step::ReadTickets(servers) => {
                let tickets =
                    servers.iter().filter_map(|it| world.hosts[position(it)].ticket.as_ref());
                tickets.for_each(|it| plan.add_ticket(it));
            }
            Step::Reinstate(server) => {
                world.schedule(world.delay, position(server), Event::Install(Program::Theirs));
            }
            Step::Save { .. } if !world.runs(leader(), Program::Theirs) => return false,
            Step::Save { .. } => self.directory.last = world.hosts[leader()].applied.1,
            Step::Finish if !plan.is_in_place => world.kill(leader()),
            Step::Fence(servers) | Step::Unfence(servers) => {
                for server in servers {
                    world.hosts[position(server)].is_fenced = matches!(step, Step::Fence(_));
                }
            }
            Step::SaveOurs { from } => {
                let ours = from.as_ref().map_or(world.leader(), |it| world.ours(position(it)));
                return ours.map(|it| self.directory.back = it.state).is_some();
            }
            Step::Stage(server) => {
                let host = &mut world.hosts[position(server)];
                let ours = host
                    .ours
                    .as_mut()
                    .filter(|it| host.is_up && it.entry.phase == Phase::HandedBack);
                return ours
                    .map(|it| it.staged = Some((plan.back_term, self.directory.back)))
                    .is_some();
            }
            Step::Release { server, term } => return world.release(position(server), *term),
            Step::Try(_) | Step::CheckBack | Step::Join | Step::Finish | Step::Write => {}
            Step::Record(_) | Step::Wait(_) | Step::Stop(_) => {
                unreachable!("{step:?} has no effect")
            }
        }
        true
    }
}

/// An operator who takes a cluster over, and then goes back.
#[derive(Debug, Clone)]
pub(crate) struct Operator {
    pub(crate) world: World,
    pub(crate) command: Command,
    /// Another operator's command, whose advice is ignored.
    pub(crate) rival: Option<Command>,
    /// Whether the takeover has been complete.
    pub(crate) has_taken_over: bool,
    pub(crate) ends: Vec<End>,
}

impl Operator {
    pub(crate) fn new(world: World) -> Self {
        let command = Command::new(Goal::Takeover, Directory::default(), &world);
        Self { world, command, rival: None, has_taken_over: false, ends: Vec::new() }
    }

    /// Returns whether the old servers are back after a complete takeover.
    pub(crate) fn tick(&mut self) -> bool {
        self.world.tick();
        self.rival.take_if(|it| it.tick(&mut self.world).is_some());
        let Some(end) = self.command.tick(&mut self.world) else { return false };
        let goal = self.follow(&end);
        self.ends.push(end);
        assert!(self.ends.len() < 30, "there is no way on or back: {:?}", self.ends);
        if let Some(goal) = goal {
            self.command = Command::new(goal, self.command.directory.clone(), &self.world);
        }
        goal.is_none()
    }

    /// Runs to the end, at which the old servers must acknowledge writes.
    pub(crate) fn finish(&mut self) {
        while !self.tick() {
            assert!(self.world.now < 5000, "a command never ends");
        }
    }

    /// Does what the advice says, and returns the next command.
    fn follow(&mut self, end: &End) -> Option<Goal> {
        let goal = self.command.run.goal;
        match end {
            End::Stopped(Situation::Complete) => self.has_taken_over = true,
            End::Stopped(Situation::Split(running)) => {
                running.iter().for_each(|it| self.world.kill(position(it)));
            }
            End::Stopped(Situation::Straggler(server)) => {
                self.world.kill(position(server));
                self.world.hosts[position(server)].ours = None;
                self.world.hosts[position(server)].theirs = self.world.converted(0, 0);
                self.start_all();
            }
            End::Stopped(Situation::Written) if goal == Goal::Back => {
                let term = self.command.directory.plan.as_ref().unwrap().back_term;
                for at in 0..self.world.voters {
                    if !self.world.hosts[at].is_up {
                        self.world.hosts[at].theirs =
                            self.world.converted(term, self.command.directory.back);
                        self.world.hosts[at].is_fenced = false;
                    }
                }
                return self.resume_old_servers();
            }
            End::Stopped(Situation::Back | Situation::Abandoned) | End::NoPlan
                if goal == Goal::Back =>
            {
                return self.resume_old_servers();
            }
            End::Stopped(Situation::Begun | Situation::LostLeader | Situation::CannotFreeze)
                if !self.world.is_in_place() =>
            {
                return self.resume_old_servers();
            }
            End::GaveUp if goal == Goal::Back && self.world.is_in_place() => self.start_all(),
            End::GaveUp if goal == Goal::Back => return self.resume_old_servers(),
            End::Stopped(_) | End::NoPlan | End::GaveUp => {}
        }
        Some(Goal::Back)
    }

    /// Starts each agent that is down, with the program that its directory needs.
    fn start_all(&mut self) {
        for at in 0..self.world.hosts.len() {
            let host = &mut self.world.hosts[at];
            if !host.is_up {
                host.is_broken = false;
                host.program = if host.ours.is_some() { Program::Ours } else { Program::Theirs };
                self.world.start(at);
            }
        }
    }

    /// Starts the old servers, and lets them settle. Returns the next command, if the takeover is still to be made.
    fn resume_old_servers(&mut self) -> Option<Goal> {
        for _ in 0..8 {
            self.start_all();
            self.world.tick();
        }
        let is_back = self.has_taken_over && self.world.writer == Some(Program::Theirs);
        (!is_back).then_some(Goal::Takeover)
    }
}
