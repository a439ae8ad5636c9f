use fakes::http::{MockServer, Request, Response};

use super::*;

fn config() -> Config {
    Config {
        project_name: "the-project".to_owned(),
        zone_pattern: None,
        tag_value: "consul".to_owned(),
        credentials_file: None,
    }
}

/// An environment that directs all requests to one mock server and has no credentials.
fn around(cloud: &MockServer) -> Variables {
    let url = cloud.url();
    Variables::from([
        ("CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE", &url[..]),
        ("GCE_METADATA_HOST", url.trim_start_matches("http://")),
    ])
}

fn ips<T: From<IpAddr>>(texts: &[&str]) -> Vec<T> {
    texts.iter().map(|text| text.parse::<IpAddr>().unwrap().into()).collect()
}

fn instance(address: &str, status: &str, tag: &str) -> String {
    format!(
        r#"{{"kind": "compute#instance", "status": "{status}", "tags": {{"items": ["x", "{tag}"], "fingerprint": "f"}},
            "networkInterfaces": [{{"networkIP": "{address}"}}, {{"networkIP": "10.9.9.9"}}]}}"#
    )
}

const TOKEN: &str = r#"{"access_token": "the-token", "expires_in": 3599, "token_type": "Bearer"}"#;

/// Responds as the metadata service of an instance, and as Compute Engine with two zones.
fn cloud_of_two_zones(request: &Request) -> Response {
    let ok = |text: &str| Response::status(200, text);
    if let Some(key) = request.target.strip_prefix("/computeMetadata/v1/") {
        assert_eq!(request.header("metadata-flavor"), "Google");
        return match key {
            "project/project-id" => ok("found-project"),
            _ if key.starts_with("instance/service-accounts/default/token?") => ok(TOKEN),
            _ => Response::status(404, ""),
        };
    }
    if request.header("authorization") != "Bearer the-token" {
        return Response::status(
            401,
            r#"{"error": {"code": 401, "message": "the-token", "errors": [{"reason": "authError"}]}}"#,
        );
    }
    let path = request.target.strip_prefix("/compute/v1/projects/").unwrap();
    let (_, path) = path.split_once('/').unwrap();
    // Whole instances with large startup scripts would exceed the size of a page.
    let fields = match path.contains("/instances?") {
        true => {
            "items(name,status,tags/items,networkInterfaces(networkIP,ipv6Address)),nextPageToken"
        }
        false => "items(name),nextPageToken",
    };
    let Some((list, rest)) = path.split_once(&format!("fields={}&", percent_encode(fields))) else {
        return Response::endless();
    };
    match &format!("{list}{rest}")[..] {
        "zones?maxResults=200" => {
            ok(r#"{"items": [{"name": "europe-west1-b"}], "nextPageToken": "p/2"}"#)
        }
        "zones?maxResults=200&pageToken=p%2F2" => {
            ok(r#"{"items": [{"name": "us-east1-c"}, {"name": "../../evil"}]}"#)
        }
        "zones/europe-west1-b/instances?maxResults=200" => {
            let items = [
                instance("10.0.0.1", "RUNNING", "consul"),
                instance("10.0.0.2", "TERMINATED", "consul"),
                instance("10.0.0.3", "RUNNING", "other"),
                r#"{"status": "RUNNING", "tags": {}}"#.to_owned(),
                r#"{"status": "RUNNING", "tags": {"items": ["consul"]}}"#.to_owned(),
            ];
            ok(&format!(r#"{{"items": [{}], "nextPageToken": "more"}}"#, items.join(",")))
        }
        "zones/europe-west1-b/instances?maxResults=200&pageToken=more" => {
            ok(&format!(r#"{{"items": [{}]}}"#, instance("10.0.0.4", "RUNNING", "consul")))
        }
        "zones/us-east1-c/instances?maxResults=200" => {
            ok(&format!(r#"{{"items": [{}]}}"#, instance("10.0.1.1", "RUNNING", "consul")))
        }
        other => panic!("asked for {other}"),
    }
}

#[tokio::test]
async fn finds_running_instances_in_every_zone() {
    let cloud = MockServer::start(cloud_of_two_zones);
    let found = Gce::new(config(), &around(&cloud)).addresses().await;
    assert_eq!(found, Ok(ips(&["10.0.0.1", "10.0.0.4", "10.0.1.1"])));
    assert!(
        cloud
            .requests()
            .iter()
            .any(|request| { request.target.starts_with("/compute/v1/projects/the-project/") })
    );
}

#[tokio::test]
async fn a_pattern_chooses_zones_by_their_whole_names() {
    let cloud = MockServer::start(cloud_of_two_zones);
    for (pattern, expected) in
        [("us-.*", &["10.0.1.1"][..]), ("us", &[]), ("us|eu.*", &["10.0.0.1", "10.0.0.4"])]
    {
        let options = Options::from([("tag_value", "consul"), ("zone_pattern", pattern)]);
        let Some(super::super::Config::Gce(config)) = Config::read(&options).unwrap() else {
            unreachable!()
        };
        let found = Gce::new(config, &around(&cloud)).addresses().await;
        assert_eq!(found, Ok(ips(expected)), "{pattern}");
    }
    // Without a configured project, that of the instance is used.
    let last = cloud.requests().pop().unwrap();
    assert!(last.target.contains("/found-project/"));
}

#[tokio::test]
async fn the_account_of_a_bucket_gives_way_to_that_of_the_machine() {
    let cloud = MockServer::start(|request| match &request.target[..] {
        "/token" => Response::status(200, r#"{"access_token": "of-the-bucket"}"#),
        _ => cloud_of_two_zones(request),
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let user = r#"{"type": "authorized_user", "client_id": "i", "client_secret": "s", "refresh_token": "r"}"#;
    std::fs::write(&file, user).unwrap();
    let search = async |config: Config| {
        let mut gce = Gce::new(config, &around(&cloud));
        gce.environment.token_url = format!("{}/token", cloud.url());
        gce.environment.named_file = Some(file.path().to_owned());
        gce.addresses().await.map_err(|error| error.to_string())
    };
    assert_eq!(search(config()).await, Ok(ips(&["10.0.0.1", "10.0.0.4", "10.0.1.1"])));
    let configured = Config { credentials_file: Some(file.path().to_owned()), ..config() };
    assert_eq!(search(configured).await.unwrap_err(), "GCE returned status 401: authError");
}

#[tokio::test]
async fn empty_result_is_not_an_error() {
    let cloud = MockServer::start(|request| {
        let token = request.target.contains("/token?");
        Response::status(200, if token { TOKEN } else { "{}" })
    });
    let found = Gce::new(config(), &around(&cloud)).addresses().await;
    assert_eq!(found, Ok(Vec::new()));
}

/// An instance without an IPv4 address, or a failing zone, doesn't affect the others.
#[tokio::test]
async fn instances_without_an_address_are_skipped() {
    let cloud = MockServer::start(|request| {
        let of = |interface: &str| {
            format!(
                r#"{{"name": "i", "status": "RUNNING", "tags": {{"items": ["consul"]}}, "networkInterfaces": [{interface}]}}"#
            )
        };
        let ok = |text: String| Response::status(200, text);
        let path = request.target.split('?').next().unwrap();
        match path.rsplit("/zones").next().unwrap() {
            "" => ok(r#"{"items": [{"name": "a"}, {"name": "b"}, {"name": "c"}]}"#.to_owned()),
            "/a/instances" => ok(format!(
                r#"{{"items": [{}]}}"#,
                [
                    of(""),
                    of(r#"{"networkIP": "10.0.0.1", "ipv6Address": "fd20::9"}"#),
                    of(r#"{"ipv6Address": "fd20::1", "stackType": "IPV6_ONLY"}"#),
                    of(r#"{"networkIP": "", "stackType": "IPV4_ONLY"}"#),
                    of(r#"{"networkIP": "none"}"#),
                ]
                .join(",")
            )),
            "/b/instances" => Response::status(404, ""),
            "/c/instances" => {
                ok(format!(r#"{{"items": [{}]}}"#, of(r#"{"networkIP": "10.0.0.2"}"#)))
            }
            _ => ok(TOKEN.to_owned()),
        }
    });
    let found = Gce::new(config(), &around(&cloud)).addresses().await;
    assert_eq!(found, Ok(ips(&["10.0.0.1", "fd20::1", "10.0.0.2"])));
}

#[tokio::test]
async fn rejected_malformed_and_oversized_responses_are_errors() {
    let refusal =
        r#"{"error": {"code": 403, "message": "the-token", "errors": [{"reason": "forbidden"}]}}"#;
    let cases = [
        (Response::status(403, refusal), "GCE returned status 403: forbidden"),
        (Response::status(500, "oh"), "GCE returned status 500"),
        (Response::status(200, "{\"items\": ["), "invalid response from GCE: EOF"),
        (Response::status(200, "[".repeat(100_000)), "invalid response from GCE: "),
        (
            Response::status(200, r#"{"nextPageToken": "again"}"#),
            "invalid response from GCE: more than 250 pages",
        ),
        (Response::endless(), "response from GCE exceeds 8388608 bytes"),
        (Response::status(200, "half of it").cut_off(6), "request to GCE failed: "),
    ];
    for (reply, expected) in cases {
        let shown = format!("{reply:.60?}");
        let cloud = MockServer::start(move |request| {
            if request.target.contains("/token?") {
                Response::status(200, TOKEN)
            } else {
                reply.clone()
            }
        });
        let error = Gce::new(config(), &around(&cloud)).addresses().await;
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{shown}: {error}");
        assert!(!error.contains("the-token"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_service_times_out() {
    let cloud = MockServer::start(|_| Response::never());
    let error = Gce::new(config(), &around(&cloud)).addresses().await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "request to the GCE metadata service failed: no response within 10 seconds"
    );
}

#[test]
fn options() {
    let read = |pairs: &[(&'static str, &'static str)]| {
        Config::read(&pairs.iter().copied().collect::<Options<'_>>())
    };
    assert_eq!(read(&[("project_name", "p")]), Ok(None));
    let full = [
        ("credentials_file", "/c.json"),
        ("project_name", "p"),
        ("tag_value", "t"),
        ("zone_pattern", "us-.*"),
    ];
    let Ok(Some(super::super::Config::Gce(config))) = read(&full) else { unreachable!() };
    assert_eq!(config.credentials_file, Some(PathBuf::from("/c.json")));
    assert_eq!(
        read(&[("tag_value", "t"), ("zone_pattern", "(")]).unwrap_err().to_string(),
        "retry_join_gce.zone_pattern: invalid regular expression \"(\""
    );
    assert_eq!(
        read(&[("tag_value", "t"), ("project_name", "a/b")]).unwrap_err().to_string(),
        "retry_join_gce.project_name: invalid project name \"a/b\""
    );
}

/// A damaged response is parsed or rejected, and never causes a panic.
#[test]
fn damaged_pages_are_refused_or_read() {
    let whole = format!(
        r#"{{"items": [{}], "nextPageToken": "more"}}"#,
        instance("10.0.0.1", "RUNNING", "consul")
    )
    .into_bytes();
    let parse = |bytes: &[u8]| serde_json::from_slice::<Page<Instance>>(bytes).is_ok();
    assert!(parse(&whole));
    for at in 0..whole.len() {
        assert!(!parse(&whole[..at]));
        for replacement in [b'"', b'{', b']', b',', b'\\', b'9', 0, 0xff, whole[at] ^ 1] {
            let mut damaged = whole.clone();
            damaged[at] = replacement;
            parse(&damaged);
            let _ = refusal(&damaged);
        }
    }
}
