//! Reads that accept old data: they ask the servers, leave a copy of the answer, and get the copy while no server answers.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::subscription::ListQuery;
use model::{Error, ReadRequest, ReadResponse};
use tokio::time::Instant;

use super::lists::Fetched;
use crate::copies::contact::{Need, is_outage};
use crate::copies::{Accepted, Copies, Interface, NoCopy, Question, is_behind, lacks_leader};
use crate::remote::unexpected_response;
use crate::{CacheControl, Cluster, Consistency, Meta, ReadOptions, Subscribed, WithMeta};

/// How a read wants its response.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Whole,
    /// From a subscription or in pages, if that is possible.
    List(Option<CacheControl>),
}

/// What the reads of a handle get while no server answers.
#[derive(Clone, Copy)]
pub(super) enum Fallback {
    /// The error of the outage.
    Error,
    /// The same, which for a stale read goes on to say that it has no copy.
    ExplainedError,
    /// The copies that they accept.
    Copies(Accepted),
}

/// Adds the result of [`Cluster::exclusion`] to the error of that read.
pub(super) fn with_exclusion(error: Error, exclusion: Option<NoCopy>) -> Error {
    match exclusion {
        Some(reason) => reason.explain(error, Interface::Http),
        None => error,
    }
}

impl Cluster {
    /// Returns a handle whose reads get the agent's copies while no server answers, as far as their settings permit.
    #[must_use]
    pub fn accepting_copies(self, accepted: Accepted) -> Self {
        Self { fallback: Fallback::Copies(accepted), ..self }
    }

    /// Returns a handle for the reads over HTTP that never get a copy. In an outage, the error of a stale one says so.
    #[must_use]
    pub fn without_copies(self) -> Self {
        Self { fallback: Fallback::ExplainedError, ..self }
    }

    /// Returns the old data that its reads accept.
    fn accepted(&self) -> Option<Accepted> {
        match self.fallback {
            Fallback::Copies(accepted) => Some(accepted),
            Fallback::Error | Fallback::ExplainedError => None,
        }
    }

    /// Returns the agent's copies, if it keeps any.
    pub fn copies(&self) -> Option<Copies> {
        self.subscriptions.copies()
    }

    /// Returns the copies if they concern this read.
    pub(super) fn copies_for(
        &self,
        request: &ReadRequest,
        options: &ReadOptions,
    ) -> Option<Copies> {
        let accepted = self.accepted()?;
        self.copies().filter(|copies| copies.concern(request, options, accepted.interface))
    }

    /// Returns why the copies don't concern a stale read over HTTP; `None` for any other read.
    pub(super) fn exclusion(&self, request: &ReadRequest, options: &ReadOptions) -> Option<NoCopy> {
        if options.consistency != Consistency::Stale || self.backend.reads_own_state(options) {
            return None;
        }
        match self.fallback {
            Fallback::Copies(accepted) if accepted.interface == Interface::Http => {
                Some(self.copies()?.exclusion(request))
            }
            Fallback::ExplainedError => self.copies().map(|_| NoCopy::NeverCopied),
            Fallback::Copies(_) | Fallback::Error => None,
        }
    }

    /// Waits for a response that any server can give, until the servers count as silent.
    ///
    /// # Errors
    /// That of the response, or [`Error::Unavailable`].
    pub async fn unless_silent<T>(
        &self,
        response: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        match self.copies() {
            Some(copies) => copies.contact().wait(Need::Server, Duration::ZERO, response).await,
            None => response.await,
        }
    }

    /// Waits for a response until the deadline, and for a handle that accepts old data only while the servers answer.
    pub(crate) async fn while_answering<T>(
        &self,
        response: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let response = pin!(self.in_time(response));
        if self.accepted().is_some() { self.unless_silent(response).await } else { response.await }
    }

    /// Reads a list from a subscription that follows the servers. Returns `None` if there is none, or if its data is old.
    pub async fn read_subscribed(
        &self,
        query: &ListQuery,
        mut options: ReadOptions,
        cache: Option<CacheControl>,
    ) -> Option<Result<Subscribed, Error>> {
        let is_copied = self.accepted().is_some();
        let read = self.fetch_subscribed(query, &mut options, cache, is_copied);
        match self.while_answering(pin!(read.map(Option::transpose))).await.transpose()? {
            Ok(found) if is_copied && lacks_leader(&found.meta) => None,
            Err(error) if is_copied && is_outage(&error) => None,
            result => Some(result),
        }
    }

    pub(super) fn read_whole_or_copy(
        &self,
        copies: Option<Copies>,
        request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<WithMeta<ReadResponse>, Error>> {
        Box::pin(async move {
            let Some(copies) = copies else {
                let exclusion = self.exclusion(&request, &options);
                let result = self.in_time(pin!(self.read_servers(request, options))).await;
                return result.map_err(|error| with_exclusion(error, exclusion));
            };
            match self.read_or_copy(copies, request, options, Form::Whole).await? {
                Fetched::Whole(found) => Ok(found),
                Fetched::Paged(..) | Fetched::Subscribed(_) => Err(unexpected_response()),
            }
        })
    }

    /// Reads from the servers, or else from the copies. A blocking query waits for the servers as long as for a change.
    pub(super) fn read_or_copy(
        &self,
        copies: Copies,
        request: ReadRequest,
        mut options: ReadOptions,
        form: Form,
    ) -> BoxFuture<'_, Result<Fetched, Error>> {
        Box::pin(async move {
            let accepted = self.accepted().ok_or_else(unexpected_response)?;
            let need =
                if options.consistency == Consistency::Stale { Need::Server } else { Need::Leader };
            let wait_ends = (options.index > 0).then(|| Instant::now() + options.wait);
            loop {
                let question = Question { request: &request, options: &options, accepted };
                let fetched = {
                    let fetch = pin!(self.fetch(question, form));
                    let wait = wait_ends.map_or(Duration::ZERO, |_| options.wait);
                    copies.contact().wait(need, wait, pin!(self.in_time(fetch))).await
                };
                let error = match fetched {
                    Ok(fetched) => {
                        let meta = keep(&copies, question, &fetched);
                        if !lacks_leader(&meta) {
                            return Ok(fetched);
                        }
                        return Box::pin(self.prefer_newer(&copies, question, fetched, meta)).await;
                    }
                    Err(error) if accepted.interface.falls_back_after(&error) => error,
                    Err(error) => {
                        copies.note_refusal(question, &error);
                        return Err(error);
                    }
                };
                // The rare cases are boxed, so that the futures of blocking queries don't grow.
                let copy = Box::pin(copies.answer(question, 0)).await;
                let held_until = match &copy {
                    Ok(Ok(copy)) => wait_ends.filter(|_| copy.meta.index <= options.index),
                    // A short outage is no reason to fail a read that has no copy. A DNS client would not wait.
                    Err(_) if accepted.interface == Interface::Http => copies.contact().hold(need),
                    Ok(Err(_)) | Err(_) => None,
                };
                let Some(held_until) = held_until.filter(|until| Instant::now() < *until) else {
                    let copy =
                        copy.map_err(|reason| reason.explain(error, accepted.interface))??;
                    copies.note_reader(question, &copy.meta);
                    copies.count_old_answer(question, &copy.meta);
                    return Ok(Fetched::Whole(copy));
                };
                drop(copy);
                Box::pin(copies.contact().pause(need, held_until)).await;
                if let Some(wait_ends) = wait_ends {
                    options.wait = wait_ends.saturating_duration_since(Instant::now());
                }
            }
        })
    }

    async fn fetch(&self, question: Question<'_>, form: Form) -> Result<Fetched, Error> {
        let (request, options) = (question.request.clone(), question.options.clone());
        match form {
            Form::Whole => self.read_servers(request, options).await.map(Fetched::Whole),
            Form::List(cache) => self.fetch_list(request, options, cache, true).await,
        }
    }

    /// Returns the answer of a server without a leader, or the copy if that is newer.
    async fn prefer_newer(
        &self,
        copies: &Copies,
        question: Question<'_>,
        fetched: Fetched,
        meta: Meta,
    ) -> Result<Fetched, Error> {
        let newer = copies.answer(question, meta.index).await.ok();
        let old = match (newer, fetched) {
            (Some(copy), _) => copy?,
            (None, Fetched::Whole(found))
                if question.accepted.interface == Interface::Dns && is_behind(&meta) =>
            {
                self.leave_out_dead(copies, question, found).await?
            }
            (None, fetched) => return Ok(fetched),
        };
        copies.count_old_answer(question, &old.meta);
        Ok(Fetched::Whole(old))
    }

    /// Corrects the lookup of a server that has had no leader for a while, by what this agent knows.
    async fn leave_out_dead(
        &self,
        copies: &Copies,
        question: Question<'_>,
        mut found: WithMeta<ReadResponse>,
    ) -> Result<WithMeta<ReadResponse>, Error> {
        let mut asked = question.request.clone();
        if let Some(wider) = copies.wider_lookup(question, &found.response) {
            let read = pin!(self.read_servers(wider.clone(), question.options.clone()));
            if let Ok(more) = self.in_time(read).await {
                (asked, found) = (wider, more);
            }
        }
        found.meta.is_old = true;
        found.response = copies.correct(question, &asked, found.response)?;
        Ok(found)
    }
}

/// Makes an answer of the servers the copy, unless the copy is newer, and returns its metadata.
fn keep(copies: &Copies, question: Question<'_>, fetched: &Fetched) -> Meta {
    let meta = match fetched {
        Fetched::Whole(found) => {
            copies.record(question, found);
            found.meta
        }
        Fetched::Paged(_, _, meta) => {
            copies.note_long_list(question, meta);
            *meta
        }
        // Its subscription passes each answer to the copies.
        Fetched::Subscribed(found) => found.meta,
    };
    copies.note_reader(question, &meta);
    meta
}
