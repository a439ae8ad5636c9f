//! Temporary credentials from roles, tokens, containers and instances, according to the public API documentation.

use std::sync::Arc;

use backup::stores::{S3, Store, StoreSettings};
use futures::StreamExt;
use http::{Extensions, HeaderMap, Method, StatusCode, Uri};
use locks::Mutex;
use s3s::route::S3Route;
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};

use crate::server::{
    Options, S3Server, Server, TEMPORARY_KEYS, answer, impatient, refusal, timeouts,
};
use crate::suite::{ids, named, write};

/// An STS endpoint on the S3 server, which checks its signatures as well.
#[derive(Clone, Default)]
struct Sts {
    asked: Arc<Mutex<Vec<String>>>,
}

#[async_trait::async_trait]
impl S3Route for Sts {
    fn is_match(&self, method: &Method, uri: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        method == Method::POST && uri.path() == "/"
    }

    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let caller = request.credentials.map(|known| known.access_key);
        let pieces: Vec<_> = request.input.map(|piece| piece.unwrap()).collect().await;
        let form = String::from_utf8(pieces.concat()).unwrap();
        let action = form.split('&').next().unwrap();
        let has_proof = match action {
            "Action=AssumeRole" => caller.is_some() && request.service.as_deref() == Some("sts"),
            "Action=AssumeRoleWithWebIdentity" => form.contains("&WebIdentityToken=to%2Fken"),
            _ => false,
        };
        self.asked.lock().push(format!("{} {form}", caller.unwrap_or_default()));
        if !has_proof {
            return Err(s3_error!(AccessDenied, "no proof"));
        }
        let (id, secret) = TEMPORARY_KEYS;
        Ok(S3Response::new(Body::from(format!(
            "<{action}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><Result><Credentials>\
             <AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{secret}</SecretAccessKey>\
             <SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>\
             </Credentials></Result></{action}Response>",
            action = &action[7..]
        ))))
    }
}

async fn with_sts() -> (S3Server, Sts) {
    let sts = Sts::default();
    let route = sts.clone();
    let server = S3Server::with(Options::default(), move |builder| builder.set_route(route)).await;
    (server, sts)
}

/// Uses the store and checks that all requests are signed with the temporary credentials.
async fn uses_temporary_keys(store: &Store, server: &S3Server) {
    write(store, named(1), b"x").await.unwrap();
    write(store, named(2), b"y").await.unwrap();
    assert_eq!(ids(store).await, [1, 2]);
    let to_bucket = server.server.seen().into_iter().filter(|seen| seen.path != "/");
    for seen in to_bucket {
        let authorization = seen.header("authorization").unwrap();
        assert!(authorization.contains(TEMPORARY_KEYS.0), "{authorization}");
        assert_eq!(seen.header("x-amz-security-token"), Some("session"));
    }
}

#[tokio::test]
async fn assumes_a_role_with_keys() {
    let (server, sts) = with_sts().await;
    let settings = S3 {
        role_arn: "arn:aws:iam::1:role/backup".into(),
        role_session_name: "nightly".into(),
        sts_endpoint: server.server.url.clone(),
        ..server.settings()
    };
    let store = Store::open(&StoreSettings::S3(settings.clone()), &|_| None, timeouts()).unwrap();
    uses_temporary_keys(&store, &server).await;
    // The credentials were requested once.
    assert_eq!(
        *sts.asked.lock(),
        [
            "AKIATEST Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fbackup&\
             RoleSessionName=nightly&DurationSeconds=3600"
        ]
    );

    let wrong = S3 { secret_access_key: "wrong".into(), ..settings };
    let store = Store::open(&StoreSettings::S3(wrong), &|_| None, timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(
        reason.contains("the secret access key doesn't match the access key id; check both"),
        "{reason}"
    );
}

#[tokio::test]
async fn assumes_a_role_with_a_web_identity_token() {
    let (server, sts) = with_sts().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let settings =
        S3 { access_key_id: String::new(), secret_access_key: String::new(), ..server.settings() };
    // Kubernetes sets these variables.
    let environment = |name: &str| {
        Some(match name {
            "AWS_WEB_IDENTITY_TOKEN_FILE" => file.display().to_string(),
            "AWS_ROLE_ARN" => "arn:r".into(),
            "AWS_ENDPOINT_URL_STS" => server.server.url.clone(),
            _ => return None,
        })
    };
    let store = Store::open(&StoreSettings::S3(settings), &environment, timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(reason.contains("cannot read the token in "), "{reason}");
    std::fs::write(&file, "wrong").unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(
        reason
            .contains("cannot assume role arn:r: STS returned status 403: AccessDenied: no proof"),
        "{reason}"
    );
    // The token file is read each time, so a corrected token is used.
    std::fs::write(&file, "to/ken\n").unwrap();
    uses_temporary_keys(&store, &server).await;
    let asked = sts.asked.lock();
    assert_eq!(asked.len(), 2);
    assert!(asked[1].starts_with(" Action=AssumeRoleWithWebIdentity&"), "{asked:?}");
    assert!(asked[1].contains("RoleSessionName=consul-snapshot"), "{asked:?}");
}

/// Starts the metadata service of a container and an instance, which checks headers.
async fn metadata() -> Server {
    Server::start(Arc::new(|seen, _| {
        let (id, secret) = TEMPORARY_KEYS;
        let lent = format!(
            "{{\"Code\":\"Success\",\"LastUpdated\":\"2020-01-01T00:00:00Z\",\"Type\":\"AWS-HMAC\",\"AccessKeyId\":\"{id}\",\
             \"SecretAccessKey\":\"{secret}\",\"Token\":\"session\",\"Expiration\":\"2099-01-01T00:00:00Z\"}}"
        );
        let is_known = seen.header("x-aws-ec2-metadata-token") == Some("m");
        let found = match (seen.method.as_str(), &seen.path[..]) {
            ("GET", "/v2/task") if seen.header("authorization") == Some("let me in") => Some(lent),
            ("PUT", "/latest/api/token") => {
                let has_end = seen.header("x-aws-ec2-metadata-token-ttl-seconds").is_some();
                has_end.then(|| "m".to_owned())
            }
            ("GET", "/latest/meta-data/iam/security-credentials/") if is_known => Some("role".into()),
            ("GET", "/latest/meta-data/iam/security-credentials/role") if is_known => Some(lent),
            _ => None,
        };
        let answer = match found {
            Some(found) => answer(StatusCode::OK, found),
            None => answer(StatusCode::FORBIDDEN, String::new()),
        };
        Box::pin(async { answer })
    }))
    .await
}

fn without_keys(server: &S3Server) -> S3 {
    S3 { access_key_id: String::new(), secret_access_key: String::new(), ..server.settings() }
}

#[tokio::test]
async fn uses_container_credentials() {
    let server = S3Server::start().await;
    let metadata = metadata().await;
    let environment = |token: &'static str| {
        let url = format!("{}/v2/task", metadata.url);
        move |name: &str| {
            Some(match name {
                "AWS_CONTAINER_CREDENTIALS_FULL_URI" => url.clone(),
                "AWS_CONTAINER_AUTHORIZATION_TOKEN" => token.into(),
                _ => return None,
            })
        }
    };
    let destination = StoreSettings::S3(without_keys(&server));
    let store = Store::open(&destination, &environment("let me in"), timeouts()).unwrap();
    uses_temporary_keys(&store, &server).await;
    assert_eq!(metadata.seen().len(), 1);
    let store = Store::open(&destination, &environment("please"), timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(reason.contains("the container's credentials service returned status 403"), "{reason}");
}

#[tokio::test]
async fn uses_instance_credentials() {
    let server = S3Server::start().await;
    let metadata = metadata().await;
    let settings = S3 { iam_endpoint: metadata.url.clone(), ..without_keys(&server) };
    let store = Store::open(&StoreSettings::S3(settings), &|_| None, timeouts()).unwrap();
    uses_temporary_keys(&store, &server).await;
    assert_eq!(metadata.seen().len(), 3);
}

#[tokio::test]
async fn a_busy_metadata_service_is_asked_again() {
    let server = S3Server::start().await;
    let metadata = metadata().await;
    // It refuses both requests for a token that the first attempt makes, and requires one.
    let mut refusals = 2;
    metadata.fault(move |seen| {
        if seen.method == "PUT" && refusals > 0 {
            refusals -= 1;
            return Some(refusal(503, "", ""));
        }
        let lacks_token = seen.method == "GET" && seen.header("x-aws-ec2-metadata-token").is_none();
        lacks_token.then(|| refusal(401, "", ""))
    });
    let settings = S3 { iam_endpoint: metadata.url.clone(), ..without_keys(&server) };
    let store = Store::open(&StoreSettings::S3(settings), &|_| None, impatient()).unwrap();
    uses_temporary_keys(&store, &server).await;
}

#[tokio::test]
async fn assumes_a_role_with_instance_credentials() {
    let (server, sts) = with_sts().await;
    let metadata = metadata().await;
    let settings = S3 {
        role_arn: "arn:r".into(),
        sts_endpoint: server.server.url.clone(),
        iam_endpoint: metadata.url.clone(),
        ..without_keys(&server)
    };
    let store = Store::open(&StoreSettings::S3(settings), &|_| None, timeouts()).unwrap();
    uses_temporary_keys(&store, &server).await;
    assert_eq!(sts.asked.lock().len(), 1);
    assert!(sts.asked.lock()[0].starts_with(TEMPORARY_KEYS.0));
}

#[tokio::test]
async fn missing_credentials_error_lists_the_sources() {
    let server = S3Server::start().await;
    let no_credentials = Server::start(Arc::new(|_, _| {
        Box::pin(async { answer(StatusCode::NOT_FOUND, String::new()) })
    }))
    .await;
    let settings = S3 { iam_endpoint: no_credentials.url.clone(), ..without_keys(&server) };
    let store = Store::open(&StoreSettings::S3(settings), &|_| None, timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(
        reason.contains("no credentials are configured, and this machine provides none"),
        "{reason}"
    );
}
