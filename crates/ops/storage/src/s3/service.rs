//! Adapts requests and responses where S3 deviates from plain HTTP.
//!
//! | S3 | here |
//! | --- | --- |
//! | A bucket in another region answers with 301, 307 or 400, and names it in `x-amz-bucket-region` or in `<Region>` (botocore, `S3RegionRedirectorv2`). | The request is sent there, and so are all later ones. |
//! | Some transient errors have status 400; AWS tools retry them ([retry behavior], botocore's `_retry.json`). | They are converted to status 503, which is retried. |
//! | Expired credentials are rejected with status 400. | They are converted to status 401: a retry needs a new signature. |
//! | [CompleteMultipartUpload] responds with status 200 immediately, sends white space while it works, and may then report an error. | The response is read to its end; an error is converted to an error status. |
//!
//! [CompleteMultipartUpload]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html
//! [retry behavior]: https://docs.aws.amazon.com/sdkref/latest/guide/feature-retry-behavior.html

use std::sync::Arc;

use futures::future::BoxFuture;
use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};

use super::Signer;
use crate::errors::xml_element;
use crate::http::Connector;

/// Creates HTTP clients for S3.
#[derive(Debug, Clone)]
pub(super) struct S3Connector(pub(super) Connector, pub(super) Arc<Signer>);

impl HttpConnector for S3Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(S3Service(self.0.connect(options)?, Arc::clone(&self.1))))
    }
}

#[derive(Debug)]
struct S3Service(HttpClient, Arc<Signer>);

impl HttpService for S3Service {
    fn call<'here, 'call>(
        &'here self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'here: 'call,
    {
        Box::pin(self.send(request))
    }
}

impl S3Service {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The clone shares the body.
        match self.attempt(request.clone()).await? {
            (_, Some(region)) if self.1.follow(&region) => Ok(self.attempt(request).await?.0),
            (answer, _) => Ok(answer),
        }
    }

    /// Returns the response, and the bucket's region if the request was for another one.
    async fn attempt(
        &self,
        mut request: HttpRequest,
    ) -> Result<(HttpResponse, Option<String>), HttpError> {
        let region = self.1.sign(&mut request).await?;
        let is_completion = request.method() == Method::POST
            && (request.uri().query()).is_some_and(|query| query.contains("uploadId="));
        let answer = self.0.execute(request).await?;
        let status = answer.status();
        let is_refused = status == StatusCode::BAD_REQUEST || status.is_redirection();
        if !(is_refused || (is_completion && status.is_success())) {
            return Ok((answer, None));
        }
        let (mut parts, body) = answer.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body).into_owned();
        let named = parts.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        let named = named.or_else(|| xml_element(&text, "Region"));
        let moved = named.filter(|it| is_refused && *it != region).map(str::to_owned);
        if !status.is_redirection() {
            parts.status = effective_status(status, &text);
        }
        Ok((HttpResponse::from_parts(parts, body.into()), moved))
    }
}

/// Returns the HTTP status that matches the error code in the response.
fn effective_status(status: StatusCode, text: &str) -> StatusCode {
    if status.is_success() && !text.contains("<Error>") {
        return status;
    }
    match xml_element(text, "Code").unwrap_or_default() {
        "BadDigest"
        | "IncompleteBody"
        | "InternalError"
        | "OperationAborted"
        | "PriorRequestNotComplete"
        | "RequestTimeout"
        | "RequestTimeoutException"
        | "ServiceUnavailable"
        | "SlowDown"
        | "Throttling"
        | "ThrottlingException"
        | "RequestThrottled"
        | "RequestThrottledException"
        | "RequestLimitExceeded"
        | "BandwidthLimitExceeded"
        | "TooManyRequestsException" => StatusCode::SERVICE_UNAVAILABLE,
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" => {
            StatusCode::UNAUTHORIZED
        }
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_follows_the_error_code() {
        for (status, code, expected) in [
            (400, "RequestTimeout", 503),
            (400, "BadDigest", 503),
            (400, "ExpiredToken", 401),
            (400, "InvalidRequest", 400),
            (200, "InternalError", 503),
            (200, "EntityTooLarge", 400),
        ] {
            let text = format!("<?xml version=\"1.0\"?>\n  <Error><Code>{code}</Code></Error>");
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(effective_status(status, &text).as_u16(), expected, "{code}");
        }
        let joined =
            "<CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>";
        assert_eq!(effective_status(StatusCode::OK, joined), StatusCode::OK);
    }
}
