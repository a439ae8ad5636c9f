//! Runs a future that must go on while its caller is suspended.

use std::panic::resume_unwind;

use tokio::task::JoinSet;

use crate::erased::{self, Output, Pending};
use crate::profile::RequestLabel;

/// Runs a future in a task of its own, which is aborted when the result is dropped.
///
/// A connection stops polling its reads while its peer takes no responses. A semaphore still hands its next permit to such a
/// read, and all other waiters stall. So a read waits for a shared permit, and holds it, only in here.
///
/// # Panics
/// If the future panics.
pub fn spawned<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    erased::output(spawn_erased(Box::pin(async move { Box::new(future.await) as Output })))
}

pub(crate) fn spawn_erased(future: Pending) -> Pending {
    Box::pin(async move {
        let mut task = JoinSet::new();
        match RequestLabel::continued("") {
            Some(label) => task.spawn(label.attach(future)),
            None => task.spawn(future),
        };
        match task.join_next().await {
            Some(Ok(output)) => output,
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            // The runtime is shutting down, and drops the caller too.
            Some(Err(_)) | None => std::future::pending().await,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::{Context, Waker};

    use tokio::sync::{Semaphore, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_suspended_caller_holds_no_permit() {
        let permits = Arc::new(Semaphore::new(0));
        let turn = Arc::clone(&permits).acquire_owned();
        let mut suspended = Box::pin(spawned(async { turn.await.is_ok() }));
        assert!(suspended.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        tokio::task::yield_now().await;
        permits.add_permits(1);
        assert_eq!(permits.available_permits(), 0);
        drop(permits.acquire().await.unwrap());
        assert!(suspended.await);
    }

    #[tokio::test]
    async fn the_task_ends_with_its_caller_and_passes_on_a_panic() {
        let (sender, receiver) = oneshot::channel::<()>();
        let mut caller = Box::pin(spawned(async { (std::future::pending::<()>().await, sender) }));
        assert!(caller.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(caller);
        assert!(receiver.await.is_err());
        let panicking = tokio::spawn(spawned(async { panic!("in the task") }));
        assert!(panicking.await.unwrap_err().is_panic());
    }
}
