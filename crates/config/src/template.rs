//! Address templates in the language of go-sockaddr: text with pipelines between `{{` and `}}`.
//!
//! Variables and control structures of Go's templates are not supported.

mod selectors;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use super::host::{self, Host, Interface};

/// Why a template cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum TemplateError {
    /// A pipeline is not closed.
    #[error("missing }}}}")]
    Unclosed,
    /// A string is not closed.
    #[error("unterminated string")]
    UnterminatedString,
    /// The result of a pipeline is not text.
    #[error(r#"the pipeline must end in attr "address" or join "address" " ""#)]
    NoText,
    /// This call is not implemented.
    #[error("'{0}' is not supported")]
    Unsupported(String),
    /// An argument is not a number.
    #[error("{0:?} is not a number")]
    Number(String),
    /// An argument is not a network.
    #[error("{0:?} is not a network")]
    Network(String),
    /// An argument is not a regular expression, for this reason.
    #[error("{0}")]
    Pattern(String),
}

/// The result of a function, and the input of the next one.
enum Piped<'a> {
    Nothing,
    Interfaces(Vec<&'a Interface>),
    Text(String),
}

/// Replaces each pipeline in `text` by its result.
pub(super) fn expand(text: &str, host: &Host) -> Result<String, TemplateError> {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or(TemplateError::Unclosed)?;
        // `{{- ` and ` -}}` remove the white space beside them.
        let (before, action) = action
            .strip_prefix("- ")
            .map_or((before, action), |action| (before.trim_end(), action));
        let (action, after) = action
            .strip_suffix(" -")
            .map_or((action, after), |action| (action, after.trim_start()));
        expanded.push_str(before);
        expanded.push_str(&evaluate(action, host)?);
        rest = after;
    }
    Ok(expanded + rest)
}

fn evaluate(action: &str, host: &Host) -> Result<String, TemplateError> {
    let mut piped = Piped::Nothing;
    for call in calls(action)? {
        let words: Vec<&str> = call.iter().map(String::as_str).collect();
        piped = match piped {
            Piped::Nothing => source(&words, host)?,
            Piped::Interfaces(interfaces) => transform(&words, interfaces)?,
            Piped::Text(_) => return Err(unsupported(&words)),
        };
    }
    match piped {
        Piped::Text(text) => Ok(text),
        Piped::Nothing | Piped::Interfaces(_) => Err(TemplateError::NoText),
    }
}

/// Splits a pipeline into its calls, each a function and its arguments.
fn calls(action: &str) -> Result<Vec<Vec<String>>, TemplateError> {
    let (mut calls, mut call) = (Vec::new(), Vec::new());
    let mut chars = action.chars().peekable();
    while let Some(first) = chars.next() {
        match first {
            '|' => calls.push(std::mem::take(&mut call)),
            '"' | '`' | '\'' => {
                let mut word = String::new();
                loop {
                    match chars.next().ok_or(TemplateError::UnterminatedString)? {
                        '\\' if first == '"' => {
                            word.push(chars.next_if(|c| "\\\"".contains(*c)).unwrap_or('\\'))
                        }
                        last if last == first => break,
                        other => word.push(other),
                    }
                }
                call.push(word);
            }
            _ if first.is_whitespace() => {}
            _ => {
                let rest =
                    std::iter::from_fn(|| chars.next_if(|c| !c.is_whitespace() && *c != '|'));
                call.push([first].into_iter().chain(rest).collect());
            }
        }
    }
    calls.push(call);
    Ok(calls)
}

/// Evaluates the first call of a pipeline.
fn source<'a>(words: &[&str], host: &'a Host) -> Result<Piped<'a>, TemplateError> {
    let all = host.interfaces.iter();
    let running = |keep: fn(IpAddr) -> bool| host.running().filter(|ip| keep(*ip)).collect();
    let (function, mut addresses): (&str, Vec<IpAddr>) = match *words {
        ["GetAllInterfaces"] => return Ok(Piped::Interfaces(all.collect())),
        ["GetDefaultInterfaces"] => {
            return Ok(Piped::Interfaces(all.filter(|it| it.has_default_route).collect()));
        }
        ["GetPrivateInterfaces"] => return routable(host, true),
        ["GetPublicInterfaces"] => return routable(host, false),
        [function @ ("GetPrivateIP" | "GetPrivateIPs")] => (function, running(host::is_private_v4)),
        [function @ ("GetPublicIP" | "GetPublicIPs")] => (function, running(host::is_public)),
        [function @ ("GetInterfaceIP" | "GetInterfaceIPs"), name] => {
            let mut found: Vec<_> = all.clone().filter(|it| it.name == name).collect();
            if found.is_empty() {
                found = all.collect();
                selectors::retain(&mut found, "name", name, true)?;
                selectors::sort(&mut found, "type,size")?;
            }
            (function, found.iter().map(|it| it.address).collect())
        }
        _ => return Err(unsupported(words)),
    };
    if !function.ends_with("IPs") {
        addresses.truncate(1);
    }
    Ok(Piped::Text(addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")))
}

/// Returns the private or public interfaces that other hosts can reach, the preferred one first.
fn routable(host: &Host, is_private: bool) -> Result<Piped<'_>, TemplateError> {
    let mut interfaces: Vec<_> = host.interfaces.iter().collect();
    selectors::retain(&mut interfaces, "flags", "up", true)?;
    selectors::retain(&mut interfaces, "flags", "forwardable", true)?;
    selectors::retain(&mut interfaces, "rfc", "6890", is_private)?;
    selectors::sort(&mut interfaces, "default,type,size")?;
    Ok(Piped::Interfaces(interfaces))
}

/// Evaluates a call after a `|`.
fn transform<'a>(words: &[&str], mut list: Vec<&'a Interface>) -> Result<Piped<'a>, TemplateError> {
    match *words {
        ["include", selector, value] => selectors::retain(&mut list, selector, value, true)?,
        ["exclude", selector, value] => selectors::retain(&mut list, selector, value, false)?,
        ["sort", order] => selectors::sort(&mut list, order)?,
        ["unique", name] => {
            let attribute = attribute(name)?;
            list.dedup_by_key(|interface| attribute(interface));
        }
        ["limit", count] => list.truncate(number(count)?),
        ["offset", count] => {
            let skipped = match count.strip_prefix('-') {
                Some(from_end) => list.len().saturating_sub(number(from_end)?),
                None => list.len().min(number(count)?),
            };
            list.drain(..skipped);
        }
        ["attr", name] => {
            return Ok(Piped::Text(list.into_iter().take(1).map(attribute(name)?).collect()));
        }
        ["join", name, separator] => {
            let texts: Vec<String> = list.into_iter().map(attribute(name)?).collect();
            return Ok(Piped::Text(texts.join(separator)));
        }
        _ => return Err(unsupported(words)),
    }
    Ok(Piped::Interfaces(list))
}

fn attribute(name: &str) -> Result<fn(&Interface) -> String, TemplateError> {
    match name.to_ascii_lowercase().as_str() {
        "address" => Ok(|interface| interface.address.to_string()),
        "name" => Ok(|interface| interface.name.clone()),
        _ => Err(unsupported(&["attribute", name])),
    }
}

fn number(text: &str) -> Result<usize, TemplateError> {
    text.parse().map_err(|_| TemplateError::Number(text.to_owned()))
}

fn unsupported(words: &[&str]) -> TemplateError {
    TemplateError::Unsupported(words.join(" "))
}
