//! Requests in the AWS query protocol, which EC2 and STS use: a signed POST request with a form-encoded body.

use bytes::Bytes;
use http::{Method, Request};

use super::Signer;
use crate::Error;
use crate::http::{HttpClient, urlencode};

const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

/// Creates a request with these fields to the service at `endpoint`; `name` identifies the service in error messages.
///
/// # Errors
/// If `endpoint` is not a valid URL. Its default scheme is HTTPS.
pub async fn query_request(
    http: &HttpClient,
    name: &'static str,
    endpoint: &str,
    fields: &[(&str, &str)],
    signer: Option<Signer<'_>>,
) -> Result<reqwest::RequestBuilder, Error> {
    let invalid_endpoint = || {
        Error::Credentials(format!(
            "request to {name} failed: invalid endpoint {endpoint:?}: expected https://host or http://host:port"
        ))
    };
    let scheme = if endpoint.contains("://") { "" } else { "https://" };
    let url = reqwest::Url::parse(&format!("{scheme}{endpoint}")).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(invalid_endpoint)?;
    let request = Request::post(url.as_str()).header("content-type", FORM).body(());
    let (mut parts, ()) = request.map_err(|_| invalid_endpoint())?.into_parts();
    let body = Bytes::from(urlencode(fields));
    if let Some(signer) = signer {
        signer.sign(&mut parts, std::slice::from_ref(&body)).await?;
    }
    Ok(http.request(name, Method::POST, url.as_str())?.headers(parts.headers).body(body))
}

#[cfg(test)]
mod tests {
    use fakes::http::{MockServer, Response};

    use super::*;
    use crate::Secret;
    use crate::aws::Credentials;

    #[tokio::test]
    async fn what_is_signed_is_what_is_sent() {
        let service = MockServer::start(|_| Response::status(200, ""));
        let credentials = Credentials {
            access_key_id: "AKID".to_owned(),
            secret_access_key: Secret::new("s"),
            session_token: None,
        };
        let signer = Signer { credentials: &credentials, region: "eu-west-1", service: "ec2" };
        let (http, url) = (HttpClient::default(), service.url());
        let request = query_request(&http, "EC2", &url, &[("a", "b c")], Some(signer)).await;
        request.unwrap().send().await.unwrap();

        let sent = service.requests().remove(0);
        let again = Request::post(format!("http://{}{}", sent.header("host"), sent.target))
            .header("content-type", sent.header("content-type"));
        let (mut again, ()) = again.body(()).unwrap().into_parts();
        let time = sent.header("x-amz-date").parse().unwrap();
        signer.sign_at(&mut again, &[sent.body.clone().into()], time).await.unwrap();
        assert_eq!(again.headers["authorization"], sent.header("authorization"));
    }
}
