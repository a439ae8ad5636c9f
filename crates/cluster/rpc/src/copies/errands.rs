//! The requests that the copies send by themselves: for the rights of their readers, and for the completions of DNS names.

use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use model::{Error, QueryExplain, ReadRequest, ReadResponse, Text};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Accepted, Copies, Question};
use crate::{ReadOptions, WithMeta};

/// The most completions that wait.
pub(super) const COMPLETIONS_MAX: usize = 1024;

/// The most errands that are under way.
const PARALLEL_MAX: usize = 8;

/// How long one waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The least time between two questions about a token, whatever the servers' TTL is, and the time after a failed one.
const REFRESH_PAUSE: Duration = Duration::from_secs(5);

/// A lookup that adds rows to the copy of a DNS name.
pub(super) struct Completion {
    pub(super) request: ReadRequest,
    pub(super) options: ReadOptions,
    pub(super) accepted: Accepted,
}

impl Copies {
    /// Never returns.
    pub(super) async fn run_errands(&self) {
        loop {
            let now = Instant::now();
            let (tokens, completions) = {
                let mut table = self.0.table.lock();
                let due = table.readers.iter().filter(|(_, reader)| reader.due <= now);
                let tokens = Vec::from_iter(due.map(|(token, _)| token.clone()));
                (tokens, std::mem::take(&mut table.completions))
            };
            stream::iter(tokens).for_each_concurrent(PARALLEL_MAX, |it| self.refresh(it)).await;
            stream::iter(completions)
                .for_each_concurrent(PARALLEL_MAX, |it| self.complete(it))
                .await;

            let next = self.0.table.lock().readers.values().map(|reader| reader.due).min();
            match next {
                Some(next) => _ = timeout_at(next, self.0.errand_due.notified()).await,
                None => self.0.errand_due.notified().await,
            }
        }
    }

    /// Keeps the rights of a reader as fresh as the servers' TTL demands, also while it doesn't read.
    async fn refresh(&self, token: Text) {
        let mut life = Duration::ZERO;
        if !self.are_servers_silent() {
            match timeout(TIMEOUT, self.0.host.refresh(&token)).await {
                Ok(Ok(rest)) => life = rest,
                Ok(Err(error)) if *error.kind() == Error::AclNotFound => {
                    return self.forget_token(&token, &Text::default());
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        let rights = self.0.host.rights(&token);
        let mut table = self.0.table.lock();
        if let Some(reader) = table.readers.get_mut(&token) {
            reader.due = Instant::now() + life.max(REFRESH_PAUSE);
        }
        if let Some(rights) = rights {
            table.set_rights(&token, rights.version);
            self.0.upkeep_due.notify_one();
        }
    }

    async fn complete(&self, Completion { request, options, accepted }: Completion) {
        let question = Question { request: &request, options: &options, accepted };
        let Some(found) = self.read(request.clone(), &options).await else { return };
        self.record(question, &found);
        if let ReadRequest::QueryExecute(execute) = &request {
            let explain = QueryExplain { query: execute.query.clone() };
            let explained = self.read(explain.into(), &options).await.map(|found| found.response);
            if let Some(ReadResponse::QueryExplain(Ok(query))) = explained {
                self.record_conditions(question, query.0.service.clone());
            }
        }
    }

    async fn read(
        &self,
        request: ReadRequest,
        options: &ReadOptions,
    ) -> Option<WithMeta<ReadResponse>> {
        if self.are_servers_silent() {
            return None;
        }
        timeout(TIMEOUT, self.0.cluster.backend.read(request, options.clone())).await.ok()?.ok()
    }
}
