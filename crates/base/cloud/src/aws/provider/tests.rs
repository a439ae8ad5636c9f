use fakes::http::{MockServer, Request, Response};

use super::super::{MetadataService, Role};
use super::*;

const TEMPORARY_CREDENTIALS: &str = r#"{"Code": "Success", "AccessKeyId": "LENT", "SecretAccessKey": "s", "Token": "t",
                       "Expiration": "2099-01-01T00:00:00Z"}"#;

fn sts(service: &MockServer) -> Sts {
    Sts { endpoint: Ok(service.url()), region: "eu-west-1".to_owned(), ca_bundle: None }
}

/// Returns the access key id that a source provides, or the error.
async fn of(source: Source, service: &MockServer) -> String {
    let provider = Provider::new(source, sts(service));
    match provider.credentials().await {
        Ok(credentials) => credentials.access_key_id.clone(),
        Err(error) => error.to_string(),
    }
}

fn instance(service: &MockServer, allows_v1: bool) -> Source {
    Source::Instance(MetadataService { endpoint: service.url(), allows_v1 })
}

/// Responds as the metadata service of an instance with a role.
fn role(request: &Request) -> Response {
    match request.target.as_str() {
        "/latest/meta-data/iam/security-credentials/" => Response::status(200, "role"),
        "/latest/meta-data/iam/security-credentials/role" => {
            Response::status(200, TEMPORARY_CREDENTIALS)
        }
        _ => Response::status(404, ""),
    }
}

/// With a hop limit of 1 the token response never reaches a container; older services reject the request.
#[tokio::test]
async fn falls_back_to_imds_v1() {
    for no_token in [Response::never(), Response::status(403, ""), Response::status(404, "")] {
        let service = MockServer::start(move |request| match &request.method[..] {
            "PUT" => no_token.clone(),
            _ => role(request),
        });
        assert_eq!(of(instance(&service, true), &service).await, "LENT");
        // One request for a token, and two for the credentials.
        assert_eq!(service.requests().len(), 3);
        let refused = of(instance(&service, false), &service).await;
        assert!(
            refused
                .contains("AWS_EC2_METADATA_V1_DISABLED disables requests without a session token"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn imds_v2_requests_carry_the_token() {
    let service = MockServer::start_counting(|request, before| match &request.method[..] {
        // The first response is an error.
        "PUT" if before == 0 => Response::status(503, ""),
        "PUT" => Response::status(200, "token"),
        _ if request.header("x-aws-ec2-metadata-token") != "token" => Response::status(401, ""),
        _ => role(request),
    });
    assert_eq!(of(instance(&service, true), &service).await, "LENT");

    let service = MockServer::start(|request| match &request.method[..] {
        "PUT" => Response::status(403, ""),
        _ => Response::status(401, ""),
    });
    let refused = of(instance(&service, true), &service).await;
    assert!(refused.contains("set the instance's HttpPutResponseHopLimit to 2"), "{refused}");
}

#[tokio::test]
async fn an_instance_without_a_role_is_reported() {
    let refusal = r#"{"Code": "AssumeRoleUnauthorizedAccess", "Message": "no\ntrust"}"#;
    for (answer, expected) in [
        (Response::status(404, ""), "this instance has no IAM role"),
        (Response::status(200, refusal), "not authorized to assume role: no trust"),
    ] {
        let service = MockServer::start(move |request| match request.target.ends_with("/role") {
            true => answer.clone(),
            false => role(request),
        });
        let reason = of(instance(&service, true), &service).await;
        assert!(reason.ends_with(expected), "{reason}");
        assert!(
            reason.starts_with("no credentials are configured, and this machine provides none"),
            "{reason}"
        );
    }
}

fn container(service: &MockServer, authorization: Option<Authorization>) -> Source {
    Source::Container(Container { url: format!("{}/v1/credentials", service.url()), authorization })
}

#[tokio::test]
async fn container_requests_carry_the_token() {
    let room = tempfile::tempdir().unwrap();
    let file = room.path().join("token");
    std::fs::write(&file, "let me in\n").unwrap();
    let service = MockServer::start(|request| match request.header("authorization") {
        "let me in" => Response::status(200, TEMPORARY_CREDENTIALS),
        _ => Response::status(403, ""),
    });
    let value = |text: &str| Some(Authorization::Value(Secret::new(text)));
    assert_eq!(of(container(&service, value("let me in")), &service).await, "LENT");
    let file = Some(Authorization::File(file));
    assert_eq!(of(container(&service, file), &service).await, "LENT");
    assert_eq!(
        of(container(&service, None), &service).await,
        "the container's credentials service returned status 403"
    );
}

#[tokio::test]
async fn temporary_credentials_have_their_lifetime() {
    let service = MockServer::start(|request| match &request.target[..] {
        "/v1/credentials" => Response::status(200, TEMPORARY_CREDENTIALS),
        _ => role(request),
    });
    for source in [container(&service, None), instance(&service, true)] {
        let provider = Provider::new(source, sts(&service));
        let lease = provider.fetch(&HttpClient::default(), &provider.source).await.unwrap();
        assert!(lease.expires_in > Some(Duration::from_secs(86_400)), "{lease:?}");
    }
}

#[tokio::test]
async fn damaged_credentials_are_not_quoted() {
    for answer in [
        r#"{"AccessKeyId": "A", "SecretAccessKey": 17, "Token": "secret"}"#,
        r#"{"AccessKeyId": "A\nB", "SecretAccessKey": "secret", "Token": "t", "Expiration": "2099-01-01T00:00:00Z"}"#,
        r#"{"AccessKeyId": "A", "SecretAccessKey": "secret", "Token": "secret\u0000", "Expiration": "2099-01-01T00:00:00Z"}"#,
        "secret",
        "",
    ] {
        let service = MockServer::start(move |_| Response::status(200, answer));
        let reason = of(container(&service, None), &service).await;
        assert!(reason.contains("the container's credentials service"), "{reason}");
        assert!(!reason.contains("secret\""), "{reason}");
        assert!(!reason.contains("17"), "{reason}");
    }
}

fn process(line: &str) -> Source {
    Source::Process { profile: "work".to_owned(), line: line.to_owned() }
}

#[tokio::test]
async fn a_program_prints_credentials() {
    let service = MockServer::start(|_| Response::never());
    let print = async |json: &str| of(process(&format!("echo '{json}'")), &service).await;
    let keys = r#""AccessKeyId": "PRINTED", "SecretAccessKey": "s""#;
    assert_eq!(print(&format!(r#"{{"Version": 1, {keys}}}"#)).await, "PRINTED");
    let of_work = |reason: &str| format!("credential_process of profile \"work\": {reason}");
    for (rest, reason) in [
        (r#""Version": 2"#, "its output has an unsupported Version: expected 1"),
        (r#""Version": 1, "Expiration": "2001-01-01T00:00:00Z""#, "its credentials have expired"),
        (r#""Vers": 1"#, "its output is not JSON with Version, AccessKeyId and SecretAccessKey"),
    ] {
        assert_eq!(print(&format!("{{{rest}, {keys}}}")).await, of_work(reason));
    }
    assert_eq!(
        of(process("sh -c 'echo no session >&2; exit 1'"), &service).await,
        of_work("sh failed (exit status: 1): no session")
    );
}

fn given(action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
         <SessionToken>t</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>\
         <AssumedRoleUser><Arn>a</Arn></AssumedRoleUser></{action}Result></{action}Response>"
    )
}

#[tokio::test]
async fn assume_role_is_retried_while_sts_is_busy() {
    let room = tempfile::tempdir().unwrap();
    let file = room.path().join("token");
    std::fs::write(&file, "to/ken\n").unwrap();
    let role = Role {
        arn: "arn:r".to_owned(),
        session_name: "nightly".to_owned(),
        external_id: Some("x y".to_owned()),
        duration: 900,
    };
    for code in ["Throttling", "IDPCommunicationError", "InvalidIdentityToken"] {
        let service = MockServer::start_counting(move |_, before| match before {
            0 => Response::status(
                400,
                format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"),
            ),
            _ => Response::status(200, given("AssumeRoleWithWebIdentity")),
        });
        let source = Source::WebIdentity { role: role.clone(), file: file.clone() };
        assert_eq!(of(source, &service).await, "ROLE", "{code}");
        assert_eq!(
            service.requests()[1].text(),
            "Action=AssumeRoleWithWebIdentity&WebIdentityToken=to%2Fken&Version=2011-06-15&RoleArn=arn%3Ar&\
             RoleSessionName=nightly&DurationSeconds=900"
        );
    }

    let service = MockServer::start(|request| {
        let proof = request.header("authorization");
        assert!(proof.contains("Credential=OWN/") && proof.contains("/eu-west-1/sts/"), "{proof}");
        match request.text().contains("ExternalId=x%20y&") {
            true => Response::status(200, given("AssumeRole")),
            false => Response::status(
                403,
                "<ErrorResponse><Error><Code>AccessDenied</Code><Message>no\n proof</Message></Error></ErrorResponse>",
            ),
        }
    });
    let own = Credentials {
        access_key_id: "OWN".to_owned(),
        secret_access_key: Secret::new("s"),
        session_token: None,
    };
    let with = |role: Role| Source::AssumedRole { role, base: Box::new(Source::Keys(own.clone())) };
    assert_eq!(of(with(role.clone()), &service).await, "ROLE");
    let refused = Role { external_id: None, ..role };
    assert_eq!(
        of(with(refused), &service).await,
        "cannot assume role arn:r: STS returned status 403: AccessDenied: no  proof"
    );
}
