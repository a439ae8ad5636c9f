//! The values of address templates, and the functions of Go and of go-sockaddr.

use std::cmp::Ordering;

use super::{TemplateError, addresses, selectors, unsupported};
use crate::host::{Host, Interface};

/// The names of all functions.
const NAMES: &str = "GetAllInterfaces GetDefaultInterfaces GetPrivateInterfaces GetPublicInterfaces GetPrivateIP \
    GetPrivateIPs GetPublicIP GetPublicIPs GetInterfaceIP GetInterfaceIPs include exclude sort unique limit offset math \
    attr join and or not eq ne lt le gt ge len index slice print println printf";

/// An argument or result of a function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Number(i64),
    Bool(bool),
    Interface(Interface),
    Interfaces(Vec<Interface>),
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl Value {
    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Text(_) | Self::Interfaces(_) => self.size() > 0,
            Self::Number(number) => *number != 0,
            Self::Bool(is_true) => *is_true,
            Self::Interface(_) => true,
        }
    }

    /// Returns the number of bytes or elements.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Interfaces(list) => list.len(),
            Self::Number(_) | Self::Bool(_) | Self::Interface(_) => 1,
        }
    }

    pub(super) fn to_text(&self) -> Result<String, TemplateError> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::Number(number) => Ok(number.to_string()),
            Self::Bool(is_true) => Ok(is_true.to_string()),
            Self::Interface(_) | Self::Interfaces(_) => Err(TemplateError::NoText),
        }
    }
}

pub(super) fn call(name: &str, arguments: &[Value], host: &Host) -> Result<Value, TemplateError> {
    if !NAMES.split_whitespace().any(|known| known == name) {
        return Err(TemplateError::Unsupported(name.to_owned()));
    }
    let mut result = builtin(name, arguments)?;
    if result.is_none() {
        let (input, parameters) = match arguments {
            [parameters @ .., Value::Interfaces(list)] => (Some(list.clone()), parameters),
            [parameters @ .., Value::Interface(one)] => (Some(vec![one.clone()]), parameters),
            _ => (None, arguments),
        };
        let texts: Result<Vec<String>, _> = parameters.iter().map(Value::to_text).collect();
        let texts = texts.map_err(|_| TemplateError::Arguments(name.to_owned()))?;
        let words = Vec::from_iter([name].into_iter().chain(texts.iter().map(String::as_str)));
        result = match input {
            Some(list) => transform(&words, list)?,
            None => source(&words, host)?,
        };
    }
    result.ok_or_else(|| TemplateError::Arguments(name.to_owned()))
}

/// Evaluates a function that reads the host's interfaces. Returns `None` if none takes these arguments.
fn source(words: &[&str], host: &Host) -> Result<Option<Value>, TemplateError> {
    let select = |criteria: &[(&str, &str, bool)], order| {
        let mut list = host.interfaces.clone();
        for (selector, value, is_included) in criteria {
            list = selectors::select(&list, selector, value, *is_included)?;
        }
        selectors::sort(list, order)
    };
    let (up, forwardable) = (("flags", "up", true), ("flags", "forwardable", true));
    let special = |is_private| ("rfc", "6890", is_private);
    let mut list = match *words {
        ["GetAllInterfaces"] => host.interfaces.clone(),
        ["GetDefaultInterfaces"] => {
            host.interfaces.iter().filter(|it| it.default_route.is_some()).cloned().collect()
        }
        ["GetPrivateInterfaces" | "GetPrivateIP"] => {
            select(&[forwardable, up, special(true)], "default,type,size")?
        }
        ["GetPublicInterfaces" | "GetPublicIP"] => {
            select(&[forwardable, up, special(false)], "default,type,size")?
        }
        ["GetPrivateIPs"] => select(&[forwardable, special(true)], "type,size")?,
        ["GetPublicIPs"] => select(&[special(false)], "type,size")?,
        ["GetInterfaceIP", name] => select(&[("name", name, true), forwardable], "type,size")?,
        ["GetInterfaceIPs", name] => select(&[("name", name, true)], "type,size")?,
        _ => return Ok(None),
    };
    if words[0].ends_with("Interfaces") {
        return Ok(Some(Value::Interfaces(list)));
    } else if words[0].ends_with("IP") {
        list.truncate(1);
    }
    transform(&["join", "address", " "], list)
}

/// Evaluates a function whose last argument is a list. Returns `None` if none takes these arguments.
fn transform(words: &[&str], mut list: Vec<Interface>) -> Result<Option<Value>, TemplateError> {
    let attributes = |name, list: &[Interface]| {
        list.iter().map(|it| addresses::attribute(it, name)).collect::<Result<Vec<_>, _>>()
    };
    match *words {
        [function @ ("include" | "exclude"), selector, value] => {
            list = selectors::select(&list, selector, value, function == "include")?;
        }
        ["sort", order] => list = selectors::sort(list, order)?,
        ["unique", name] => match name.to_ascii_lowercase().as_str() {
            "address" => list.dedup_by_key(|it| (it.address, it.prefix_length)),
            "name" => list.dedup_by(|one, other| one.device() == other.device()),
            _ => return Err(unsupported("unique", name)),
        },
        ["limit", count] => list.truncate(number(count)?),
        ["offset", count] => {
            let skipped = match count.strip_prefix('-') {
                Some(from_end) => list.len().saturating_sub(number(from_end)?),
                None => list.len().min(number(count)?),
            };
            list.drain(..skipped);
        }
        ["math", operation, value] => {
            list.iter_mut().try_for_each(|it| addresses::calculate(it, operation, value))?;
        }
        ["attr", name] => {
            list.truncate(1);
            return Ok(Some(attributes(name, &list)?.concat().into()));
        }
        ["join", _, separator] if separator.len() * list.len() > super::SIZE_MAX => {
            return Err(TemplateError::TooLarge);
        }
        ["join", name, separator] => {
            return Ok(Some(attributes(name, &list)?.join(separator).into()));
        }
        _ => return Ok(None),
    }
    Ok(Some(Value::Interfaces(list)))
}

/// Evaluates a function of Go's templates. Returns `None` if none takes these arguments.
fn builtin(name: &str, arguments: &[Value]) -> Result<Option<Value>, TemplateError> {
    let position = |value: &Value| number(&value.to_text()?);
    let outside = |value: &Value| {
        TemplateError::Invalid(value.to_text().unwrap_or_default(), "a position in the list")
    };
    Ok(match (name, arguments) {
        // The caller has returned any earlier argument that decides.
        ("and" | "or", [.., last]) => Some(last.clone()),
        ("not", [value]) => Some(Value::Bool(!value.is_true())),
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            Some(Value::Bool(others.contains(first)))
        }
        ("ne", [one, other]) => Some(Value::Bool(one != other)),
        ("lt", [one, other]) => compare(one, other, Ordering::is_lt),
        ("le", [one, other]) => compare(one, other, Ordering::is_le),
        ("gt", [one, other]) => compare(one, other, Ordering::is_gt),
        ("ge", [one, other]) => compare(one, other, Ordering::is_ge),
        ("len", [value @ (Value::Text(_) | Value::Interfaces(_))]) => {
            value.size().try_into().ok().map(Value::Number)
        }
        ("index", [Value::Interfaces(list), at]) => {
            Some(Value::Interface(list.get(position(at)?).ok_or_else(|| outside(at))?.clone()))
        }
        ("slice", [Value::Interfaces(list), start, end @ ..]) if end.len() <= 1 => {
            let range = position(start)?..end.first().map_or(Ok(list.len()), position)?;
            let part = list.get(range).ok_or_else(|| outside(end.first().unwrap_or(start)))?;
            Some(Value::Interfaces(part.to_vec()))
        }
        ("print" | "println", _) => Some(print(arguments, name == "println")?.into()),
        ("printf", [Value::Text(format), arguments @ ..]) => {
            printf(format, arguments)?.map(Value::Text)
        }
        _ => None,
    })
}

fn compare(one: &Value, other: &Value, holds: fn(Ordering) -> bool) -> Option<Value> {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => Some(Value::Bool(holds(one.cmp(other)))),
        (Value::Text(one), Value::Text(other)) => Some(Value::Bool(holds(one.cmp(other)))),
        _ => None,
    }
}

/// Concatenates values. `println` separates all of them by spaces, and `print` only those that aren't text.
fn print(values: &[Value], is_line: bool) -> Result<String, TemplateError> {
    let mut text = String::new();
    for (at, value) in values.iter().enumerate() {
        let has_text = |pair: &[Value]| pair.iter().any(|it| matches!(it, Value::Text(_)));
        if at > 0 && (is_line || !has_text(&values[at - 1..=at])) {
            text.push(' ');
        }
        text += &value.to_text()?;
    }
    Ok(if is_line { text + "\n" } else { text })
}

/// Formats values with `%s`, `%d` and `%v`. Returns `None` if there are too few or too many.
fn printf(format: &str, values: &[Value]) -> Result<Option<String>, TemplateError> {
    let (mut text, mut rest, mut values) = (String::new(), format, values.iter());
    while let Some((before, verb)) = rest.split_once('%') {
        text += before;
        match verb.chars().next() {
            Some('%') => text.push('%'),
            Some('s' | 'd' | 'v') => match values.next() {
                Some(value) => text += &value.to_text()?,
                None => return Ok(None),
            },
            other => return Err(unsupported("printf", &format!("%{}", String::from_iter(other)))),
        }
        rest = &verb[1..];
    }
    Ok(values.next().is_none().then(|| text + rest))
}

pub(super) fn number(text: &str) -> Result<usize, TemplateError> {
    text.parse().map_err(|_| TemplateError::Invalid(text.to_owned(), "a number"))
}
