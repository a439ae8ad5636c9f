//! Signs a request to S3 when it has all its headers.
//!
//! Amazon refuses a request with an unsigned `Content-MD5` or `x-amz-…` header ([signature]), so the signature of `object_store`
//! would come too early. A bucket with Object Lock requires a checksum for objects and parts ([PutObject], [UploadPart]), and
//! `Content-MD5` is the only one that all compatible services take.
//!
//! [signature]: https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html
//! [PutObject]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html
//! [UploadPart]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPart.html

use bytes::Bytes;
use cloud::aws::{self, Provider};
use cloud::http::percent_encode;
use http::header::{ACCEPT, CONTENT_LENGTH};
use http::{HeaderValue, Method};
use locks::Mutex;
use md5::{Digest, Md5};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};

use super::Address;
use crate::errors::NoCredentials;
use crate::http::{pieces, unsent};

/// The credentials and the region of a bucket.
#[derive(Debug)]
pub(super) struct Signer {
    credentials: Provider,
    address: Address,
    /// That of the address, until the service names another.
    region: Mutex<String>,
}

impl Signer {
    pub(super) fn new(credentials: Provider, address: Address) -> Self {
        Self { credentials, region: Mutex::new(address.region.clone()), address }
    }

    /// Sends later requests to the region that the service has named. Returns false if that is no region, or one of another
    /// partition, whose hosts must not get these credentials.
    pub(super) fn follow(&self, region: &str) -> bool {
        let is_valid =
            aws::is_region(region) && aws::domain(region) == aws::domain(&self.address.region);
        if is_valid {
            region.clone_into(&mut self.region.lock());
        }
        is_valid
    }

    /// Moves a URL to a region. An endpoint of the user's choice stays.
    fn relocate(&self, url: &mut reqwest::Url, region: &str) -> Result<(), HttpError> {
        let Some(hosts) = self.address.hosts else { return Ok(()) };
        let host_in = |region| hosts.in_region(region).map_err(unsent);
        let (first, moved) = (host_in(&self.address.region)?, host_in(region)?);
        let Some(bucket) = url.host_str().and_then(|it| it.strip_suffix(&first)) else {
            return Ok(());
        };
        let host = format!("{bucket}{moved}");
        url.set_host(Some(&host)).map_err(unsent)
    }

    /// Adds the checksums and the signature, which covers every header. Returns the region that it is for.
    pub(super) async fn sign(&self, request: &mut HttpRequest) -> Result<String, HttpError> {
        let credentials = self.credentials.credentials().await;
        let credentials = credentials
            .map_err(|why| HttpError::new(HttpErrorKind::Unknown, NoCredentials::new(&why)))?;
        let mut url: reqwest::Url = request.uri().to_string().parse().map_err(unsent)?;
        let region = self.region.lock().clone();
        self.relocate(&mut url, &region)?;
        // The library sends a blank as `+`, which not every service reads as one.
        let query = canonical_query(&url);
        url.set_query(Some(query.as_str()).filter(|it| !it.is_empty()));
        *request.uri_mut() = url.as_str().parse().map_err(unsent)?;
        // The clone shares the bytes.
        let body = pieces(request.body().clone()).await?;
        add_headers(request, &body)?;

        let (mut parts, _) = request.clone().into_parts();
        let signer = aws::Signer { credentials: &credentials, region: &region, service: "s3" };
        signer.sign(&mut parts, &body).await.map_err(unsent)?;
        *request.headers_mut() = parts.headers;
        Ok(region)
    }
}

fn canonical_query(url: &reqwest::Url) -> String {
    let mut pairs = Vec::from_iter(
        url.query_pairs().map(|(name, it)| (percent_encode(&name), percent_encode(&it))),
    );
    pairs.sort_unstable();
    Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={value}"))).join("&")
}

/// Adds the checksum, and the headers that the HTTP client would add later.
fn add_headers(request: &mut HttpRequest, body: &[Bytes]) -> Result<(), HttpError> {
    let (length, is_put) = (request.body().content_length(), request.method() == Method::PUT);
    let headers = request.headers_mut();
    headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
    if length > 0 {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    if is_put {
        let md5 = body.iter().fold(Md5::new(), Digest::chain_update).finalize();
        let md5 = base64_simd::STANDARD.encode_to_string(md5);
        headers.insert("content-md5", md5.try_into().map_err(unsent)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::S3;

    #[tokio::test]
    async fn a_request_moves_to_the_named_region_but_never_to_another_domain() {
        for (endpoint, named, host, region) in [
            ("", "us-west-2", "b.s3.us-west-2.amazonaws.com", "us-west-2"),
            ("", "cn-north-1", "b.s3.eu-west-1.amazonaws.com", "eu-west-1"),
            ("", "x.example.org/", "b.s3.eu-west-1.amazonaws.com", "eu-west-1"),
            ("store.test", "us-west-2", "b.store.test", "us-west-2"),
        ] {
            let (region_name, bucket) = ("eu-west-1".into(), "b".into());
            let s3 = S3 { region: region_name, bucket, endpoint: endpoint.into(), ..S3::default() };
            let keys =
                |name: &str| name.starts_with("AWS_ACCESS_KEY") || name.starts_with("AWS_SECRET");
            let environment = |name: &str| keys(name).then(|| "key".to_owned());
            let place = s3.endpoints(&environment).unwrap();
            let mut request = HttpRequest::new(Vec::new().into());
            *request.uri_mut() = format!("{}/key", place.address.endpoint).parse().unwrap();
            let source = super::super::credentials::credential_source(&s3, &environment).unwrap();
            let signer = Signer::new(Provider::new(source, place.sts), place.address);
            signer.follow(named);
            assert_eq!(signer.sign(&mut request).await.unwrap(), region);
            assert_eq!(request.uri().host(), Some(host));
        }
    }
}
