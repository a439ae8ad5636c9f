//! Templates of prepared queries: each text of their service part may contain expressions `${…}` that are evaluated for the requested name.
//!
//! An expression may contain the variables `name.full`, `name.prefix` and `name.suffix`, the function `match(N)` (the N-th group of the regular expression's match), quoted strings, numbers and arithmetic.
//! `$$` is an escaped `$`. Syntax and error texts are those of HIL, as Consul 0.7.1 has it.

use std::cell::Cell;
use std::convert::Infallible;

use gocompat::re2::{self, Regex};
use model::{Error, PreparedQuery, QueryService, Text};

use crate::budget::RowBudget;
use crate::size::memory::{Heap, allocation};

mod expression;

use expression::{EvalError, Interpolated, NameVariables};

/// The only type of template.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// The most bytes that one evaluation produces, including intermediate results.
const EXPANSION_MAX: usize = 1 << 20;

/// The most steps of searching one name, which take about 30 ms.
const SEARCH_STEPS_MAX: usize = 1 << 20;

/// The most memory for the positions of groups. A search keeps those of all groups for each state of the program.
const CAPTURES_SIZE_MAX: usize = 32 << 20;

/// The number of groups whose copying doubles the time of a search.
const GROUPS_PER_STEP: usize = 16;

/// The work that counts as one row of a [`RowBudget`].
const STEPS_PER_ROW: usize = 32;
const BYTES_PER_ROW: usize = 256;

/// Checks that a query is a valid template, or none, for the state machine. Errors have Consul 0.7.1's text.
///
/// Servers of all releases must agree on the result, so the limits on work don't apply here. The leader has checked them.
///
/// # Errors
/// If the type is unknown, or if the regular expression or an expression in a text is invalid.
pub(crate) fn check_template(query: &PreparedQuery) -> Result<(), TemplateError> {
    if query.template.kind.is_empty() {
        return Ok(());
    }
    let template =
        Template::parse(query)?.with_regexp(query, |it| it.compile_without_work_limit())?;
    if !template.is_valid_for_all_names() {
        // The query's own name is the shortest one that matches.
        template.expand(&query.name, usize::MAX)?;
    }
    Ok(())
}

/// Returns whether a query is a template whose regular expression [has recent syntax](re2::Expression::has_recent_syntax).
pub fn has_recent_regexp(query: &PreparedQuery) -> bool {
    !query.template.kind.is_empty()
        && re2::Expression::parse(&query.template.regexp).is_ok_and(|it| it.has_recent_syntax())
}

/// Checks the template of a query in a snapshot, with bounded work. A restore keeps the query, whatever the result.
///
/// # Errors
/// If it is invalid, or if only exceeding a limit could show that it is valid.
pub fn check_saved_template(query: &PreparedQuery) -> Result<(), Error> {
    match check_within_limits(query) {
        Err(error) if error.is_too_large() => match Template::parse(query) {
            Ok(template) if !template.is_valid_for_all_names() => Err(error.into()),
            Ok(_) | Err(_) => Ok(()),
        },
        result => Ok(result?),
    }
}

fn check_within_limits(query: &PreparedQuery) -> Result<(), TemplateError> {
    if !query.template.kind.is_empty() {
        Template::compile(query)?.render(&query.name, &RowBudget::unlimited())?;
    }
    Ok(())
}

/// Checks that a query's template doesn't exceed the size limits.
///
/// Compiling a too large template takes long. Call this before the query is written to the log, so that it doesn't block
/// the store. Other errors are reported when the query is applied, after those of its name.
///
/// # Errors
/// [`Error::Invalid`], as when the query is applied.
pub fn check_template_size(query: &PreparedQuery) -> Result<(), Error> {
    match check_within_limits(query) {
        Err(error) if error.is_too_large() => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns about the memory of a [`Template`] for this service part, without its regular expression.
pub(crate) fn parsed_bytes(service: &QueryService) -> u64 {
    /// The segments of a text, of which the shortest list has room for four.
    const SEGMENTS: u64 = 192;
    /// An expression, an argument or an operand.
    const OPERAND: u64 = 128;

    let mut texts = 0;
    let mut bytes = 0;
    let Ok(()) = visit(&mut service.clone(), &mut |_, text| {
        texts += 1;
        if !text.is_empty() {
            bytes += SEGMENTS + allocation(text.len());
        }
        if text.contains(&b'$') {
            let operands = text.iter().filter(|byte| b"(,+-*/%".contains(byte)).count();
            bytes += operands as u64 * OPERAND;
        }
        Ok::<_, Infallible>(())
    });
    bytes + service.heap() + allocation(size_of::<Interpolated>() * usize::next_power_of_two(texts))
}

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template {
    prefix: Text,
    service: QueryService,
    /// The parsed texts of `service`, in the order of [`visit`].
    texts: Vec<Interpolated>,
    regexp: Option<Regex>,
    /// The steps of searching one byte of a name.
    steps_per_byte: usize,
    /// The work of evaluating the texts for an empty name, in the rows of a [`RowBudget`].
    rows: usize,
}

/// The error of an invalid template.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("Bad Template.Type '{0}'")]
    Kind(Text),
    #[error("Bad format '{text}' in Service{path}: {source}")]
    Format { text: Text, path: String, source: expression::SyntaxError },
    #[error("Bad Regexp: {0}")]
    Regexp(#[from] re2::RegexpError),
    #[error("Bad evaluation for '{text}' in Service{path}: {source}")]
    Evaluation { text: Text, path: String, source: EvalError },
    #[error("the template expands to more than {EXPANSION_MAX} bytes for this name")]
    Expansion,
    #[error("the template's Regexp can search names of up to {0} bytes")]
    LongName(usize),
    #[error("the template is too large for the event loop")]
    OverBudget,
}

impl TemplateError {
    /// Returns whether the template exceeds a size limit. It may still be valid in Consul 0.7.1, which has fewer limits.
    pub(crate) fn is_too_large(&self) -> bool {
        match self {
            Self::Regexp(bad) => bad.is_too_large(),
            Self::Format { source, .. } => source.is_too_large(),
            Self::Expansion | Self::LongName(_) | Self::OverBudget => true,
            Self::Kind(_) | Self::Evaluation { .. } => false,
        }
    }
}

impl From<TemplateError> for Error {
    fn from(error: TemplateError) -> Self {
        Self::Invalid(format!("failed compiling template: {error}"))
    }
}

impl Template {
    /// Compiles the regular expression and the expressions of a query.
    pub(crate) fn compile(query: &PreparedQuery) -> Result<Self, TemplateError> {
        Self::parse(query)?.with_regexp(query, |regexp| {
            regexp.compile(re2::PROGRAM_SIZE_MAX.min(CAPTURES_SIZE_MAX / (regexp.groups() + 1)))
        })
    }

    /// Parses the expressions of a query, without its regular expression.
    fn parse(query: &PreparedQuery) -> Result<Self, TemplateError> {
        if query.template.kind != NAME_PREFIX_MATCH {
            return Err(TemplateError::Kind(query.template.kind.clone()));
        }
        let mut service = query.service.clone();
        let (mut texts, mut rows) = (Vec::new(), 0);
        visit(&mut service, &mut |path, text| {
            let parts = expression::parse(text).map_err(|source| TemplateError::Format {
                text: text.clone(),
                path: path.to_string(),
                source,
            })?;
            texts.push(parts);
            // An expression has at least two bytes, and a row is the time of several.
            rows += 1 + text.len() / 16;
            Ok::<_, TemplateError>(())
        })?;
        let prefix = query.name.clone();
        Ok(Self { prefix, service, texts, regexp: None, steps_per_byte: 0, rows })
    }

    fn with_regexp(
        mut self,
        query: &PreparedQuery,
        compile: fn(&re2::Expression<'_>) -> Result<Regex, re2::RegexpError>,
    ) -> Result<Self, TemplateError> {
        if !query.template.regexp.is_empty() {
            let regexp = re2::Expression::parse(&query.template.regexp)?;
            self.regexp = Some(compile(&regexp)?);
            self.steps_per_byte =
                regexp.steps_per_byte().saturating_mul(1 + regexp.groups() / GROUPS_PER_STEP);
        }
        Ok(self)
    }

    /// Returns whether the evaluation succeeds for any name, in a time that is proportional to the template's size.
    ///
    /// A name causes an error only where it is used as a number, and no number has an `x`.
    fn is_valid_for_all_names(&self) -> bool {
        let (x, bytes_left) = (&b"x"[..], Cell::new(usize::MAX));
        let facts = NameVariables {
            full: x,
            prefix: x,
            suffix: x,
            groups: &[],
            missing_group: x,
            bytes_left,
        };
        self.texts.iter().all(|text| text.evaluate(&facts).is_ok())
    }

    /// Evaluates the template for a name, within the limits and the budget.
    pub(crate) fn render(
        &self,
        name: &[u8],
        budget: &RowBudget,
    ) -> Result<QueryService, TemplateError> {
        let steps = self.steps_per_byte.saturating_mul(name.len());
        if steps > SEARCH_STEPS_MAX {
            return Err(TemplateError::LongName(SEARCH_STEPS_MAX / self.steps_per_byte));
        }
        // Each row of the template may have a copy of the name.
        let bytes = self.rows.saturating_mul(name.len()).min(EXPANSION_MAX);
        if !budget.spend(self.rows + steps / STEPS_PER_ROW + bytes / BYTES_PER_ROW) {
            return Err(TemplateError::OverBudget);
        }
        self.expand(name, EXPANSION_MAX)
    }

    fn expand(&self, name: &[u8], bytes_max: usize) -> Result<QueryService, TemplateError> {
        let found = self.regexp.as_ref().and_then(|re| re.captures(name));
        let groups: Vec<&[u8]> = found
            .iter()
            .flat_map(|found| found.iter())
            .map(|group| group.map_or(&b""[..], |group| group.as_bytes()))
            .collect();
        let facts = NameVariables {
            full: name,
            prefix: &self.prefix,
            suffix: name.strip_prefix(&*self.prefix).unwrap_or(name),
            groups: &groups,
            missing_group: b"",
            bytes_left: Cell::new(bytes_max),
        };
        let mut service = self.service.clone();
        let mut texts = self.texts.iter();
        visit(&mut service, &mut |path, text| {
            if let Some(parts) = texts.next() {
                let filled = parts.evaluate(&facts);
                *text = filled.map_err(|source| match source {
                    EvalError::TooLarge => TemplateError::Expansion,
                    source => TemplateError::Evaluation {
                        text: text.clone(),
                        path: path.to_string(),
                        source,
                    },
                })?;
            }
            Ok::<_, TemplateError>(())
        })?;
        if service.details().remove_empty_tags
            && let Some(tags) = &mut service.tags
        {
            tags.retain(|tag| !tag.is_empty());
        }
        Ok(service)
    }
}

/// The location of a text in the service part, for error messages.
#[derive(Debug, Clone, Copy)]
enum Path<'a> {
    Field(&'static str),
    Item(&'static str, usize),
    Pair(&'static str, &'a Text),
}

impl std::fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Field(field) => f.write_str(field),
            Self::Item(field, place) => write!(f, "{field}[{place}]"),
            Self::Pair(field, name) => write!(f, "{field}[{name}]"),
        }
    }
}

/// Calls `each` with every text of the service part, in a fixed order.
fn visit<E>(
    service: &mut QueryService,
    each: &mut impl FnMut(Path<'_>, &mut Text) -> Result<(), E>,
) -> Result<(), E> {
    each(Path::Field(".Service"), &mut service.service)?;
    for (place, text) in service.datacenters.iter_mut().flatten().enumerate() {
        each(Path::Item(".Failover.Datacenters", place), text)?;
    }
    each(Path::Field(".Near"), &mut service.near)?;
    for (place, text) in service.tags.iter_mut().flatten().enumerate() {
        each(Path::Item(".Tags", place), text)?;
    }
    for (name, text) in &mut service.node_meta {
        each(Path::Pair(".NodeMeta", name), text)?;
    }
    let Some(details) = &mut service.details else { return Ok(()) };
    for (name, text) in &mut details.service_meta {
        each(Path::Pair(".ServiceMeta", name), text)?;
    }
    for (place, text) in details.ignore_check_ids.iter_mut().enumerate() {
        each(Path::Item(".IgnoreCheckIDs", place), text)?;
    }
    for (place, text) in details.targets.iter_mut().enumerate() {
        each(Path::Item(".Failover.Targets", place), text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
