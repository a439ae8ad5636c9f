//! The expressions of `?filter=`, in the language of HashiCorp's go-bexpr. `docs/reference/filtering.md` describes it.
//!
//! [`compile`] resolves each selector once, against a [`Schema`], and returns a closure over typed rows. So errors don't
//! depend on the rows, and evaluation looks up no field by name. A new selector is a line in a schema, as in [`catalog`].

mod budget;
pub mod catalog;
mod condition;
pub mod criteria;
pub mod event;
mod lexer;
mod parser;
pub mod query;
pub mod session;
pub mod values;

pub use budget::Budget;
pub use condition::Condition;
pub use parser::{compile, is_slow_to_compile, require_quotes};

/// A test of a value. Its result is meaningless once the budget is exceeded.
pub type Predicate<T> = Box<dyn Fn(&T, &Budget) -> bool + Send + Sync>;

/// The result of compiling an expression or a part of it.
pub type Compiled<T> = Result<Predicate<T>, Error>;

/// The selectors and operators of a type, as the function that compiles a condition on it.
pub type Schema<T> = fn(Condition<'_>) -> Compiled<T>;

/// The reason why an expression is invalid or exceeds a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid filter: {0}")]
pub struct Error(String);

/// Returns a predicate that holds if all of these do.
pub fn all<T: 'static>(predicates: Vec<Predicate<T>>) -> Predicate<T> {
    match <[_; 1]>::try_from(predicates) {
        Ok([only]) => only,
        Err(list) => Box::new(move |row, budget| list.iter().all(|test| test(row, budget))),
    }
}

/// Returns a predicate that holds if one of these does.
fn any<T: 'static>(predicates: Vec<Predicate<T>>) -> Predicate<T> {
    match <[_; 1]>::try_from(predicates) {
        Ok([only]) => only,
        Err(list) => Box::new(move |row, budget| list.iter().any(|test| test(row, budget))),
    }
}
