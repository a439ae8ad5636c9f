//! Parses a response to `ListObjectVersions`. A page is read whole or not at all, since a part would look like the end.

use object_store::client::{HttpError, HttpErrorKind};
use quick_xml::escape::{EscapeError, unescape};

use super::{NULL_ID, Version};
use crate::errors::{UserMessage, explain, xml_element};

/// The key and the version behind which a page begins.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) key: String,
    pub(super) version_id: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    /// They are sorted by their keys, which have the bucket's prefix.
    pub(super) versions: Vec<Version>,
    pub(super) next: Option<Marker>,
}

impl Page {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if !text.contains("</ListVersionsResult>") {
            return None;
        }
        let pieces = text.split_inclusive("</Version>");
        let mut versions = Vec::new();
        for piece in pieces.flat_map(|piece| piece.split_inclusive("</DeleteMarker>")) {
            let (entry, size) = if let Some((_, entry)) = piece.split_once("<Version>") {
                (entry, Some(xml_element(entry, "Size")?.parse().ok()?))
            } else if let Some((_, entry)) = piece.split_once("<DeleteMarker>") {
                (entry, None)
            } else {
                continue;
            };
            let key = match unescape(raw_text(entry, "Key")?) {
                Ok(key) => key.into_owned(),
                // A key with `&#0;` is somebody else's.
                Err(EscapeError::InvalidCharRef(_)) => continue,
                Err(_) => return None,
            };
            // Some services without versioning give no id.
            let id = element_text(entry, "VersionId").filter(|id| !id.is_empty());
            versions.push(Version {
                key,
                stored_at: xml_element(entry, "LastModified")?.parse().ok()?,
                size,
                id: id.unwrap_or_else(|| NULL_ID.to_owned()),
                is_latest: xml_element(entry, "IsLatest") == Some("true"),
            });
        }
        // Some services put the delete markers of a page behind all its versions.
        versions.sort_by(|one, other| one.key.cmp(&other.key));

        if xml_element(text, "IsTruncated")? != "true" {
            return Some(Self { versions, next: None });
        }
        let key = element_text(text, "NextKeyMarker")?;
        let version_id = element_text(text, "NextVersionIdMarker").unwrap_or_default();
        Some(Self { versions, next: Some(Marker { key, version_id }) })
    }
}

/// Returns the error for a response with status 200 that is no page.
pub(super) fn refusal(text: &str) -> HttpError {
    let (kind, reason) = match xml_element(text, "Code") {
        Some("InternalError" | "SlowDown") => (HttpErrorKind::Interrupted, explain(text).0),
        Some(_) => (HttpErrorKind::Decode, explain(text).0),
        None => (HttpErrorKind::Decode, "the response is not a list of versions".to_owned()),
    };
    HttpError::new(kind, UserMessage(reason))
}

/// Returns what stands between the tags of an element, with its blanks.
fn raw_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (inside, _) = rest.split_once(&format!("</{name}>"))?;
    Some(inside)
}

/// Returns the text of an element, with its references replaced.
fn element_text(xml: &str, name: &str) -> Option<String> {
    Some(unescape(raw_text(xml, name)?).ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_whole_or_not_at_all() {
        let time = "<LastModified>2027-01-12T09:14:00.000Z</LastModified>";
        let text = format!(
            "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>b&#x26;</NextKeyMarker>\
             <Version><Key>b&amp;</Key><VersionId>1</VersionId><IsLatest>true</IsLatest>{time}<Size>3</Size></Version>\
             <Version><Key>c&#0;</Key><VersionId>2</VersionId>{time}<Size>4</Size></Version>\
             <DeleteMarker><Key>a </Key><VersionId/>{time}</DeleteMarker></ListVersionsResult>"
        );
        let Page { versions, next } = Page::parse(&text).unwrap();
        let found = versions
            .iter()
            .map(|version| (&*version.key, version.has_id(), version.size, version.is_latest));
        assert_eq!(
            Vec::from_iter(found),
            [("a ", false, None, false), ("b&", true, Some(3), true)]
        );
        assert_eq!(next, Some(Marker { key: "b&".to_owned(), version_id: String::new() }));
        for part in
            ["</ListVersionsResult>", "<Size>3</Size>", "<NextKeyMarker>", time, "IsTruncated"]
        {
            assert_eq!(Page::parse(&text.replace(part, "")), None, "{part}");
        }
    }
}
