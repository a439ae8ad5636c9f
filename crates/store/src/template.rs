//! Templates of prepared queries: each text of their service part may contain expressions `${…}` that are evaluated for the requested name.
//!
//! An expression may contain the variables `name.full`, `name.prefix` and `name.suffix`, the function `match(N)` (the N-th group of the regular expression's match), quoted strings, numbers and arithmetic.
//! `$$` is an escaped `$`. Syntax and error texts are those of HIL, the original's language, at the time of 0.7.1.

use model::{Error, PreparedQuery, QueryService, Text, re2};
use regex::bytes::Regex;

mod expression;

use expression::{Interpolated, NameVariables};

/// The only type of template.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// Checks that a query is a valid template, or none. Errors have the original's text.
///
/// # Errors
/// If the type is unknown, or if the regular expression or an expression in a text is invalid.
pub(crate) fn check_template(query: &PreparedQuery) -> Result<(), TemplateError> {
    if query.template.kind.is_empty() {
        return Ok(());
    }
    // The query's own name is the shortest one that matches.
    Template::compile(query)?.render(&query.name)?;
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
    match check_template(query) {
        Err(error) if error.is_too_large() => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template {
    prefix: Text,
    service: QueryService,
    /// The parsed texts of `service`, in the order of [`visit`].
    texts: Vec<Interpolated>,
    regexp: Option<Regex>,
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
    Evaluation { text: Text, path: String, source: expression::EvalError },
}

impl TemplateError {
    /// Returns whether the template exceeds a size limit. It may still be valid in the original, which has fewer limits.
    pub(crate) fn is_too_large(&self) -> bool {
        match self {
            Self::Regexp(bad) => bad.is_too_large(),
            Self::Format { source, .. } => source.is_too_large(),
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
        if query.template.kind != NAME_PREFIX_MATCH {
            return Err(TemplateError::Kind(query.template.kind.clone()));
        }
        let mut service = query.service.clone();
        let mut texts = Vec::new();
        visit(&mut service, &mut |path, text| {
            let parts = expression::parse(text).map_err(|source| TemplateError::Format {
                text: text.clone(),
                path: path.to_string(),
                source,
            })?;
            texts.push(parts);
            Ok::<_, TemplateError>(())
        })?;
        let regexp = &query.template.regexp;
        let regexp = match regexp.is_empty() {
            true => None,
            false => Some(re2::compile(regexp)?),
        };
        Ok(Self { prefix: query.name.clone(), service, texts, regexp })
    }

    /// Evaluates the template for a name.
    pub(crate) fn render(&self, name: &[u8]) -> Result<QueryService, TemplateError> {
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
        };
        let mut service = self.service.clone();
        let mut texts = self.texts.iter();
        visit(&mut service, &mut |path, text| {
            if let Some(parts) = texts.next() {
                let filled = parts.evaluate(&facts);
                *text = filled.map_err(|source| TemplateError::Evaluation {
                    text: text.clone(),
                    path: path.to_string(),
                    source,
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
