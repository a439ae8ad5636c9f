//! One condition of an expression, and the resolution of its selector.

use std::cell::Cell;

use model::Text;

use crate::{Budget, Compiled, Error, Schema};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Equals,
    IsEmpty,
    /// Also `in`, which has its operands in the other order.
    Contains,
    Matches,
}

/// A condition as it is written.
#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) path: Vec<Text>,
    pub(crate) operator: Operator,
    pub(crate) is_negated: bool,
    pub(crate) value: Text,
}

/// A condition whose selector is resolved up to some name.
#[derive(Debug, Clone, Copy)]
pub struct Condition<'a> {
    pub(crate) comparison: &'a Comparison,
    pub(crate) datacenter: &'a [u8],
    /// The total size of the regular expressions that are compiled so far, in bytes.
    pub(crate) program_bytes: &'a Cell<usize>,
    resolved: usize,
}

impl<'a> Condition<'a> {
    pub(crate) fn new(
        comparison: &'a Comparison,
        datacenter: &'a [u8],
        program_bytes: &'a Cell<usize>,
    ) -> Self {
        Self { comparison, datacenter, program_bytes, resolved: 0 }
    }

    /// Returns the next name of the selector, and the condition on what it names.
    pub fn descend(self) -> Option<(&'a [u8], Self)> {
        let name = self.comparison.path.get(self.resolved)?;
        Some((name.as_bytes(), Self { resolved: self.resolved + 1, ..self }))
    }

    /// Compiles the condition for a field that a row holds.
    ///
    /// # Errors
    /// Those of the schema.
    pub fn field<T: 'static, U: ?Sized + 'static>(
        self,
        schema: Schema<U>,
        get: fn(&T) -> &U,
    ) -> Compiled<T> {
        let test = schema(self)?;
        Ok(Box::new(move |row, budget| test(get(row), budget)))
    }

    /// Compiles the condition for a value that is computed from a row.
    ///
    /// # Errors
    /// Those of the schema.
    pub fn computed<T: 'static, U: 'static>(
        self,
        schema: Schema<U>,
        get: fn(&T) -> U,
    ) -> Compiled<T> {
        let test = schema(self)?;
        Ok(Box::new(move |row, budget| test(&get(row), budget)))
    }

    /// Returns the error for a selector that doesn't continue with one of these names.
    pub fn unknown_field(self, names: &[&str]) -> Error {
        self.error(&format!("is not valid; the fields here are {}", names.join(", ")))
    }

    pub(crate) fn error(self, problem: &str) -> Error {
        let names: Vec<_> = self.comparison.path.iter().map(Text::to_str_lossy).collect();
        Error(format!("selector {:?} {problem}", names.join(".")))
    }

    /// Returns the operator and the value. The selector must end here.
    pub(crate) fn operation(self) -> Result<(Operator, Text), Error> {
        if self.descend().is_some() {
            return Err(self.error("is not valid; it continues after a value without fields"));
        }
        Ok((self.comparison.operator, self.comparison.value.clone()))
    }

    /// Completes the condition with the test of its operator and the steps which that takes.
    ///
    /// Negation applies here, to the innermost value: `Checks.Status != passing` holds if one check differs.
    pub(crate) fn test<T: ?Sized + 'static>(
        self,
        steps: impl Fn(&T) -> usize + Send + Sync + 'static,
        holds: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> Compiled<T> {
        let is_negated = self.comparison.is_negated;
        Ok(Box::new(move |value: &T, budget: &Budget| {
            budget.spend(steps(value)) && holds(value) != is_negated
        }))
    }
}

/// Compiles a condition on an object. Each line has a name, a method of [`Condition`], a schema and the value.
#[macro_export]
macro_rules! fields {
    ($condition:ident, |$row:ident: &$type:ty| { $($name:literal => $method:ident($schema:expr, $value:expr),)* }) => {
        match $condition.descend() {
            $(Some((name, inner)) if name == $name.as_bytes() => inner.$method($schema, |$row: &$type| {
                let _ = $row;
                $value
            }),)*
            _ => Err($condition.unknown_field(&[$($name),*])),
        }
    };
}
