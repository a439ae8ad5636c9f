//! Signs requests with the Signature Version 4 of `reqsign` ("Create a signed AWS API request" in the IAM manual).

use bytes::Bytes;
use http::request::Parts;
use reqsign_aws_v4::{
    Credential, PayloadChecksumMode, PayloadHash, PercentEncodingMode, RequestSigner,
};
use reqsign_core::SignRequest as _;
use reqsign_core::time::Timestamp;
use ring::digest;

use super::Credentials;
use crate::{Error, library};

/// The credentials and scope for a signature.
#[derive(Debug, Clone, Copy)]
pub struct Signer<'a> {
    /// The credentials.
    pub credentials: &'a Credentials,
    /// The region of the service.
    pub region: &'a str,
    /// The service's name in the signature, such as `ec2`.
    pub service: &'a str,
}

impl Signer<'_> {
    /// Adds a signature that covers all headers, and the body in these pieces.
    ///
    /// # Errors
    /// If the URL has no host, or a header isn't ASCII.
    pub async fn sign(&self, request: &mut Parts, body: &[Bytes]) -> Result<(), Error> {
        self.sign_at(request, body, Timestamp::now()).await
    }

    pub(crate) async fn sign_at(
        &self,
        request: &mut Parts,
        body: &[Bytes],
        time: Timestamp,
    ) -> Result<(), Error> {
        let mut signer = RequestSigner::new(self.service, self.region).with_time(time);
        // The library's defaults are those of S3.
        if self.service != "s3" {
            signer = signer
                .with_payload_checksum_mode(PayloadChecksumMode::NoHeader)
                .with_percent_encoding_mode(PercentEncodingMode::Double);
        }
        request.extensions.insert(PayloadHash::new(sha256(body)).map_err(library::error)?);
        let credential = Credential {
            access_key_id: self.credentials.access_key_id.clone(),
            secret_access_key: self.credentials.secret_access_key.reveal().to_owned(),
            session_token: self.credentials.session_token.as_ref().map(|it| it.reveal().to_owned()),
            // The service decides whether they have expired, since this machine's clock may be wrong.
            expires_in: None,
        };
        let context = library::context();
        let signed = signer.sign_request(&context, request, Some(&credential), None).await;
        signed.map_err(library::error)
    }
}

fn sha256(pieces: &[Bytes]) -> String {
    let mut hash = digest::Context::new(&digest::SHA256);
    pieces.iter().for_each(|piece| hash.update(piece));
    data_encoding::HEXLOWER.encode(hash.finish().as_ref())
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, Request};

    use super::*;
    use crate::Secret;

    const URL: &str = "https://example.amazonaws.com/";

    fn example() -> Credentials {
        Credentials {
            access_key_id: "AKIDEXAMPLE".to_owned(),
            secret_access_key: Secret::new("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"),
            session_token: None,
        }
    }

    async fn signed(
        request: http::request::Builder,
        body: &'static str,
        credentials: &Credentials,
        service: &str,
    ) -> HeaderMap {
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let signer = Signer { credentials, region: "us-east-1", service };
        let time = "2015-08-30T12:36:00Z".parse().unwrap();
        signer.sign_at(&mut parts, &[body.into()], time).await.unwrap();
        parts.headers
    }

    /// The test vectors that AWS publishes.
    #[tokio::test]
    async fn amazons_examples() {
        assert_eq!(
            signed(Request::get(URL), "", &example(), "service").await["authorization"],
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, \
             Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"
        );
        let cases = [
            (
                Request::post(URL),
                "",
                "service",
                "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
            ),
            (
                Request::get(format!("{URL}?Param1=value1&Param2=value2")),
                "",
                "service",
                "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
            ),
            (
                Request::post(URL).header("content-type", "application/x-www-form-urlencoded"),
                "Param1=value1",
                "service",
                "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a",
            ),
            (
                Request::get("https://iam.amazonaws.com/?Action=ListUsers&Version=2010-05-08")
                    .header("content-type", "application/x-www-form-urlencoded; charset=utf-8"),
                "",
                "iam",
                "5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7",
            ),
        ];
        for (request, body, service, signature) in cases {
            let headers = signed(request, body, &example(), service).await;
            let header = headers["authorization"].to_str().unwrap();
            assert!(header.ends_with(signature), "{signature}: {header}");
        }
    }

    #[tokio::test]
    async fn temporary_credentials_sign_their_token() {
        let temporary = Credentials { session_token: Some(Secret::new("token")), ..example() };
        let headers = signed(Request::get(URL), "", &temporary, "s").await;
        let authorization = headers["authorization"].to_str().unwrap();
        assert!(authorization.contains("host;x-amz-date;x-amz-security-token"));
        assert_eq!(headers["x-amz-security-token"], "token");
        assert!(!format!("{temporary:?}").contains("token\""));
    }
}
