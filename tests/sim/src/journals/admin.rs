//! The administrator, who undoes, reverts, purges, excludes and restores.

use model::history::{
    Configure, HistoryOp, Image, Kind, Point, Purge, Refusal, Reverted, RowChange, UndoRequest,
    UndoScope,
};
use model::{Command, RestoreMode, RestorePart, SERF_HEALTH, Section, Text, operation};
use rand::RngExt;
use rpc::{OperateOptions, RestoreOptions, SaveOptions};

use super::caller::{Caller, TIMEOUT, UNLESS_UNCHANGED};
use super::rows::key;
use super::truth::{Step, StepId, Truth};
use super::writers::is_own;
use crate::check::Violation;
use crate::clients::{chunks, download, stream};
use crate::world::answer;

/// Something that an administrator does. Each run draws a subset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Undo,
    Revert,
    Purge,
    RestorePart,
    Restore,
    Exclude,
    Disable,
}

/// The tasks with the probability that a run has them. Those that end a timeline are rare.
pub(super) const TASKS: [(Task, f64); 7] = [
    (Task::Undo, 1.0),
    (Task::Revert, 1.0),
    (Task::Purge, 0.5),
    (Task::RestorePart, 0.5),
    (Task::Restore, 0.25),
    (Task::Exclude, 0.3),
    (Task::Disable, 0.1),
];

impl Caller {
    /// Does these tasks until the faults are over.
    pub(super) async fn administer(mut self, tasks: Vec<Task>) {
        let mut saved = None;
        while self.pause(100..1_500).await {
            if saved.is_none() || self.happens(0.1) {
                saved = self.save().await.or(saved);
            }
            let Some(task) = self.pick(&tasks) else { return };
            let done = match task {
                Task::Undo => self.undo().await,
                Task::Revert => self.revert().await,
                Task::Purge => self.purge().await,
                Task::Restore | Task::Exclude | Task::Disable if self.happens(0.7) => None,
                Task::Restore => self.restore(saved.as_deref(), None).await,
                Task::RestorePart => self.restore_part(saved.as_deref()).await,
                Task::Exclude => self.exclude().await,
                Task::Disable => self.disable().await,
            };
            if done.is_some() {
                self.run.count(&format!("{task:?}"));
            }
        }
    }

    pub(super) async fn configure(&mut self, configure: Configure) -> Option<()> {
        self.write(Command::History(Box::new(HistoryOp::Configure(configure)))).await.map(drop)
    }

    pub(super) async fn enable(&mut self) -> Option<()> {
        self.configure(Configure { enabled: Some(true), ..Configure::default() }).await
    }

    async fn disable(&mut self) -> Option<()> {
        let done = self.configure(Configure { enabled: Some(false), ..Configure::default() }).await;
        while self.pause(1..1_500).await && self.enable().await.is_none() {}
        done
    }

    async fn exclude(&mut self) -> Option<()> {
        let prefixes = ["hot/", "app/b/"].into_iter().filter(|_| self.happens(0.5));
        let exclude_prefixes = Some(prefixes.map(Text::from).collect());
        self.configure(Configure { exclude_prefixes, ..Configure::default() }).await
    }

    async fn purge(&mut self) -> Option<()> {
        let (kind, name, is_prefix) = match self.rng.random_range(0..6) {
            0 => (Kind::Policy, Text::default(), true),
            1 | 2 => (Kind::Kv, Text::from(self.folder()), true),
            _ => (Kind::Kv, self.key(), false),
        };
        let purge = HistoryOp::Purge(Purge { index: 0, kind, name, is_prefix });
        self.write(Command::History(Box::new(purge))).await.map(drop)
    }

    async fn save(&mut self) -> Option<Vec<u8>> {
        let server = self.server()?;
        let options = SaveOptions { token: self.identity.secret.clone(), ..Default::default() };
        let call = Box::pin(download(&server.cluster, options));
        answer(self.run.world.call(&server, TIMEOUT, call).await).ok()
    }

    async fn restore_part(&mut self, archive: Option<&[u8]>) -> Option<()> {
        let mode = if self.happens(0.5) { RestoreMode::Merge } else { RestoreMode::Replace };
        let (section, prefixes) = match self.rng.random_range(0..6) {
            0 => (Section::Catalog, Vec::new()),
            1 => (Section::Queries, Vec::new()),
            _ => (Section::Kv, vec![Text::from(self.folder())]),
        };
        let part = RestorePart::new([section].into(), prefixes, None, mode).ok()?;
        self.restore(archive, Some(part)).await
    }

    pub(super) async fn restore(
        &mut self,
        archive: Option<&[u8]>,
        part: Option<RestorePart>,
    ) -> Option<()> {
        let (server, token) = (self.server()?, self.identity.secret.clone());
        let archive = stream(chunks(archive?));
        let call = async {
            let source = rpc::current_source();
            let options = RestoreOptions { token, part, source, ..RestoreOptions::default() };
            server.cluster.restore(options, archive).await
        };
        self.authored(&server, "restore", call).await.map(drop)
    }

    async fn undo(&mut self) -> Option<()> {
        let (record, _) = self.recent_record(20)?;
        let is_job = self.happens(0.3);
        let (scope, before) = self.run.truth(|truth| {
            let step = &truth.steps[record];
            let before = step.parent?;
            // The clients keep their tokens, and the snapshot agents their keys.
            if !is_job {
                let is_safe = step.changes.iter().any(is_of_workload);
                return is_safe.then_some((UndoScope::Record(step.index), before));
            }
            let accessor = step.stamp.accessor?;
            let job = truth.steps[record..].iter().filter(|it| it.stamp.accessor == Some(accessor));
            let is_safe = job.flat_map(|it| &it.changes).all(is_of_workload);
            let since = Point::Index(truth.steps[before].index);
            is_safe.then_some((UndoScope::Author { accessor, since }, before))
        })?;
        let (force, skip_changed) = (self.happens(0.4), self.happens(0.4));
        self.reverse(UndoRequest { force, skip_changed, ..UndoRequest::new(scope) }, before).await
    }

    async fn revert(&mut self) -> Option<()> {
        let (record, _) = self.recent_record(60)?;
        let at = Point::Index(self.run.truth(|truth| truth.steps[record].index));
        let (key, merge) = (Text::from(self.folder()), self.happens(0.3));
        let request = UndoRequest::new(UndoScope::Keys { key, recurse: true, at, merge });
        let force = self.happens(0.3);
        self.reverse(UndoRequest { force, ..request }, record).await
    }

    /// Requests an undo or a revert, which must write only versions that objects had after entry `target`.
    async fn reverse(&mut self, request: UndoRequest, target: StepId) -> Option<()> {
        let (server, token) = (self.server()?, self.identity.secret.clone());
        let operation = operation::Undo(Box::new(request.clone()));
        let call =
            server.cluster.operate(operation, OperateOptions { token, ..Default::default() });
        let outcome = self.authored(&server, UNLESS_UNCHANGED, call).await?;
        if matches!(*outcome, Err(Refusal::Changed(..))) {
            self.run.count("conflicts of undo or revert");
        }
        let reverted = (*outcome).ok()?;
        for left in &reverted.left {
            self.run.count(&format!("left by undo or revert: {}", left.reason.name()));
        }
        let accessor = (reverted.index > 0).then_some(self.identity.accessor)?;
        let checked =
            |truth: &mut Truth| truth.check_reverted(&request, &reverted, target, accessor);
        self.run.report(self.run.truth(checked))
    }
}

/// Returns whether a change is of the workload's own objects, or of the catalog.
fn is_of_workload(change: &RowChange) -> bool {
    change.kind.is_catalog()
        || change.before.image().into_iter().chain(change.after.image()).any(is_own)
}

/// Returns whether an undo that wants one version may write the other.
fn is_alike(one: Option<&Image>, other: Option<&Image>) -> bool {
    match (one, other) {
        (Some(Image::Kv(one)), Some(Image::Kv(other))) => {
            (one.value(), one.flags()) == (other.value(), other.flags())
        }
        // A check gets the current name of its service.
        (Some(Image::Check(one)), Some(Image::Check(other))) => one.status == other.status,
        (Some(Image::Node(_) | Image::Service(..)), _) => one == other,
        _ => one.is_some() == other.is_some(),
    }
}

impl Step {
    /// Returns whether the node of a row of the catalog has an agent.
    fn has_agent(&self, row: &RowChange) -> bool {
        let node = row.name.split(|byte| *byte == b'/').next().unwrap_or_default();
        let check = Text::from([node, b"/", SERF_HEALTH.as_bytes()].concat()).to_lowercase();
        row.kind.is_catalog() && self.rows.contains_key(&(Kind::Check, check))
    }
}

impl Truth {
    fn check_reverted(
        &mut self,
        request: &UndoRequest,
        reverted: &Reverted,
        target: StepId,
        author: model::Uuid,
    ) -> Result<(), Violation> {
        let violation = |what| Violation::new("undo and revert write earlier versions", what);
        let id = (0..self.steps.len()).rfind(|id| self.steps[*id].index == reverted.index);
        let id = id.ok_or_else(|| violation(format!("no entry is {reverted:?}")))?;
        let step = &self.steps[id];
        // After `peers.json`, the index of the request may mean another entry.
        if !self.leads_to(target, id) {
            return Ok(());
        }
        let count = reverted.created + reverted.changed + reverted.deleted;
        // A row of the catalog has ended a session, which takes its keys and queries along.
        let cascades = step.changes.iter().any(|change| change.kind == Kind::Session);
        if step.stamp.accessor != Some(author)
            || (cascades && !request.force)
            || (!cascades && step.changes.len() as u64 != count)
        {
            return Err(violation(format!(
                "{reverted:?} is {:?} by {:?}",
                step.changes, step.stamp
            )));
        }
        for change in step.changes.iter().filter(|it| !cascades || it.kind.is_catalog()) {
            let object = (change.kind, change.name.clone());
            let earlier = self.steps[self.source(request, target, id, &object)].rows.get(&object);
            if !is_alike(change.after.image(), earlier) {
                return Err(violation(format!("{change:?} at {}, not {earlier:?}", step.index)));
            }
            let mut keys = [change.before.image(), earlier].into_iter().flatten().filter_map(key);
            if step.has_agent(change) || (!request.force && keys.any(|it| it.session().is_some())) {
                let property = "undo and revert leave the keys of sessions and the rows of agents";
                return Err(Violation::new(property, format!("{change:?} at {}", step.index)));
            }
        }
        if step.changes.iter().any(|change| change.kind.is_catalog()) {
            self.count("undos of the catalog");
        }
        if matches!(request.scope, UndoScope::Author { .. }) {
            self.count("undos of a job");
        }
        Ok(())
    }

    /// Returns the entry whose version of an object the undo at entry `id` must write.
    fn source(
        &self,
        request: &UndoRequest,
        target: StepId,
        id: StepId,
        object: &(Kind, Text),
    ) -> StepId {
        let UndoScope::Author { accessor, .. } = request.scope else { return target };
        let version = |id: StepId| self.steps[id].rows.get(object);
        let is_own = |id: &StepId| {
            let step = &self.steps[*id];
            step.stamp.accessor == Some(accessor)
                && step.changes.iter().any(|it| (it.kind, &it.name) == (object.0, &object.1))
        };
        let mut source = None;
        for own in self.branch(id).skip(1).take_while(|it| *it > target).filter(is_own) {
            // With `skip_changed`, it goes back only as far as another's version.
            let is_interrupted = |later: StepId| !is_same_content(version(own), version(later));
            if request.skip_changed && source.is_some_and(is_interrupted) {
                break;
            }
            source = self.steps[own].parent;
        }
        source.unwrap_or(target)
    }
}

/// Returns whether two versions differ in nothing but indexes and locks. Each definition of the workload has its own name.
fn is_same_content(one: Option<&Image>, other: Option<&Image>) -> bool {
    match (one, other) {
        (Some(Image::Check(_)), _) => one == other,
        (Some(Image::Policy(one)), Some(Image::Policy(other))) => one.name == other.name,
        (Some(Image::Token(one)), Some(Image::Token(other))) => one.name == other.name,
        _ => is_alike(one, other),
    }
}
