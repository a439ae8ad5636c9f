use fakes::http::{MockServer, Request, Response};

use super::*;

const SECRET: &str = "very-secret-access-key";

fn config() -> Config {
    Config {
        region: "eu-west-1".to_owned(),
        address_type: AddressType::Private,
        tag_key: "role".to_owned(),
        tag_value: "consul server".to_owned(),
        credentials: Some(("AKID".to_owned(), Secret::new(SECRET))),
    }
}

/// An environment that directs all requests to one mock server and has no credentials.
fn around(cloud: &MockServer) -> Variables {
    Variables::from([
        ("AWS_ENDPOINT_URL_EC2", &cloud.url()[..]),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &cloud.url()),
    ])
}

fn instance(address: &str, state: &str) -> String {
    format!(
        "<item><instanceId>i-1</instanceId><instanceState><code>16</code><name>{state}</name></instanceState>\
         <privateIpAddress>{address}</privateIpAddress><ipAddress>54.0.0.1</ipAddress><networkInterfaceSet><item>\
         <privateIpAddress>10.9.9.9</privateIpAddress></item></networkInterfaceSet></item>"
    )
}

fn page(instances: &[String], next: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>r</requestId>\
         <reservationSet><item><reservationId>r-1</reservationId><groupSet/><instancesSet>{}</instancesSet></item>\
         </reservationSet>{next}</DescribeInstancesResponse>",
        instances.concat()
    )
}

fn ips<T: From<IpAddr>>(texts: &[&str]) -> Vec<T> {
    texts.iter().map(|text| text.parse::<IpAddr>().unwrap().into()).collect()
}

#[tokio::test]
async fn finds_running_instances_on_every_page() {
    let cloud = MockServer::start(|request| {
        if request.text().contains("NextToken=a%26b") {
            let third = instance("10.0.0.3", "running");
            return Response::status(200, page(&[third], "<nextToken></nextToken>"));
        }
        let instances = [instance("10.0.0.1", "running"), instance("10.0.0.2", "stopped")];
        Response::status(200, page(&instances, "<nextToken>a&amp;b</nextToken>"))
    });
    let found = Ec2::new(config(), around(&cloud)).addresses().await;
    assert_eq!(found, Ok(ips(&["10.0.0.1", "10.0.0.3"])));

    let requests = cloud.requests();
    assert_eq!(requests.len(), 2);
    let first = &requests[0];
    assert_eq!((first.method.as_str(), first.target.as_str()), ("POST", "/"));
    assert_eq!(
        first.text(),
        "Action=DescribeInstances&Version=2016-11-15&Filter.1.Name=tag%3Arole\
         &Filter.1.Value.1=consul%20server&Filter.2.Name=instance-state-name&Filter.2.Value.1=running&MaxResults=200"
    );
    let authorization = first.header("authorization");
    assert!(authorization.starts_with("AWS4-HMAC-SHA256 Credential=AKID/"));
    assert!(
        authorization
            .contains("/eu-west-1/ec2/aws4_request, SignedHeaders=content-type;host;x-amz-date,")
    );
}

#[tokio::test]
async fn empty_result_is_not_an_error() {
    let cloud = MockServer::start(|_| Response::status(200, page(&[], "")));
    let found = Ec2::new(config(), around(&cloud)).addresses().await;
    assert_eq!(found, Ok(Vec::new()));
}

#[tokio::test]
async fn rejected_malformed_and_oversized_responses_are_errors() {
    let refusal = "<Response><Errors><Error><Code>AuthFailure</Code><Message>AKID very-secret</Message></Error>\
                   </Errors></Response>";
    let endless = page(&[], "<nextToken>again</nextToken>");
    let deep = "<a>".repeat(100_000);
    let cases = [
        (Response::status(403, refusal), "EC2 returned status 403: AuthFailure"),
        (Response::status(503, "busy"), "EC2 returned status 503"),
        (Response::status(302, ""), "EC2 returned status 302"),
        (Response::status(200, ""), "invalid response from EC2: unexpected end of the document"),
        (Response::status(200, &page(&[], "")[..200]), "invalid response from EC2: "),
        (Response::status(200, "<a><b></a></b>"), "invalid response from EC2: "),
        (
            Response::status(200, "<a>&bomb;</a>"),
            "invalid response from EC2: custom entities are not supported",
        ),
        (
            Response::status(200, deep),
            "invalid response from EC2: elements are nested more than 32 levels deep",
        ),
        (Response::status(200, endless), "invalid response from EC2: more than 250 pages"),
        (Response::endless(), "response from EC2 exceeds 8388608 bytes"),
        (Response::status(200, "half of it").cut_off(6), "request to EC2 failed: "),
    ];
    for (number, (reply, expected)) in cases.into_iter().enumerate() {
        let cloud = MockServer::start(move |_| reply.clone());
        let error = Ec2::new(config(), around(&cloud)).addresses().await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "case {number}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_service_times_out() {
    let cloud = MockServer::start(|_| Response::never());
    let error = Ec2::new(config(), around(&cloud)).addresses().await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "request to EC2 failed: no response within 10 seconds"
    );
}

#[tokio::test]
async fn unreachable_service_is_an_error() {
    let environment = {
        let stopped = MockServer::start(|_| Response::never());
        around(&stopped)
    };
    let error = Ec2::new(config(), environment).addresses().await;
    assert!(error.unwrap_err().to_string().starts_with("request to EC2 failed: "));
}

/// Responds as the metadata service (version 2) of an instance, and as EC2.
fn instance_cloud(request: &Request, attempt: usize) -> Response {
    let ok = |text: &str| Response::status(200, text);
    if request.target == "/latest/api/token" {
        assert_eq!(request.method, "PUT");
        assert_eq!(request.header("x-aws-ec2-metadata-token-ttl-seconds"), "60");
        return ok("metadata-token");
    }
    if request.method == "GET" && request.header("x-aws-ec2-metadata-token") != "metadata-token" {
        return Response::status(401, "");
    }
    match request.target.as_str() {
        "/latest/meta-data/placement/region" => Response::status(404, ""),
        "/latest/meta-data/placement/availability-zone" => ok("ap-south-1b"),
        "/latest/meta-data/iam/security-credentials/" => ok("the-role\n"),
        "/latest/meta-data/iam/security-credentials/the-role" => ok(&format!(
            r#"{{"Code": "Success", "AccessKeyId": "AKID{attempt}", "SecretAccessKey": "s", "Token": "t{attempt}",
                "Expiration": "2099-01-01T00:00:00Z"}}"#
        )),
        "/" if request.header("x-amz-security-token") == format!("t{attempt}") => {
            ok(&page(&[instance("10.0.0.1", "running")], ""))
        }
        _ => Response::status(
            403,
            "<Response><Errors><Error><Code>RequestExpired</Code></Error></Errors></Response>",
        ),
    }
}

#[tokio::test]
async fn instance_metadata_is_read_for_each_search() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    // The credentials of the metadata service change between attempts, and the old ones expire.
    let attempt = Arc::new(AtomicUsize::new(1));
    let now = Arc::clone(&attempt);
    let cloud =
        MockServer::start(move |request| instance_cloud(request, now.load(Ordering::SeqCst)));
    let without = Config { region: String::new(), credentials: None, ..config() };
    let ec2 = Ec2::new(without, around(&cloud));
    for number in 1..=2 {
        attempt.store(number, Ordering::SeqCst);
        assert_eq!(ec2.addresses().await, Ok(ips(&["10.0.0.1"])));
        let last = cloud.requests().pop().unwrap();
        let authorization = last.header("authorization");
        assert!(authorization.contains(&format!("Credential=AKID{number}/")));
        assert!(authorization.contains("/ap-south-1/ec2/"));
    }
}

#[tokio::test]
async fn the_keys_of_a_bucket_give_way_to_the_role_of_the_machine() {
    let cloud = MockServer::start(|request| instance_cloud(request, 1));
    let url = cloud.url();
    let search = async |config: Config, more: (&str, &str)| {
        let variables = Variables::from([
            ("AWS_ENDPOINT_URL_EC2", &url[..]),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url),
            ("AWS_ACCESS_KEY_ID", "BUCKET"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
            more,
        ]);
        Ec2::new(config, variables).addresses().await.map_err(|error| error.to_string())
    };
    let without = || Config { credentials: None, ..config() };
    let nothing = ("AWS_PROFILE", "");
    assert_eq!(search(without(), nothing).await, Ok(ips(&["10.0.0.1"])));

    let both = search(without(), ("AWS_EC2_METADATA_DISABLED", "true")).await.unwrap_err();
    let expected = "with AWS_ACCESS_KEY_ID: EC2 returned status 403: RequestExpired; without it: no credentials";
    assert!(both.starts_with(expected), "{both}");
    // Neither configured keys nor a mistyped profile give way.
    let configured = search(config(), nothing).await.unwrap_err();
    assert_eq!(configured, "EC2 returned status 403: RequestExpired");
    let mistyped = search(without(), ("AWS_PROFILE", "wrok")).await.unwrap_err();
    assert!(mistyped.contains("\"wrok\""), "{mistyped}");
}

#[tokio::test]
async fn imds_v1_needs_no_token() {
    let cloud = MockServer::start(|request| match request.target.as_str() {
        "/latest/meta-data/placement/region" => Response::status(200, "us-east-1"),
        "/" => Response::status(200, page(&[], "")),
        _ => Response::status(404, ""),
    });
    let without = Config { region: String::new(), ..config() };
    assert_eq!(Ec2::new(without, around(&cloud)).addresses().await, Ok(Vec::new()));
}

#[tokio::test]
async fn missing_credentials_error_lists_the_sources() {
    let cloud = MockServer::start(|_| Response::status(404, ""));
    let without = Config { credentials: None, ..config() };
    let ec2 = Ec2::new(without.clone(), around(&cloud));
    let error = ec2.addresses().await.unwrap_err().to_string();
    assert!(
        error.starts_with("no credentials are configured, and this machine provides none"),
        "{error}"
    );
    let off = Variables::from([
        ("AWS_ENDPOINT_URL_EC2", &cloud.url()[..]),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    let error = Ec2::new(without, off).addresses().await;
    let error = error.unwrap_err().to_string();
    assert!(
        error.ends_with("AWS_EC2_METADATA_DISABLED disables the instance metadata service"),
        "{error}"
    );
}

/// Outside of EC2, with credentials from a profile.
#[tokio::test]
async fn region_and_credentials_of_a_profile() {
    let cloud = MockServer::start(|request| match request.target.as_str() {
        "/" => Response::status(200, page(&[], "")),
        _ => Response::status(404, ""),
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let profile =
        "[work]\nregion = eu-north-1\naws_access_key_id = FILE\naws_secret_access_key = s\n";
    std::fs::write(&file, profile).unwrap();
    let variables = Variables::from([
        ("AWS_ENDPOINT_URL_EC2", &cloud.url()[..]),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &cloud.url()),
        ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
        ("AWS_PROFILE", "work"),
    ]);
    let without = Config { region: String::new(), credentials: None, ..config() };
    assert_eq!(Ec2::new(without, variables).addresses().await, Ok(Vec::new()));
    let authorization = cloud.requests().pop().unwrap();
    let authorization = authorization.header("authorization");
    assert!(authorization.contains("Credential=FILE/"), "{authorization}");
    assert!(authorization.contains("/eu-north-1/ec2/"), "{authorization}");
}

#[tokio::test]
async fn throttled_requests_are_retried() {
    let cloud = MockServer::start_counting(|_, before| match before {
        0 => Response::status(
            503,
            "<Response><Errors><Error><Code>RequestLimitExceeded</Code></Error></Errors></Response>",
        ),
        _ => Response::status(200, page(&[instance("10.0.0.1", "running")], "")),
    });
    let found = Ec2::new(config(), around(&cloud)).addresses().await;
    assert_eq!(found, Ok(ips(&["10.0.0.1"])));
}

/// An instance without an IPv4 address doesn't affect the others.
#[test]
fn instances_without_ipv4() {
    let running = "<instanceId>i-1</instanceId><instanceState><name>running</name></instanceState>";
    let instances = [
        instance("", "running"),
        instance("10.0.0.1", "running"),
        format!("<item>{running}<privateIpAddress/><ipv6Address>fd20::1</ipv6Address></item>"),
        format!(
            "<item>{running}<networkInterfaceSet><item><ipv6AddressesSet><item><ipv6Address>fd20::2</ipv6Address></item>\
             <item><ipv6Address>fd20::3</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item>"
        ),
        format!("<item>{running}</item>"),
        instance("none", "running"),
        instance("10.0.0.2", "running"),
    ];
    let page = parse_page(page(&instances, "").as_bytes(), AddressType::Private).unwrap();
    assert_eq!(page.addresses, ips::<IpAddr>(&["10.0.0.1", "fd20::1", "fd20::2", "10.0.0.2"]));
}

#[test]
fn options() {
    let read = |pairs: &[(&'static str, &'static str)]| {
        Config::read(&pairs.iter().copied().collect::<Options<'_>>())
    };
    assert_eq!(read(&[("region", "eu-west-1")]), Ok(None));
    assert_eq!(
        read(&[
            ("access_key_id", "AKID"),
            ("region", "eu-west-1"),
            ("secret_access_key", SECRET),
            ("tag_key", "role"),
            ("tag_value", "consul server"),
        ]),
        Ok(Some(super::super::Config::Ec2(config())))
    );
    let tags = [("tag_key", "a"), ("tag_value", "b")];
    let cases: [(&[_], &str); 4] = [
        (&[("tag_key", "a")], "tag key and value are both required for EC2 retry-join"),
        (
            &[tags[0], tags[1], ("region", "x.evil.org/")],
            "retry_join_ec2.region: invalid region \"x.evil.org/\"",
        ),
        (
            &[tags[0], tags[1], ("access_key_id", "a")],
            "retry_join_ec2: access_key_id and secret_access_key must be set together",
        ),
        (
            &[tags[0], tags[1], ("access_key_id", "a b"), ("secret_access_key", "s")],
            "retry_join_ec2.access_key_id: invalid access key id",
        ),
    ];
    for (pairs, problem) in cases {
        assert_eq!(read(pairs).unwrap_err().to_string(), problem);
    }
    assert!(!format!("{:?}", config()).contains("secret"));
}

/// A damaged response is parsed or rejected, and never causes a panic.
#[test]
fn damaged_pages_are_refused_or_read() {
    let instances = [instance("10.0.0.1", "running"), instance("10.0.0.2", "stopped")];
    let whole = page(&instances, "<nextToken>a&amp;b&#65;</nextToken>").into_bytes();
    let parsed = parse_page(&whole, AddressType::Private).unwrap();
    assert_eq!(parsed.next.as_deref(), Some("a&bA"));
    assert_eq!(parsed.addresses, ips::<IpAddr>(&["10.0.0.1"]));
    for at in 0..whole.len() {
        parse_page(&whole[..at], AddressType::Private).unwrap_err();
        for replacement in [b'<', b'>', b'/', b'&', b';', b'!', b'?', b'"', 0, 0xff, whole[at] ^ 1]
        {
            let mut damaged = whole.clone();
            damaged[at] = replacement;
            let _ = parse_page(&damaged, AddressType::Private).map_err(|error| error.to_string());
            let _ = refusal(&damaged);
        }
    }
}

#[test]
fn the_address_type_selects_the_address() {
    let xml = b"<DescribeInstancesResponse><reservationSet><item><instancesSet><item>
        <privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress><ipv6Address>2001:db8::1</ipv6Address>
        </item></instancesSet></item></reservationSet></DescribeInstancesResponse>";
    let types = [AddressType::Private, AddressType::PublicV4, AddressType::PublicV6];
    let found = types.map(|address_type| parse_page(xml, address_type).unwrap().addresses);
    assert_eq!(found.concat(), ips::<IpAddr>(&["10.0.0.1", "192.0.2.1", "2001:db8::1"]));
}
