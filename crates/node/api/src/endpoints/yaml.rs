//! `/v1/internal/ui/yaml`: checks the syntax of a value in the console's editor, since browsers have no YAML parser.

use std::collections::HashSet;

use bodies::summary::SyntaxError;
use http_server::Response;
use model::{Access, Resource, Text};
use saphyr_parser::{Event, Parser, ScanError};
use scheduler::Priority;

use crate::call::{Call, ResponseFuture, json};
use crate::error::{bad_request, body_error, cluster_error};
use crate::json::Serialized;

/// Returns the first syntax error of the body, or `null`. It is for those who may write `?key`.
pub(crate) fn check(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let key = Text::from(call.query.get("key").unwrap_or_default());
    let (authorization, pretty) = (call.authorization(), call.pretty());
    let limit = call.api.config.value_bytes_max;
    Ok(ResponseFuture::new(async move {
        let permission = authorization.await?.require(Resource::Key, &key, Access::Write);
        permission.map_err(|error| cluster_error(&error))?;
        let body = (call.body.collect(limit).await)
            .map_err(|error| body_error(error, || format!("Value exceeds {limit} byte limit")))?;
        let parse = move || str::from_utf8(&body).map(|text| validate(text).err().map(describe));
        let error = scheduler::offload(Priority::Low, parse).await;
        let error = error.map_err(|_| bad_request("The value is not UTF-8"))?;
        Ok(json(&Serialized(error), pretty))
    }))
}

pub(super) fn fuzz(bytes: &[u8]) {
    let _ = str::from_utf8(bytes).map(validate);
}

/// A collection whose end hasn't been read.
enum Open {
    Sequence,
    Mapping { keys: HashSet<String>, expects_key: bool },
}

/// Reads events only, so aliases are never expanded. The library refuses more than 256 levels.
///
/// The keys of a mapping must be unique (YAML 1.2.2, section 3.2.1.1). That is checked for scalars.
fn validate(text: &str) -> Result<(), ScanError> {
    let mut open = Vec::new();
    for item in Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text)) {
        let (event, span) = item?;
        if let Event::SequenceEnd | Event::MappingEnd = event {
            open.pop();
            continue;
        }
        if let Some(Open::Mapping { keys, expects_key }) = open.last_mut() {
            // Common parsers accept several merge keys.
            if let Event::Scalar(key, ..) = &event
                && *expects_key
                && key != "<<"
                && !keys.insert(key.to_string())
            {
                return Err(ScanError::new_str(span.start, "the mapping already has this key"));
            }
            *expects_key = !*expects_key;
        }
        match event {
            Event::SequenceStart(..) => open.push(Open::Sequence),
            Event::MappingStart(..) => {
                open.push(Open::Mapping { keys: HashSet::new(), expects_key: true });
            }
            _ => {}
        }
    }
    Ok(())
}

fn describe(error: ScanError) -> SyntaxError {
    let place = error.marker();
    SyntaxError { message: error.info().to_owned(), line: place.line(), column: place.col() + 1 }
}

#[cfg(test)]
mod tests {
    use super::validate;

    #[test]
    fn errors_name_their_line() {
        let nested = "- ".repeat(100_000);
        for (text, line) in [
            ("", None),
            ("\u{feff}a: 1\r\nb:\r\n  - a: 2\r\n  - a: a\r\n", None),
            ("a: 1\n---\na: 2\n", None),
            ("a: &x {b: 1}\nc:\n  <<: *x\n  <<: *x\n", None),
            ("text: |\n  a: b: c\n", None),
            (&nested[..400], None),
            (&nested, Some(1)),
            ("a: 1\n b: 2\n", Some(2)),
            ("a:\n\tb: 2\n", Some(2)),
            ("a: *missing\n", Some(1)),
            ("a: {b: 1}\nb: [a]\na: 3\n", Some(3)),
        ] {
            let found = validate(text).err().map(|error| error.marker().line());
            assert_eq!(found, line, "{text:.60}");
        }
    }
}
