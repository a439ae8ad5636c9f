use fakes::http::{MockServer, Request, Response};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use serde_json::{Value, json};

use super::*;

const TOKEN: &str = r#"{"access_token": "the-token", "expires_in": 3599, "token_type": "Bearer"}"#;

/// A key that only these tests use.
const PRIVATE_KEY: &str = include_str!("../../tests/fixtures/private-key.pem");
const PUBLIC_KEY: &[u8] = include_bytes!("../../tests/fixtures/public-key.der");

/// Returns whether `token` is signed with the test key.
fn is_ours(token: &str) -> bool {
    let (signed, proof) = token.rsplit_once('.').unwrap();
    let proof = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(proof).unwrap();
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, PUBLIC_KEY);
    key.verify(signed.as_bytes(), &proof).is_ok()
}

/// An environment with all of Google's services at one mock server, and without credentials.
fn around(cloud: &MockServer) -> Environment {
    Environment {
        metadata_urls: vec![cloud.url()],
        token_url: format!("{}/token", cloud.url()),
        named_file: None,
        home_file: None,
        variables: Variables::from([]),
    }
}

/// Returns the token for this environment, or the error.
async fn token_of(test_environment: Environment, file: Option<PathBuf>) -> String {
    let identity = TokenSource::new(test_environment, file);
    match identity.token(&HttpClient::default(), "the-scope").await {
        Ok(token) => token.value.reveal().to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Returns a field of a form, still percent-encoded.
fn field<'a>(request: &'a Request, name: &str) -> &'a str {
    let mut fields = request.text().split('&');
    let found = fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    found.unwrap_or_default()
}

#[tokio::test]
async fn a_service_account_signs_for_itself() {
    let cloud = MockServer::start(|_| Response::status(200, TOKEN));
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("account.json");
    let url = format!("{}/own", cloud.url());
    let file = json!({
        "type": "service_account",
        "project_id": "p",
        "private_key_id": "key-1",
        "private_key": PRIVATE_KEY,
        "client_email": "consul@p.iam.gserviceaccount.com",
        "token_uri": url,
    });
    std::fs::write(&path, file.to_string()).unwrap();
    assert_eq!(token_of(around(&cloud), Some(path)).await, "the-token");
    let asked = cloud.requests().remove(0);
    assert_eq!(asked.target, "/own");
    assert_eq!(
        field(&asked, "grant_type"),
        "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer"
    );
    let assertion = field(&asked, "assertion");
    assert!(is_ours(assertion));
    let parts: Vec<Value> = assertion
        .split('.')
        .take(2)
        .map(|part| {
            let bytes = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(part).unwrap();
            serde_json::from_slice(&bytes).unwrap()
        })
        .collect();
    assert_eq!(parts[0]["kid"], "key-1");
    assert_eq!(parts[1]["iss"], "consul@p.iam.gserviceaccount.com");
    assert_eq!(parts[1]["scope"], "the-scope");
    assert_eq!(parts[1]["aud"], url);
    let lasts = parts[1]["exp"].as_i64().unwrap() - parts[1]["iat"].as_i64().unwrap();
    assert_eq!(lasts, 3600);
}

const USER: &str = r#"{"type": "authorized_user", "client_id": "id", "client_secret": "cs", "refresh_token": "rt"}"#;

#[tokio::test]
async fn files_take_precedence_over_the_metadata_service() {
    let cloud = MockServer::start(|request| match request.target.as_str() {
        "/token" => {
            let sent: Value = serde_json::from_str(request.text()).unwrap();
            let expected = json!({
                "grant_type": "refresh_token",
                "client_id": "id",
                "client_secret": "cs",
                "refresh_token": "rt",
            });
            assert_eq!(sent, expected);
            Response::status(200, r#"{"access_token": "of-the-user"}"#)
        }
        "/computeMetadata/v1/instance/service-accounts/default/token?scopes=the-scope" => {
            assert_eq!(request.header("metadata-flavor"), "Google");
            Response::status(200, TOKEN)
        }
        other => panic!("asked for {other}"),
    });
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("application_default_credentials.json");
    let mut test_environment = around(&cloud);
    test_environment.home_file = Some(path.clone());
    // A missing file is skipped.
    assert_eq!(token_of(test_environment.clone(), None).await, "the-token");
    std::fs::write(&path, USER).unwrap();
    assert_eq!(token_of(test_environment.clone(), None).await, "of-the-user");
    // A file that is named explicitly must exist.
    test_environment.named_file = Some(room.path().join("none.json"));
    let reason = token_of(test_environment, None).await;
    assert!(reason.contains("none.json: No such file"), "{reason}");
}

/// The second address is used if the first one is unreachable.
#[tokio::test]
async fn the_metadata_service_has_two_addresses() {
    let cloud = MockServer::start(|_| Response::status(200, TOKEN));
    let mut test_environment = around(&cloud);
    test_environment.metadata_urls = vec!["http://127.0.0.1:0".to_owned(), cloud.url()];
    assert_eq!(token_of(test_environment, None).await, "the-token");
}

#[tokio::test]
async fn damaged_files_are_not_quoted() {
    let cloud = MockServer::start(|_| Response::never());
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("file.json");
    for file in [
        "",
        "secret",
        r#"{"type": "secret"}"#,
        r#"{"type": "service_account", "client_email": "e", "private_key": ["secret"]}"#,
        r#"{"type": "service_account", "client_email": "e", "private_key": "secret"}"#,
        r#"{"type": "service_account", "client_email": "e",
            "private_key": "-----BEGIN PRIVATE KEY-----\nsecretAA\n-----END PRIVATE KEY-----"}"#,
        r#"{"type": "authorized_user", "client_secret": ["secret"]}"#,
        r#"{"type": "impersonated_service_account", "source_credentials": "secret"}"#,
        r#"["secret"]"#,
        &"secret  ".repeat(200_000),
    ] {
        std::fs::write(&path, file).unwrap();
        let reason = token_of(around(&cloud), Some(path.clone())).await;
        assert!(reason.starts_with("cannot use the credentials in "), "{reason}");
        assert!(!reason.contains("secret"), "{reason}");
    }
    let folder = Some(room.path().to_owned());
    let reason = token_of(around(&cloud), folder).await;
    assert!(reason.ends_with("not a regular file"), "{reason}");
    assert!(cloud.requests().is_empty());
}

#[tokio::test]
async fn refused_tokens_say_why() {
    let cloud = MockServer::start(|_| {
        let refusal =
            r#"{"error": "invalid_grant", "error_description": "Token has been revoked."}"#;
        Response::status(400, refusal)
    });
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("user.json");
    std::fs::write(&path, USER).unwrap();
    assert_eq!(
        token_of(around(&cloud), Some(path)).await,
        "Google's token service returned status 400: invalid_grant: Token has been revoked."
    );
}

/// Responds as Google's token service and IAM credentials service, as an identity provider, and as the EC2 metadata service.
fn federation(request: &Request) -> Response {
    let say = |text: String| Response::status(200, text);
    match request.target.as_str() {
        "/sts" => {
            let subject = field(request, "subject_token");
            assert_eq!(
                field(request, "grant_type"),
                "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Atoken-exchange"
            );
            assert_eq!(field(request, "audience"), "%2F%2Fiam.googleapis.com%2Fpool");
            say(json!({"access_token": format!("for-{subject:.20}"), "expires_in": 3600})
                .to_string())
        }
        "/token" => say(TOKEN.to_owned()),
        // The client is `id:cs`.
        "/workforce" if request.header("authorization") == "Basic aWQ6Y3M=" => {
            assert_eq!(request.text(), "grant_type=refresh_token&refresh_token=rt");
            say(json!({"access_token": "worker", "expires_in": 3600}).to_string())
        }
        "/sa/denied:generateAccessToken" => {
            let refusal = json!({"error": {"status": "PERMISSION_DENIED", "message": "No."}});
            Response::status(403, refusal.to_string())
        }
        "/idp" if request.header("x-own") == "yes" => say(r#"{"value": "from-url"}"#.to_owned()),
        "/sa/a@b:generateAccessToken" => {
            let body: Value = serde_json::from_str(request.text()).unwrap();
            assert_eq!(body["scope"], json!(["the-scope"]));
            let own = request.header("authorization").replace("Bearer ", "as-");
            let lifetime = body["lifetime"].as_str().unwrap();
            let token = format!("{own}-{lifetime}");
            say(json!({"accessToken": token, "expireTime": "2099-01-01T00:00:00Z"}).to_string())
        }
        "/zone" => say("us-east-1b".to_owned()),
        "/latest/meta-data/iam/security-credentials/" => say("role".to_owned()),
        "/latest/meta-data/iam/security-credentials/role" => say(json!({
            "Code": "Success",
            "AccessKeyId": "AKID",
            "SecretAccessKey": "s",
            "Token": "t",
            "Expiration": "2099-01-01T00:00:00Z",
        })
        .to_string()),
        _ => Response::status(404, ""),
    }
}

/// Returns the credentials file of an external account whose token comes from `source`.
fn external(cloud: &MockServer, source: Value) -> Value {
    json!({
        "type": "external_account",
        "audience": "//iam.googleapis.com/pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": format!("{}/sts", cloud.url()),
        "credential_source": source,
    })
}

#[tokio::test]
async fn identities_of_other_providers() {
    let cloud = MockServer::start(federation);
    let room = tempfile::tempdir().unwrap();
    let (path, subject) = (room.path().join("file.json"), room.path().join("subject"));
    std::fs::write(&subject, "from-file\n").unwrap();
    let url = cloud.url();
    let token = async |file: Value, variables: Variables| {
        std::fs::write(&path, file.to_string()).unwrap();
        let test_environment = Environment { variables, ..around(&cloud) };
        token_of(test_environment, Some(path.clone())).await
    };
    let none = || Variables::from([]);

    let by_file = external(&cloud, json!({"file": subject}));
    assert_eq!(token(by_file.clone(), none()).await, "for-from-file");
    let of_json = room.path().join("subject.json");
    std::fs::write(&of_json, r#"{"value": "from-json"}"#).unwrap();
    let format = json!({"type": "json", "subject_token_field_name": "value"});
    let by_json = external(&cloud, json!({"file": of_json, "format": format}));
    assert_eq!(token(by_json, none()).await, "for-from-json");
    let missing = token(external(&cloud, json!({"file": "/nowhere"})), none()).await;
    assert!(missing.contains("cannot read the token in /nowhere: No such file"), "{missing}");
    let by_url = json!({
        "url": format!("{url}/idp"),
        "headers": {"X-Own": "yes"},
        "format": {"type": "json", "subject_token_field_name": "value"},
    });
    assert_eq!(token(external(&cloud, by_url), none()).await, "for-from-url");

    let mut impersonated = by_file.clone();
    impersonated["service_account_impersonation_url"] =
        json!(format!("{url}/sa/a@b:generateAccessToken"));
    impersonated["service_account_impersonation"] = json!({"token_lifetime_seconds": 600});
    assert_eq!(token(impersonated, none()).await, "as-for-from-file-600s");
    let of_user = json!({
        "type": "impersonated_service_account",
        "service_account_impersonation_url": format!("{url}/sa/a@b:generateAccessToken"),
        "source_credentials": by_file,
    });
    assert_eq!(token(of_user, none()).await, "as-for-from-file-3600s");

    let program = json!({"executable": {"command": "sh -c 'echo \"{\\\"version\\\": 1, \\\"success\\\": true, \
        \\\"token_type\\\": \\\"urn:ietf:params:oauth:token-type:id_token\\\", \\\"id_token\\\": \\\"printed\\\"}\"'"}});
    let program = external(&cloud, program);
    let refused = token(program.clone(), none()).await;
    assert!(
        refused.ends_with("set GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES to 1 to allow it"),
        "{refused}"
    );
    let allowed = Variables::from([("GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES", "1")]);
    assert_eq!(token(program, allowed).await, "for-printed");

    let certificate = token(external(&cloud, json!({"certificate": {}})), none()).await;
    assert!(certificate.ends_with("certificates are not supported"), "{certificate}");
}

#[tokio::test]
async fn each_kind_of_account_can_impersonate() {
    let cloud = MockServer::start(federation);
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("file.json");
    let user: Value = serde_json::from_str(USER).unwrap();
    let mut worker = user.clone();
    worker["type"] = json!("external_account_authorized_user");
    worker["token_url"] = json!(format!("{}/workforce", cloud.url()));
    let account =
        json!({"type": "service_account", "client_email": "e", "private_key": PRIVATE_KEY});
    let impersonating = |target: &str, source: &Value| {
        let url = format!("{}/sa/{target}:generateAccessToken", cloud.url());
        json!({
            "type": "impersonated_service_account",
            "service_account_impersonation_url": url,
            "source_credentials": source,
        })
    };
    for (file, expected) in [
        (worker.clone(), "worker"),
        (impersonating("a@b", &worker), "as-worker-3600s"),
        (impersonating("a@b", &user), "as-the-token-3600s"),
        (impersonating("a@b", &account), "as-the-token-3600s"),
        (
            impersonating("denied", &user),
            "Google's IAM credentials service returned status 403: PERMISSION_DENIED: No.",
        ),
    ] {
        std::fs::write(&path, file.to_string()).unwrap();
        assert_eq!(token_of(around(&cloud), Some(path.clone())).await, expected);
    }
}

#[tokio::test]
async fn a_busy_service_is_asked_again_and_the_token_has_its_lifetime() {
    let cloud = MockServer::start_counting(|_, before| match before {
        0 => Response::status(503, ""),
        _ => Response::status(200, TOKEN),
    });
    let identity = TokenSource::new(around(&cloud), None);
    let token = identity.token(&HttpClient::default(), "the-scope").await.unwrap();
    assert!((3000..3600).contains(&token.expires_in.unwrap().as_secs()), "{token:?}");
}

#[tokio::test]
async fn exchanges_an_aws_identity() {
    let cloud = MockServer::start(federation);
    let room = tempfile::tempdir().unwrap();
    let path = room.path().join("file.json");
    let source = json!({
        "environment_id": "aws1",
        "region_url": format!("{}/zone", cloud.url()),
        "url": format!("{}/latest/meta-data/iam/security-credentials", cloud.url()),
        "regional_cred_verification_url":
            "https://sts.{region}.amazonaws.com?Action=GetCallerIdentity&Version=2011-06-15",
    });
    std::fs::write(&path, external(&cloud, source).to_string()).unwrap();
    let token = token_of(around(&cloud), Some(path)).await;
    assert!(token.starts_with("for-"), "{token}");
    let asked = cloud.requests().pop().unwrap();
    // Percent-encoded once as the subject token and once more in the form.
    let unescaped = |text: &str| {
        let url = format!("http://x/?v={text}");
        let url = reqwest::Url::parse(&url).unwrap();
        url.query_pairs().next().unwrap().1.into_owned()
    };
    let question = unescaped(&unescaped(field(&asked, "subject_token")));
    let question: Value = serde_json::from_str(&question).unwrap();
    assert_eq!(question["method"], "POST");
    assert_eq!(
        question["url"],
        "https://sts.us-east-1.amazonaws.com?Action=GetCallerIdentity&Version=2011-06-15"
    );
    let headers = question["headers"].as_array().unwrap();
    let header = |name: &str| {
        let found = headers.iter().find(|header| header["key"] == name);
        found.unwrap()["value"].as_str().unwrap()
    };
    assert_eq!(header("host"), "sts.us-east-1.amazonaws.com");
    assert_eq!(header("x-goog-cloud-target-resource"), "//iam.googleapis.com/pool");
    assert_eq!(header("x-amz-security-token"), "t");
    let covered =
        "SignedHeaders=host;x-amz-date;x-amz-security-token;x-goog-cloud-target-resource,";
    let scope = format!("/us-east-1/sts/aws4_request, {covered}");
    assert!(header("Authorization").contains(&scope), "{question}");

    // The signature covers the request that Google will send.
    let again = ::http::Request::post(question["url"].as_str().unwrap())
        .header("x-goog-cloud-target-resource", "//iam.googleapis.com/pool");
    let (mut again, ()) = again.body(()).unwrap().into_parts();
    let credentials = crate::aws::Credentials {
        access_key_id: "AKID".to_owned(),
        secret_access_key: Secret::new("s"),
        session_token: Some(Secret::new("t")),
    };
    let signer =
        crate::aws::Signer { credentials: &credentials, region: "us-east-1", service: "sts" };
    signer.sign_at(&mut again, &[], header("x-amz-date").parse().unwrap()).await.unwrap();
    assert_eq!(again.headers["authorization"], header("Authorization"));
}
