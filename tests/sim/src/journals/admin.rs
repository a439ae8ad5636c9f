//! The administrator, who undoes, reverts, purges, excludes and restores.

use model::history::{
    Configure, HistoryOp, Image, Kind, Point, Purge, Refusal, RevertRequest, RevertTarget, Reverted,
};
use model::{Command, RestoreMode, RestorePart, Section, Text, operation};
use rand::RngExt;
use rpc::{OperateOptions, RestoreOptions, SaveOptions};

use super::caller::{Caller, TIMEOUT, UNLESS_UNCHANGED};
use super::rows::key;
use super::truth::{StepId, Truth};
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
        let (index, before) = self.run.truth(|truth| {
            let step = &truth.steps[record];
            let images = step.changes.iter().flat_map(|it| [it.before.image(), it.after.image()]);
            // The clients keep their tokens, and the snapshot agents their keys.
            images.flatten().any(is_own).then_some((step.index, step.parent?))
        })?;
        let force = self.happens(0.5);
        self.reverse(RevertTarget::Record { index, force }, before).await
    }

    async fn revert(&mut self) -> Option<()> {
        let (record, _) = self.recent_record(60)?;
        let at = Point::Index(self.run.truth(|truth| truth.steps[record].index));
        let (key, merge) = (Text::from(self.folder()), self.happens(0.3));
        self.reverse(RevertTarget::Keys { key, recurse: true, at, merge }, record).await
    }

    /// Requests an undo or a revert, which must write only versions that objects had after entry `target`.
    async fn reverse(&mut self, request: RevertTarget, target: StepId) -> Option<()> {
        let (server, token) = (self.server()?, self.identity.secret.clone());
        let operation =
            operation::Revert(Box::new(RevertRequest { target: request, dry_run: false }));
        let call =
            server.cluster.operate(operation, OperateOptions { token, ..Default::default() });
        let outcome = self.authored(&server, UNLESS_UNCHANGED, call).await?;
        if matches!(*outcome, Err(Refusal::Changed(..))) {
            self.run.count("conflicts of undo or revert");
        }
        let reverted = (*outcome).ok().filter(|reverted| reverted.index > 0)?;
        let accessor = self.identity.accessor;
        self.run.report(self.run.truth(|truth| truth.check_reverted(&reverted, target, accessor)))
    }
}

impl Truth {
    fn check_reverted(
        &self,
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
        if step.stamp.accessor != Some(author) || step.changes.len() as u64 != count {
            return Err(violation(format!(
                "{reverted:?} is {:?} by {:?}",
                step.changes, step.stamp
            )));
        }
        for change in &step.changes {
            let earlier = self.steps[target].rows.get(&(change.kind, change.name.clone()));
            let value = |image: &Image| key(image).map(|it| (it.value().to_vec(), it.flags()));
            if change.after.image().map(value) != earlier.map(value) {
                return Err(violation(format!("{change:?} at {}, not {earlier:?}", step.index)));
            }
        }
        Ok(())
    }
}
