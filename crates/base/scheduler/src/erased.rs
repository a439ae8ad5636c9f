//! Work and results without their types.
//!
//! Hundreds of places offload or spawn work. With its type, each would get its own copy of a channel or of a task, which cost
//! megabytes of code and minutes of compilation. Without it they cost an allocation, beside a change of the thread or the task.

use std::any::Any;
use std::pin::Pin;

pub(crate) type Output = Box<dyn Any + Send>;
pub(crate) type Work = Box<dyn FnOnce() -> Output + Send>;
pub(crate) type Pending = Pin<Box<dyn Future<Output = Output> + Send>>;

pub(crate) fn work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Work {
    Box::new(move || Box::new(work()))
}

/// Waits for work whose result is a `T`.
pub(crate) async fn output<T: 'static>(pending: Pending) -> T {
    *pending.await.downcast().expect("work returns the type that it had")
}
