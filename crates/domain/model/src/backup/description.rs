//! Rewords the description of a store for people.
//!
//! A description such as `Local -> Path: "/a"` is the store's name in the API and in the snapshot agent's banner, and can't change.

/// The kinds of stores, with the schemes of their URLs.
const KINDS: [(&str, &str); 4] =
    [("Local", ""), ("Amazon S3", "s3"), ("Google Cloud Storage", "gs"), ("Azure Blob", "az")];

const LABELS: [&str; 8] =
    ["Path", "Region", "Account", "Bucket", "Container", "Key Prefix", "Prefix", "Endpoint"];

/// Replaces each description in a text with the store's path or URL. One that a command quotes stays.
pub fn with_locations(mut text: &str) -> String {
    let mut result = String::new();
    while let Some((before, after)) = text.split_once(" ->") {
        let found = KINDS.iter().find_map(|(kind, scheme)| {
            let before = before.strip_suffix(kind).filter(|it| !it.ends_with('\''))?;
            Some((before, location(scheme, after)?))
        });
        text = match found {
            Some((before, (location, rest))) => {
                result.extend([before, &location]);
                rest
            }
            None => {
                result.extend([before, " ->"]);
                after
            }
        };
    }
    result + text
}

/// Returns the location that the fields at the start of a text describe, and the rest.
fn location<'a>(scheme: &str, mut text: &'a str) -> Option<(String, &'a str)> {
    let (mut place, mut query) = (Vec::new(), Vec::new());
    while let Some((label, value, rest)) = field(text) {
        match label {
            "Region" => {}
            "Account" | "Endpoint" => query.push(format!("{}={value}", label.to_lowercase())),
            _ => place.push(value),
        }
        text = rest;
    }
    let place = Some(place.join("/")).filter(|it| !it.is_empty())?;
    let mark = if query.is_empty() && !place.contains('?') { "" } else { "?" };
    let url = || format!("{scheme}://{place}{mark}{}", query.join("&"));
    Some((if scheme.is_empty() { place.clone() } else { url() }, text))
}

/// Reads ` Label: "value"`, and returns the rest too. Control characters stay escaped.
fn field(text: &str) -> Option<(&str, String, &str)> {
    let (label, quoted) = text.strip_prefix(' ')?.split_once(": \"")?;
    let (mut chars, mut value) = (LABELS.contains(&label).then(|| quoted.chars())?, String::new());
    loop {
        match chars.next()? {
            '"' => return Some((label, value, chars.as_str())),
            '\\' => match chars.next()? {
                plain @ ('"' | '\\') => value.push(plain),
                other => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_named_by_its_location() {
        for (text, expected) in [
            (r#"in Local -> Path: "/a \"b\"\\\n": full"#, r#"in /a "b"\\n: full"#),
            (r#"Amazon S3 -> Region: "eu" Bucket: "b" Key Prefix: "p/q""#, "s3://b/p/q"),
            (r#"Google Cloud Storage -> Bucket: "b" Prefix: "p?""#, "gs://b/p??"),
            (
                r#"Azure Blob -> Account: "a" Container: "c" Prefix: "p" Endpoint: "x://h" or Local -> Path: "d""#,
                "az://c/p?account=a&endpoint=x://h or d",
            ),
        ] {
            assert_eq!(with_locations(text), expected);
        }
        for text in [r#"-remove='Local -> Path: "/a'\''b"'"#, r#"Local -> Path: "/cut"#, "a -> b"] {
            assert_eq!(with_locations(text), text);
        }
    }
}
