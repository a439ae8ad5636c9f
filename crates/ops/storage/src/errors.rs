//! Turns errors of stores and the network into one-line messages that say what to do.
//!
//! `object_store` keeps its types of HTTP errors private and has the store's response only in their text. This file is the one
//! place that reads that text.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use cloud::Outlook;
use object_store::client::{HttpError, HttpErrorKind};

use crate::StoreError;

/// The maximum length of a store's message in an error, in bytes.
const TEXT_MAX: usize = 300;

/// Converts an error of the `object_store` library.
pub(super) fn store_error(what: String, why: object_store::Error) -> StoreError {
    if let Some(UserMessage(why)) = find(&why) {
        return StoreError::Failed { what, why: why.clone() };
    }
    if let Some(NoCredentials { message, .. }) = find(&why) {
        return StoreError::Failed { what, why: message.clone() };
    }
    let text = without_retries(error_chain(&why));
    let (description, is_advice) = explain(&text);
    if is_advice {
        return StoreError::Failed { what, why: description };
    }
    use object_store::Error as Kind;
    match why {
        Kind::NotFound { path, .. } => StoreError::NotFound(path),
        Kind::PermissionDenied { .. } | Kind::Unauthenticated { .. } => {
            StoreError::AccessDenied { action: what, reason: description }
        }
        // The library has no kind for the errors inside a batch.
        _ if text.contains("code: 403") => {
            StoreError::AccessDenied { action: what, reason: description }
        }
        _ => StoreError::Failed { what, why: description },
    }
}

/// Returns the error of this type among the causes of another.
fn find<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    let first: &(dyn Error + 'static) = error;
    std::iter::successors(Some(first), |&it| it.source()).find_map(|it| it.downcast_ref())
}

/// An error that already is a message for users.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct UserMessage(pub(super) String);

/// A request was not sent, since its source of credentials has failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct NoCredentials {
    message: String,
    cause: Cause,
}

impl NoCredentials {
    pub(super) fn new(error: &cloud::Error) -> Self {
        let text = error.to_string();
        let message = match hint(error.code(), &text) {
            Some(advice) => format!("{text}; {advice}"),
            None => text,
        };
        let cause = match error.outlook() {
            Outlook::Passing => Cause::Busy,
            Outlook::Unreachable => Cause::Unreachable,
            Outlook::Absent => Cause::NoMetadataService,
            Outlook::Lasting => Cause::Lasting,
        };
        Self { message, cause }
    }
}

/// Wraps a credentials error for the library; [`store_error`] and [`cause`] extract it again.
pub(super) fn credentials_error(store: &'static str, reason: &cloud::Error) -> object_store::Error {
    object_store::Error::Generic { store, source: NoCredentials::new(reason).into() }
}

/// An attempt has exceeded its time limit.
#[derive(Debug, thiserror::Error)]
#[error("the store didn't finish within {0:?}")]
pub(super) struct TimedOut(pub(super) Duration);

impl From<TimedOut> for object_store::Error {
    fn from(reason: TimedOut) -> Self {
        transport_error(HttpErrorKind::Timeout, &reason)
    }
}

/// A response has ended without an error, but not with its object.
#[derive(Debug, thiserror::Error)]
#[error("the store announced {announced} bytes and sent {sent}")]
pub(super) struct EndedEarly {
    pub(super) announced: u64,
    pub(super) sent: u64,
}

impl From<EndedEarly> for object_store::Error {
    fn from(reason: EndedEarly) -> Self {
        let is_short = reason.sent < reason.announced;
        let kind = if is_short { HttpErrorKind::Interrupted } else { HttpErrorKind::Decode };
        transport_error(kind, &reason)
    }
}

fn transport_error(kind: HttpErrorKind, reason: &dyn Error) -> object_store::Error {
    let source = Box::new(HttpError::new(kind, UserMessage(reason.to_string())));
    object_store::Error::Generic { store: "bucket", source }
}

/// Why a request has failed, as far as that decides whether it is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The store or its token service is overloaded or has an internal error, or the connection has broken.
    Busy,
    /// A timeout has passed.
    Silent,
    /// No connection was made.
    Unreachable,
    /// No connection was made to the metadata service that has the credentials. Only machines in its cloud have one.
    NoMetadataService,
    /// The store has rejected the credentials, which may have expired since the request was signed.
    Unauthenticated,
    /// Another attempt would end the same way.
    Lasting,
}

/// Classifies an error. The transient statuses are those that the library would retry, without the three that say that
/// the store lacks a feature or room.
pub(super) fn cause(error: &object_store::Error) -> Cause {
    if let Some(missing) = find::<NoCredentials>(error) {
        return missing.cause;
    }
    if let Some(transport) = find::<HttpError>(error) {
        return match transport.kind() {
            HttpErrorKind::Timeout => Cause::Silent,
            HttpErrorKind::Connect => Cause::Unreachable,
            HttpErrorKind::Request | HttpErrorKind::Interrupted => Cause::Busy,
            _ => Cause::Lasting,
        };
    }
    let text = error_chain(error);
    // S3 asks for a retry if another request to the key has interfered; see `If-None-Match` in
    // <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>.
    if xml_element(&text, "Code") == Some("ConditionalRequestConflict") {
        return Cause::Busy;
    }
    match http_status(&text) {
        Some(401) => Cause::Unauthenticated,
        Some(status @ (408 | 429 | 500..)) if !matches!(status, 501 | 505 | 507) => Cause::Busy,
        _ => Cause::Lasting,
    }
}

/// Returns the status of the response that the text of an error has.
fn http_status(text: &str) -> Option<u16> {
    // A deletion inside an Azure batch has a status of its own.
    let in_batch = || text.split_once("Bulk delete request failed")?.1.split_once("(code: ");
    let (_, rest) = text.split_once("non-2xx status code: ").or_else(in_batch)?;
    rest.get(..3)?.parse().ok()
}

/// Returns whether the store lacks a feature that the request needs.
pub(super) fn is_unimplemented(error: &object_store::Error) -> bool {
    let text = error_chain(error);
    http_status(&text) == Some(501) || xml_element(&text, "Code") == Some("NotImplemented")
}

/// Returns whether the store has refused a conditional create because the key has an object.
pub(super) fn is_taken(error: &object_store::Error) -> bool {
    // The library has this kind for the statuses 304 and 412, and for every 409.
    if matches!(error, object_store::Error::AlreadyExists { .. }) {
        return cause(error) == Cause::Lasting;
    }
    let text = error_chain(error);
    hint(xml_element(&text, "Code").unwrap_or_default(), &text) == Some(IMMUTABLE_HINT)
}

/// Returns whether the store has answered the request for a range with the whole object.
pub(super) fn ignores_range(error: &object_store::Error) -> bool {
    error_chain(error).contains("non-partial response when range requested")
}

/// Returns whether the store refused to replace or remove an object under a retention policy or a hold.
pub(super) fn is_immutable(error: &StoreError) -> bool {
    matches!(error, StoreError::Failed { why, .. } if why.starts_with(IMMUTABLE_HINT))
}

/// Returns whether an error with this text is the refusal of the store's certificate.
pub(super) fn is_untrusted(text: &str) -> bool {
    text.contains("invalid peer certificate")
}

/// Returns the message for users, and whether it includes a hint.
pub(super) fn explain(text: &str) -> (String, bool) {
    let code = truncate(xml_element(text, "Code").unwrap_or_default());
    // Google's message is the same for each code, and the reason is in `Details`.
    // <https://cloud.google.com/storage/docs/xml-api/reference-status>
    let parts = ["Message", "Details"].into_iter().filter_map(|name| xml_element(text, name));
    let message = Vec::from_iter(parts.map(truncate)).join(" ");
    let Some(advice) = hint(&code, text) else {
        let description =
            if message.is_empty() { truncate(text) } else { format!("{code}: {message}") };
        return (description, false);
    };
    let returned = if message.is_empty() { code } else { message };
    if returned.is_empty() {
        return (advice.to_owned(), true);
    }
    (format!("{advice} (the store returned: {returned})"), true)
}

/// Returns a hint for a common error. It looks at the error code first, since messages change more often.
fn hint(code: &str, text: &str) -> Option<&'static str> {
    let has = |part: &str| text.contains(part);
    Some(match code {
        "RequestTimeTooSkewed" | "RequestExpired" => CLOCK_SKEW_HINT,
        "NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName" => {
            "the bucket doesn't exist; create it, or correct its name in the settings"
        }
        "NoSuchUpload" => "the multipart upload no longer exists; try again",
        "InvalidAccessKeyId" => "unknown access key id; check the credentials",
        // AWS returns this code for signatures outside of their validity period as well.
        "SignatureDoesNotMatch" if has("Signature expired") || has("Signature not yet current") => {
            CLOCK_SKEW_HINT
        }
        "SignatureDoesNotMatch" => {
            "the secret access key doesn't match the access key id; check both"
        }
        "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => {
            "the session token is invalid or has expired; get new credentials"
        }
        "AuthenticationFailed" if has("header too old") || has("not within") => CLOCK_SKEW_HINT,
        // Azure reports the validity period of a SAS token (`st` and `se`) in `AuthenticationErrorDetail`.
        "AuthenticationFailed" if has("Signature not valid in the specified time frame") => {
            "the SAS token has expired or isn't valid yet; create a new one"
        }
        "AuthenticationFailed" if has("Signature did not match") => {
            "the SAS token is corrupt or was signed with another key; create a new one"
        }
        "AuthenticationFailed" | "InvalidAuthenticationInfo" => {
            "Azure rejects the credentials; check them"
        }
        "PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraint" => {
            REGION_HINT
        }
        "QuotaExceeded" | "XMinioStorageFull" | "XAmzStorageFull" => STORE_FULL_HINT,
        // <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObject.html>
        // <https://learn.microsoft.com/rest/api/storageservices/blob-service-error-codes>
        "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
            "the object is in an archive storage class; restore it there first"
        }
        // <https://cloud.google.com/storage/docs/bucket-lock>
        "RetentionPolicyNotMet" | "ObjectUnderActiveHold" => IMMUTABLE_HINT,
        // Azure's code is lost inside a batch.
        _ if has("the blob is immutable") => IMMUTABLE_HINT,
        "SlowDown" | "ServerBusy" => "the store is overloaded; try again later",
        "MethodNotAllowed" | "NotImplemented" => {
            "the store doesn't support the request; if it isn't Amazon S3, disable server-side encryption"
        }
        _ if code.starts_with("KMS.") => {
            "the KMS key can't be used; check its id and the permissions of the credentials"
        }
        _ if has("RequestTimeTooSkewed") || has("Request has expired") || has("iat and exp") => {
            CLOCK_SKEW_HINT
        }
        _ if has("NoSuchBucket") || has("ContainerNotFound") => {
            "the bucket doesn't exist; create it, or correct its name in the settings"
        }
        _ if has("redirect without LOCATION") || has("301 Moved") || has("307 Temporary") => {
            REGION_HINT
        }
        _ if has("507 Insufficient Storage") => STORE_FULL_HINT,
        _ if is_untrusted(text) => {
            "the store's certificate isn't trusted; add its authority to the system's, or for S3 to AWS_CA_BUNDLE"
        }
        _ if has("URL scheme is not allowed") => {
            "the store redirects to unencrypted HTTP; set an https:// endpoint"
        }
        _ if has("dns error") => {
            "the store's host name can't be resolved; check region, endpoint, account and name servers. \
             An S3 service without subdomains needs ?path_style=true, or AWS_S3_FORCE_PATH_STYLE=true"
        }
        _ => return None,
    })
}

const CLOCK_SKEW_HINT: &str =
    "this machine's clock is wrong, so the store rejects its signatures; set the clock";
const IMMUTABLE_HINT: &str = "a retention policy or a hold protects the object; keep objects at least as long as the bucket does";
const REGION_HINT: &str = "the bucket is in another region; set its region";
const STORE_FULL_HINT: &str = "the store is full; free some space or keep fewer snapshots";

/// Returns the message of [`StoreError::Vanished`].
pub(super) fn vanished(mount: Option<&Path>) -> String {
    let place = mount.map(|it| format!(", and is on the file system mounted at {}", it.display()));
    format!("the directory has nothing of this cluster's backup{}", place.unwrap_or_default())
}

/// Returns the text of the first XML element with this name. It is only shown to users, so entities aren't decoded.
pub(super) fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (inside, _) = rest.split_once(&format!("</{name}>"))?;
    Some(inside.trim()).filter(|inside| !inside.is_empty())
}

/// Shortens the library's account of a request without a response to its server and its cause.
fn without_retries(text: String) -> String {
    let shortened = text.split_once(" - HTTP error: ").and_then(|(request, cause)| {
        let url = request.split(' ').find(|word| word.starts_with("http"))?;
        let cause = cause.trim_start_matches("error sending request: ");
        Some(format!("{}: {cause}", url.split('/').nth(2)?))
    });
    shortened.unwrap_or(text)
}

/// Formats an error with its causes in one line.
pub(super) fn error_chain(reason: &dyn Error) -> String {
    let mut text = reason.to_string();
    let mut source = reason.source();
    while let Some(inner) = source {
        let about_tls = inner.downcast_ref().and_then(tls::io_reason);
        let more = about_tls.unwrap_or_else(|| inner.to_string());
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = inner.source();
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ")
}

/// Shortens a long text.
fn truncate(text: &str) -> String {
    let mut line = text.to_owned();
    if line.len() > TEXT_MAX {
        let end = (0..=TEXT_MAX).rev().find(|end| line.is_char_boundary(*end));
        line.truncate(end.unwrap_or(0));
        line.push('…');
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_errors_become_one_line() {
        let generic = |text: &str| object_store::Error::Generic {
            store: "S3",
            source: text.to_owned().into(),
        };
        for (description, expected) in [
            (
                "<Error><Code>NoSuchBucket</Code>\n<Message>Gone.</Message></Error>",
                "cannot x: the bucket doesn't exist; create it, or correct its name in the settings (the store returned: Gone.)",
            ),
            (
                "status code: 403 Forbidden: <Code>AccessDenied</Code><Message>No</Message>",
                "cannot x: AccessDenied: No; check the credentials and their permissions",
            ),
            (
                "status code: 403 Forbidden: <Code>InvalidObjectState</Code>",
                "cannot x: the object is in an archive storage class; restore it there first (the store returned: \
                 InvalidObjectState)",
            ),
            (
                "status code: 403 Forbidden: <Code>AccessDenied</Code><Message>Access denied.</Message>\
                 <Details>Provided scope(s) are not authorized</Details>",
                "cannot x: AccessDenied: Access denied. Provided scope(s) are not authorized; check the credentials \
                 and their permissions",
            ),
            ("a\n  b", "cannot x: Generic S3 error: a b"),
            (
                "Error performing GET http://h:1/b in 3s, max_retries: 5 - HTTP error: refused",
                "cannot x: h:1: refused",
            ),
            ("<Code>Odd</Code><Message>It is \n odd</Message>", "cannot x: Odd: It is odd"),
            (
                "<Code>RequestTimeTooSkewed</Code>",
                "cannot x: this machine's clock is wrong, so the store rejects its signatures; set the clock (the \
                 store returned: RequestTimeTooSkewed)",
            ),
            (
                "<Code>SignatureDoesNotMatch</Code><Message>Signature expired: x is now earlier than y</Message>",
                "cannot x: this machine's clock is wrong, so the store rejects its signatures; set the clock (the \
                 store returned: Signature expired: x is now earlier than y)",
            ),
            (
                "<Error><Code>AuthenticationFailed</Code><AuthenticationErrorDetail>Signature not valid in the specified \
                 time frame: Start [x] - Expiry [y] - Current [z]</AuthenticationErrorDetail></Error>",
                "cannot x: the SAS token has expired or isn't valid yet; create a new one (the store returned: \
                 AuthenticationFailed)",
            ),
            (
                "<Error><Code>AuthenticationFailed</Code><Message>No.</Message></Error>",
                "cannot x: Azure rejects the credentials; check them (the store returned: No.)",
            ),
            (
                "Request has expired",
                "cannot x: this machine's clock is wrong, so the store rejects its signatures; set the clock",
            ),
        ] {
            assert_eq!(store_error("cannot x".into(), generic(description)).to_string(), expected);
        }
        let long = store_error("cannot x".into(), generic(&"é".repeat(1000)));
        assert!(long.to_string().len() < 400);
    }
}
