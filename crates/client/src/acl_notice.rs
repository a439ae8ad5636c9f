//! What responses tell about access control, so that a hidden result isn't taken for an empty one.

use std::sync::Arc;

use locks::Mutex;
use reqwest::{Method, StatusCode};
use tokio::sync::Notify;

use crate::Response;

/// What access control has done to a request. A later variant says more than an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum AclNotice {
    /// A read without a token has found nothing at an agent that denies by default.
    ///
    /// The response doesn't tell whether something is hidden: HashiCorp's servers tell that only to a request with a token.
    EmptyWithoutToken,
    /// The response to a request with a token lacks the results that this token may not read.
    Filtered,
    /// A request without a token was denied, or its response lacks results.
    NoToken,
}

/// Collects the notices of a [`Client`](crate::Client). Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AclNotices(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The greatest notice so far, and whether it was taken.
    greatest: Mutex<Option<(AclNotice, bool)>>,
    raised: Notify,
}

/// Marks a response that is an [`AclNotice::EmptyWithoutToken`] if its body is empty.
#[derive(Clone, Copy)]
struct Anonymous;

impl AclNotices {
    /// Returns a notice that says more than all that were taken before, so each is returned at most once.
    pub fn take(&self) -> Option<AclNotice> {
        let mut greatest = self.0.greatest.lock();
        let (notice, was_taken) = greatest.as_mut()?;
        (!std::mem::replace(was_taken, true)).then_some(*notice)
    }

    /// Runs `work`, and passes each notice that can be [taken](Self::take) to `report` as soon as it is known.
    pub async fn reporting<T>(
        &self,
        mut report: impl FnMut(AclNotice),
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = Box::pin(work);
        loop {
            let done = tokio::select! {
                biased;
                done = &mut work => Some(done),
                () = self.0.raised.notified() => None,
            };
            if let Some(notice) = self.take() {
                report(notice);
            }
            if let Some(done) = done {
                return done;
            }
        }
    }

    pub(crate) fn greatest(&self) -> Option<AclNotice> {
        self.0.greatest.lock().map(|(notice, _)| notice)
    }

    /// Examines the head of a response.
    pub(crate) fn on_head(&self, method: &Method, has_token: bool, response: &mut Response) {
        let (status, headers) = (response.status(), response.headers());
        if headers.get("x-consul-results-filtered-by-acls").is_some_and(|it| it == "true") {
            self.raise(if has_token { AclNotice::Filtered } else { AclNotice::NoToken });
        } else if !has_token && status == StatusCode::FORBIDDEN {
            self.raise(AclNotice::NoToken);
        } else if !has_token
            && method == Method::GET
            && headers.get("x-consul-default-acl-policy").is_some_and(|it| it == "deny")
        {
            // An unknown route has no index.
            if status == StatusCode::NOT_FOUND && headers.contains_key("x-consul-index") {
                self.raise(AclNotice::EmptyWithoutToken);
            }
            response.extensions_mut().insert(Anonymous);
        }
    }

    /// Examines the whole body of a response.
    pub(crate) fn on_body(&self, response: &Response, body: &[u8]) {
        if matches!(body.trim_ascii(), b"[]" | b"{}" | b"null") && Self::may_hide(response) {
            self.raise(AclNotice::EmptyWithoutToken);
        }
    }

    /// Returns whether an empty result in this response is an [`AclNotice::EmptyWithoutToken`].
    pub(crate) fn may_hide(response: &Response) -> bool {
        response.extensions().get::<Anonymous>().is_some()
    }

    pub(crate) fn raise(&self, notice: AclNotice) {
        let mut greatest = self.0.greatest.lock();
        if greatest.is_none_or(|(known, _)| known < notice) {
            *greatest = Some((notice, false));
            self.0.raised.notify_one();
        }
    }
}
