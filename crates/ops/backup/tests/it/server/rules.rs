//! What Amazon S3 and Google Cloud Storage refuse, in addition to the checks of `s3s`.
//!
//! `s3s` itself refuses these, by the S3 API Reference:
//!
//! - A wrong signature or `x-amz-content-sha256` ("Signature Calculations for the Authorization Header").
//! - An object with a wrong `Content-MD5` ("PutObject", Data integrity with Content-MD5).
//! - An upload with `If-None-Match: *` to a key that has an object ("PutObject", If-None-Match).
//! - Parts out of order, or below 5 MiB unless it is the last ("CompleteMultipartUpload", Special errors).
//!
//! It also begins its response to `CompleteMultipartUpload` with status 200 before it has the result.

use std::fmt::Write as _;

use http::{HeaderMap, Response, StatusCode};
use s3s::Body;

use super::{SeenRequest, answer, error_text};

/// The region of the bucket.
pub(crate) const REGION: &str = "eu-west-1";

/// Returns a response with an error.
pub(crate) fn refused(status: u16, code: &str, message: &str) -> Response<Body> {
    answer(StatusCode::from_u16(status).unwrap(), error_text(code, message))
}

/// Refuses an upload without a length, even an empty one.
///
/// S3 API Reference, "Error responses", `MissingContentLength`. Google's XML API, "Initiate a multipart upload", Request headers.
/// Azure's REST API, "Put Block", Request headers.
pub(crate) fn length(seen: &SeenRequest) -> Option<Response<Body>> {
    let is_upload = seen.method == "PUT" || seen.method == "POST";
    (is_upload && seen.header("content-length").is_none())
        .then(|| refused(411, "MissingContentLength", "The request has no length."))
}

/// Returns Amazon's refusal of a request. The bucket has Object Lock with a default retention period.
pub(super) fn amazon(seen: &SeenRequest) -> Option<Response<Body>> {
    let field = |name| seen.header("authorization")?.split_once(name)?.1.split(',').next();
    let has = |name| seen.header(name).is_some();
    // API Reference, "Signature Calculations for the Authorization Header", CanonicalHeaders. `Content-MD5` is not named
    // there, but Amazon's errors list it in `HeadersNotSigned`.
    let signed = Vec::from_iter(field("SignedHeaders=").unwrap_or_default().split(';'));
    let must_be_signed =
        |it: &&str| it.starts_with("x-amz-") || ["host", "content-md5"].contains(it);
    let mut names = seen.headers.keys().map(http::HeaderName::as_str).filter(must_be_signed);
    if let Some(name) = names.find(|it| !signed.contains(it)) {
        return Some(refused(403, "AccessDenied", &format!("The header {name} is not signed.")));
    }
    // API Reference, "Authenticating Requests: Using the Authorization Header", Credential.
    let scope = Vec::from_iter(field("Credential=")?.split('/'));
    let ([_, _, region, "s3", "aws4_request"], true) = (&scope[..], has("x-amz-content-sha256"))
    else {
        return Some(refused(
            400,
            "AuthorizationHeaderMalformed",
            "The scope or the hash is missing.",
        ));
    };
    if *region != REGION {
        return Some(other_region(region));
    }
    // API Reference, "PutObject", Content-MD5: it is required "to upload an object with a retention period".
    if seen.method == "PUT" && !has("content-md5") {
        return Some(refused(400, "InvalidRequest", "Object Lock requires Content-MD5."));
    }
    // API Reference, "HeadObject" and "UploadPart", Encryption: only the request that begins an object names it.
    if has("x-amz-server-side-encryption") && !seen.begins_object() {
        return Some(refused(400, "InvalidArgument", "This operation takes no encryption header."));
    }
    // API Reference, "PutObject", x-amz-server-side-encryption-aws-kms-key-id.
    let is_kms = seen.header("x-amz-server-side-encryption") == Some("aws:kms");
    if has("x-amz-server-side-encryption-aws-kms-key-id") && !is_kms {
        return Some(refused(400, "InvalidArgument", "A key requires aws:kms."));
    }
    // API Reference, "PutObject", If-None-Match: it takes only the asterisk.
    if seen.method == "PUT" && seen.header("if-none-match").is_some_and(|value| value != "*") {
        return Some(refused(501, "NotImplemented", "An upload can't compare tags."));
    }
    // API Reference, "CompleteMultipartUpload": it takes no form.
    if seen.header("content-type") == Some("application/x-www-form-urlencoded") {
        return Some(refused(400, "InvalidRequest", "The body is a form."));
    }
    // API Reference, "DeleteObjects": it reports each key's error inside a 200, and we read no such response.
    if seen.parameter("delete").is_some() {
        return Some(refused(501, "NotImplemented", "Objects are removed one by one."));
    }
    length(seen).or_else(|| part_number(seen))
}

/// Refuses a conditional upload during another one. API Reference, "PutObject", If-None-Match.
pub(super) fn conflict() -> Response<Body> {
    refused(409, "ConditionalRequestConflict", "Another request is in progress.")
}

/// Returns whether a request has Google's condition that no object exists. "Request preconditions", Precondition criteria.
pub(super) fn is_googles_create(seen: &SeenRequest) -> bool {
    seen.method == "PUT" && seen.header("x-goog-if-generation-match") == Some("0")
}

/// Names the bucket's region: the global endpoint in the body of a 400, and a regional one in a header of a 301.
///
/// API Reference, "Error responses", `AuthorizationHeaderMalformed` and `PermanentRedirect`; botocore, `S3RegionRedirectorv2`.
fn other_region(signed: &str) -> Response<Body> {
    if signed == "us-east-1" {
        let text = format!(
            "<Error><Code>AuthorizationHeaderMalformed</Code><Region>{REGION}</Region></Error>"
        );
        return answer(StatusCode::BAD_REQUEST, text);
    }
    let mut moved = refused(301, "PermanentRedirect", "Use the endpoint of the bucket.");
    moved.headers_mut().insert("x-amz-bucket-region", REGION.parse().unwrap());
    moved
}

/// S3 API Reference, "UploadPart", partNumber. Google's "Quotas & limits", XML API requests.
fn part_number(seen: &SeenRequest) -> Option<Response<Body>> {
    let is_valid = seen.parameter("partNumber")?.parse().is_ok_and(|it| (1..=10_000).contains(&it));
    (!is_valid).then(|| refused(400, "InvalidArgument", "Parts have the numbers 1 to 10000."))
}

/// Refuses a part whose `Content-MD5` differs from the digest in its `ETag`. API Reference, "UploadPart", Data integrity.
pub(super) fn digest(seen: &SeenRequest, response: &HeaderMap) -> Option<Response<Body>> {
    let sent = base64_simd::STANDARD.decode_to_vec(seen.header("content-md5")?).unwrap_or_default();
    let mut hex = String::new();
    sent.iter().try_for_each(|byte| write!(hex, "{byte:02x}")).unwrap();
    (response.get("etag")? != &format!("\"{hex}\""))
        .then(|| refused(400, "BadDigest", "The digest differs."))
}

/// Returns Google's refusal of a request; `is_retained` if the object exists and the bucket has a retention policy.
pub(super) fn google(seen: &SeenRequest, is_retained: bool) -> Option<Response<Body>> {
    // "Bucket Lock", Retention policies: an object can be neither deleted nor replaced.
    let is_direct = seen.query.is_empty() && (seen.method == "PUT" || seen.method == "DELETE");
    if is_retained && (is_direct || seen.is("POST", "uploadId")) {
        return Some(refused(
            403,
            "RetentionPolicyNotMet",
            "The object is subject to a retention policy.",
        ));
    }
    // "Request preconditions", Precondition criteria: the header is for requests that retrieve data.
    if seen.method == "PUT" && seen.header("if-none-match").is_some() {
        return Some(refused(400, "InvalidArgument", "An upload takes no If-None-Match."));
    }
    // XML API, "Upload an object" and "Initiate a multipart upload", Request headers: no other request has this header.
    if seen.header("x-goog-encryption-kms-key-name").is_some() && !seen.begins_object() {
        return Some(refused(400, "InvalidArgument", "This operation takes no key."));
    }
    length(seen).or_else(|| part_number(seen))
}

#[tokio::test]
async fn a_header_that_is_added_after_signing_is_refused() {
    let server = super::S3Server::start().await;
    server.open().write_note(crate::suite::named(1), "{}".into()).await.unwrap();
    for name in ["content-md5;", ";x-amz-date"] {
        let mut seen = server.server.seen().remove(0);
        let unsigned = seen.header("authorization").unwrap().replace(name, "");
        seen.headers.insert("authorization", unsigned.parse().unwrap());
        assert_eq!(amazon(&seen).unwrap().status(), 403);
    }
}
