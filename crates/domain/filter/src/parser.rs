//! A recursive descent parser that compiles an expression while it reads it.

use std::cell::Cell;

use model::Text;

use crate::condition::{Comparison, Operator};
use crate::lexer::Lexer;
use crate::{Compiled, Condition, Error, Schema, all, any};

const BYTES_MAX: usize = 32 << 10;
const NESTING_MAX: usize = 32;
const CONDITIONS_MAX: usize = 1024;
const REGEXES_MAX: usize = 16;

/// The longest expression that is compiled on the event loop, in bytes.
const INLINE_BYTES_MAX: usize = 2048;

/// Returns whether [`compile`] belongs on a background thread: the expression is long or may have a regular expression.
pub fn is_slow_to_compile(expression: &[u8]) -> bool {
    expression.len() > INLINE_BYTES_MAX || memchr::memmem::find(expression, b"matches").is_some()
}

/// Compiles an expression for the rows of a datacenter. An empty one holds for all rows.
///
/// # Errors
/// If it is malformed, exceeds a limit, or has a selector, operator or value that doesn't fit the schema.
pub fn compile<T: 'static>(expression: &[u8], schema: Schema<T>, datacenter: &[u8]) -> Compiled<T> {
    if expression.is_empty() {
        return Ok(Box::new(|_, _| true));
    }
    check_limit(expression.len(), BYTES_MAX, "bytes")?;
    let text = str::from_utf8(expression).map_err(|_| Error("it is not UTF-8".to_owned()))?;
    let mut parser = Parser {
        lexer: Lexer::new(text),
        schema,
        datacenter,
        conditions: 0,
        regexes: 0,
        program_bytes: Cell::new(0),
    };
    let predicate = parser.disjunction(0)?;
    if !parser.lexer.is_at_end() {
        return Err(parser.lexer.expected("'and' or 'or'"));
    }
    Ok(predicate)
}

/// Refuses a bare word with a hyphen, as go-bexpr does. [`compile`] accepts it.
///
/// # Errors
/// With the first such word. The text begins like that of Consul.
pub fn require_quotes(expression: &[u8]) -> Result<(), Error> {
    match Lexer::new(&String::from_utf8_lossy(expression)).hyphenated_word() {
        Some(word) => Err(Error(format!(
            "Failed to create boolean expression evaluator: {word} needs quotes"
        ))),
        None => Ok(()),
    }
}

pub(crate) fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    if count > limit { Err(Error(format!("it has more than {limit} {what}"))) } else { Ok(()) }
}

struct Parser<'a, T> {
    lexer: Lexer<'a>,
    schema: Schema<T>,
    datacenter: &'a [u8],
    conditions: usize,
    regexes: usize,
    program_bytes: Cell<usize>,
}

impl<T: 'static> Parser<'_, T> {
    fn disjunction(&mut self, depth: usize) -> Compiled<T> {
        let mut operands = vec![self.conjunction(depth)?];
        while self.lexer.accept("or") {
            operands.push(self.conjunction(depth)?);
        }
        Ok(any(operands))
    }

    fn conjunction(&mut self, depth: usize) -> Compiled<T> {
        let mut operands = vec![self.operand(depth)?];
        while self.lexer.accept("and") {
            operands.push(self.operand(depth)?);
        }
        Ok(all(operands))
    }

    fn operand(&mut self, depth: usize) -> Compiled<T> {
        check_limit(depth, NESTING_MAX, "levels of nesting")?;
        if self.lexer.accept("not") {
            let inner = self.operand(depth + 1)?;
            return Ok(Box::new(move |row, budget| budget.spend(1) && !inner(row, budget)));
        }
        if self.lexer.accept("(") {
            let inner = self.disjunction(depth + 1)?;
            self.lexer.require(")")?;
            return Ok(inner);
        }
        let comparison = comparison(&mut self.lexer)?;
        self.conditions += 1;
        self.regexes += usize::from(comparison.operator == Operator::Matches);
        check_limit(self.conditions, CONDITIONS_MAX, "conditions")?;
        check_limit(self.regexes, REGEXES_MAX, "regular expressions")?;
        (self.schema)(Condition::new(&comparison, self.datacenter, &self.program_bytes))
    }
}

fn comparison(lexer: &mut Lexer<'_>) -> Result<Comparison, Error> {
    // A bare word is a value if `in` follows, and otherwise the start of a selector.
    let mut ahead = *lexer;
    if let Ok(value) = ahead.value() {
        let is_negated = ahead.accept("not");
        if ahead.accept("in") {
            *lexer = ahead;
            let path = lexer.selector()?;
            return Ok(Comparison { path, operator: Operator::Contains, is_negated, value });
        }
    }
    let path = lexer.selector()?;
    let (operator, is_negated) = operator(lexer)?;
    let value = if operator == Operator::IsEmpty { Text::default() } else { lexer.value()? };
    Ok(Comparison { path, operator, is_negated, value })
}

/// Parses the operator after a selector, and whether it is negated.
fn operator(lexer: &mut Lexer<'_>) -> Result<(Operator, bool), Error> {
    for (symbol, is_negated) in [("==", false), ("!=", true)] {
        if lexer.accept(symbol) {
            return Ok((Operator::Equals, is_negated));
        }
    }
    let (has_is, is_negated) = (lexer.accept("is"), lexer.accept("not"));
    if has_is {
        lexer.require("empty").map(|()| (Operator::IsEmpty, is_negated))
    } else if lexer.accept("contains") {
        Ok((Operator::Contains, is_negated))
    } else if lexer.accept("matches") {
        Ok((Operator::Matches, is_negated))
    } else {
        Err(lexer.expected("==, !=, is empty, in, contains or matches"))
    }
}
