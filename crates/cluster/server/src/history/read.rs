//! The pipeline of the reads of history: authorize, compute from one view, and wait for records.

use std::sync::Arc;

use model::history::{
    ArchivePosition, ChangeFilter, Cursor, Gap, Missing, MissingReason, Position, Refusal, Status,
};
use model::{Error, Permissions, ReadRequest, ReadResponse};
use rpc::{Consistency, ReadOptions, WithMeta};
use state::View;
use tokio::time::Instant;

use super::authors::DeletedTokens;
use super::lookup::{Lookup, Stop};
use super::{History, archives, changes, export, past};
use crate::backups;
use crate::local::own;
use crate::metrics;

/// The most indexes that a feed may be behind before its scan counts as long.
const SHORT_SCAN_MAX: u64 = 4096;

/// Returns whether [`read`] serves this request.
pub(crate) fn is_read(request: &ReadRequest) -> bool {
    use ReadRequest::{HistoryChanges, HistoryExport, HistoryKeyCount, HistoryKv, HistoryStatus};
    matches!(
        request,
        HistoryChanges(_) | HistoryKeyCount(_) | HistoryKv(_) | HistoryStatus(_) | HistoryExport(_)
    )
}

/// Returns whether the response tells what the answering server retains, so that no other can answer in its place.
pub(crate) fn describes_journal(request: &ReadRequest) -> bool {
    match request {
        ReadRequest::HistoryChanges(list) => list.after.is_none() && list.before.is_none(),
        ReadRequest::HistoryStatus(_) => true,
        _ => false,
    }
}

/// Serves a read of history from this server's journal. Until the deadline, an empty response waits for records.
///
/// [`Error::NoLeader`] means that the leader has to answer.
pub(crate) async fn read(
    history: &History,
    request: &ReadRequest,
    options: &ReadOptions,
    deadline: Option<Instant>,
) -> Result<WithMeta<ReadResponse>, Error> {
    let (mut request, now_ms) = (request.clone(), history.local.clock.now_ms());
    let (mut is_confirmed, mut resumed, mut gaps) = (false, None, Vec::new());
    loop {
        metrics::QUERIES.increment(1);
        let consistency = if is_confirmed { Consistency::Consistent } else { options.consistency };
        history.leadership.ensure_consistency(consistency).await?;
        let age = history.leadership.last_contact();
        let view = history.local.state.view();
        let permissions = authorize(history, &view, &mut request, options).await?;
        let end = view.history().map(|state| state.end());
        let reader = history.local.journal.reader(&view);
        drop(view);
        let outcome = match reader {
            Some(reader) => {
                let mut lookup = Lookup::new(&history.local, reader, now_ms);
                (lookup.is_confirmed, lookup.resumed) = (is_confirmed, resumed);
                execute(history, lookup, Job::new(history, &request, permissions, options)).await
            }
            None => Err(Stop::Refused(Refusal::Disabled)),
        };
        let (mut response, is_empty) = match outcome {
            Ok(answer) => answer,
            Err(Stop::Refused(refusal)) => (refuse(history, &request, refusal)?, false),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Unconfirmed | Stop::TooLong) => {
                is_confirmed = true;
                continue;
            }
        };
        carry_gaps(&mut response, &mut gaps);
        let deadline = deadline.filter(|at| is_empty && Instant::now() < *at);
        let (Some(deadline), Some(end)) = (deadline, end) else {
            return Ok(WithMeta {
                response,
                meta: history.leadership.meta(age, end.map_or(0, |it| it.record.index)),
            });
        };
        let _waiting = metrics::WaitingQuery::begin();
        let cursor = history.feed.wait(&history.local, filter_of(&request), end, deadline).await;
        continue_at(&mut request, cursor);
        (is_confirmed, resumed) = (false, Some(cursor));
    }
}

/// Checks the token, and then takes the positions that an export reports.
async fn authorize(
    history: &History,
    view: &View,
    request: &mut ReadRequest,
    options: &ReadOptions,
) -> Result<Permissions, Error> {
    let permissions =
        history.resolver.authorize(view, &options.token, request.token_check()).await?;
    request.authorize(&permissions)?;
    if let ReadRequest::HistoryChanges(list) = &*request {
        changes::check(list, &permissions)?;
    }
    if let ReadRequest::HistoryExport(export) = request {
        let stored = std::mem::take(&mut export.stored);
        // The server's own engine has no token with which a report could be passed on.
        let token = (!own::is_current()).then_some(&options.token);
        history.archives.report(&stored, token);
        backups::record_positions(&history.backups, &stored);
    }
    Ok(permissions)
}

/// Returns the response for a refusal, unless the leader may be able to serve the request.
fn refuse(
    history: &History,
    request: &ReadRequest,
    refusal: Refusal,
) -> Result<ReadResponse, Error> {
    let is_local_fault = matches!(
        refusal,
        Refusal::Disabled | Refusal::Missing(Missing { reason: MissingReason::Gap, .. })
    );
    let response = match request {
        ReadRequest::HistoryChanges(_) => ReadResponse::HistoryChanges(Err(refusal)),
        ReadRequest::HistoryKeyCount(_) => ReadResponse::HistoryKeyCount(Err(refusal)),
        ReadRequest::HistoryKv(_) => ReadResponse::HistoryKv(Err(refusal)),
        ReadRequest::HistoryExport(_) => ReadResponse::HistoryExport(Err(refusal)),
        _ => {
            let losses = history.local.state.view().losses(history.local.clock.now_ms());
            return Ok(ReadResponse::HistoryStatus(Status { losses, ..Status::default() }));
        }
    };
    let has_other_leader = !history.leadership.leads() && history.leadership.knows_leader();
    if is_local_fault && has_other_leader && !describes_journal(request) {
        return Err(Error::NoLeader);
    }
    Ok(response)
}

/// Keeps the gaps that a list has crossed before it began to wait.
fn carry_gaps(response: &mut ReadResponse, gaps: &mut Vec<Gap>) {
    if let ReadResponse::HistoryChanges(Ok(list)) = response {
        gaps.append(&mut list.gaps);
        list.gaps.clone_from(gaps);
    }
}

fn filter_of(request: &ReadRequest) -> ChangeFilter {
    match request {
        ReadRequest::HistoryChanges(list) => list.filter.clone(),
        _ => ChangeFilter::default(),
    }
}

fn continue_at(request: &mut ReadRequest, cursor: Cursor) {
    match request {
        ReadRequest::HistoryChanges(list) => list.after = Some(Position::Cursor(cursor)),
        ReadRequest::HistoryExport(export) => export.after = Position::Cursor(cursor),
        _ => {}
    }
}

/// A response, and whether it has nothing new while later records may.
type Answer = (ReadResponse, bool);

/// Runs a job: on the event loop if it only reads a few records in memory.
async fn execute(history: &History, lookup: Lookup, job: Job) -> Result<Answer, Stop> {
    let (after, before, is_short) = match &job.request {
        ReadRequest::HistoryChanges(list) => (list.after, list.before, false),
        ReadRequest::HistoryExport(export) => (Some(export.after), None, true),
        ReadRequest::HistoryKeyCount(_) | ReadRequest::HistoryKv(_) => (None, None, false),
        _ => (None, None, true),
    };
    let cursor = if let Some(Position::Cursor(cursor)) = after { Some(cursor) } else { None };
    if let Some(inline) = cursor.filter(|_| before.is_none()).and_then(|it| lookup.inline_after(it))
    {
        match job.run(&inline) {
            Err(Stop::TooLong) => {}
            outcome => return outcome,
        }
    }
    let newest = lookup.reader.state().last.index;
    let is_near = |cursor: Cursor| newest.saturating_sub(cursor.record.index) <= SHORT_SCAN_MAX;
    let permits = (!is_short && !cursor.is_some_and(is_near)).then_some(&history.long_scans);
    lookup.offload(permits, move |lookup| job.run(lookup)).await
}

/// An authorized read, with all that it needs on another thread.
struct Job {
    request: ReadRequest,
    permissions: Permissions,
    needs_list_access: bool,
    /// The index of a blocking query.
    known_index: u64,
    tokens: Arc<DeletedTokens>,
    archives: Vec<ArchivePosition>,
}

impl Job {
    fn new(
        history: &History,
        request: &ReadRequest,
        permissions: Permissions,
        options: &ReadOptions,
    ) -> Self {
        // A follower knows only the reports that it has passed on.
        let has_archives =
            matches!(request, ReadRequest::HistoryStatus(_)) && history.leadership.leads();
        Self {
            request: request.clone(),
            permissions,
            needs_list_access: history.local.config.acl.enable_key_list_policy,
            known_index: options.index,
            tokens: Arc::clone(&history.deleted_tokens),
            archives: if has_archives { history.archives.positions() } else { Vec::new() },
        }
    }

    fn run(&self, lookup: &Lookup) -> Result<Answer, Stop> {
        let Self { request, permissions, needs_list_access, tokens, .. } = self;
        let _scope = scheduler::profile::enter(format_args!("read {}", request.name()));
        Ok(match request {
            ReadRequest::HistoryChanges(request) => {
                let (list, is_open) =
                    changes::list(lookup, request, permissions, *needs_list_access, tokens)?;
                let is_empty =
                    is_open && list.changes.is_empty() && list.restores.is_empty() && !list.more;
                (ReadResponse::HistoryChanges(Ok(list)), is_empty)
            }
            ReadRequest::HistoryExport(request) => {
                let (export, is_open) = export::export(lookup, request)?;
                let is_empty = is_open && export.records.is_empty();
                (ReadResponse::HistoryExport(Ok(export)), is_empty)
            }
            ReadRequest::HistoryKeyCount(request) => {
                let count = changes::count_keys(lookup, request, permissions, *needs_list_access)?;
                (ReadResponse::HistoryKeyCount(Ok(count)), false)
            }
            ReadRequest::HistoryKv(request) => {
                (ReadResponse::HistoryKv(Ok(past::read(lookup, request, permissions)?)), false)
            }
            _ => {
                let status = self.status(lookup);
                let is_known = status.last.index == self.known_index;
                (ReadResponse::HistoryStatus(status), is_known)
            }
        })
    }

    fn status(&self, lookup: &Lookup) -> Status {
        let journal::Coverage { first, last, gaps, bytes, .. } = lookup.reader.coverage();
        let timeline = Some(Arc::clone(&lookup.reader.state().timeline));
        let archives = self.archives.iter().map(|it| archives::with_lag(lookup, it.clone()));
        let (cut_short, view) = (lookup.reader.cut_short(), lookup.reader.view());
        let restores = view.kept_restores().map(|(it, _)| it).collect();
        let (archives, losses) = (archives.collect(), view.losses(lookup.now_ms));
        Status { timeline, first, last, bytes, gaps, archives, cut_short, restores, losses }
    }
}
