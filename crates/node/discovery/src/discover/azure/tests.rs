use fakes::http::{MockServer, Request, Response};
use serde_json::{Value, json};

use super::*;

const TAG: &str = "subscription_id=s tag_name=role tag_value=consul";

fn interface(role: &str, addresses: &[&str]) -> Value {
    let configuration = |it: &&str| json!({"properties": {"privateIPAddress": it}});
    let configurations: Vec<_> = addresses.iter().map(configuration).collect();
    json!({"tags": {"role": role}, "properties": {"ipConfigurations": configurations}})
}

/// Responds as the services of tokens and the Resource Manager. The first of three pages is empty.
fn respond(request: &Request) -> Response {
    let link = |page: u8| format!("http://{}/page{page}", request.header("host"));
    let body = match &request.target[..] {
        _ if request.text().contains("wrong") => {
            return Response::status(401, r#"{"error": "invalid_client"}"#);
        }
        "/bucket/oauth2/v2.0/token" => json!({"access_token": "of-the-bucket", "expires_in": 60}),
        _ if request.header("authorization") == "Bearer of-the-bucket" => {
            return Response::status(403, r#"{"error": {"code": "AuthorizationFailed"}}"#);
        }
        target if target.contains("/token") => {
            json!({"access_token": "hidden", "expires_in": 60, "expires_on": "32503680000"})
        }
        target if target.contains("/denied/") => {
            return Response::status(403, r#"{"error": {"code": "AuthorizationFailed"}}"#);
        }
        target if target.contains("/moved/") => {
            json!({"value": [], "nextLink": "http://127.0.0.1:1/"})
        }
        "/page2" => {
            json!({"value": [interface("web", &["10.0.0.9"]), {"tags": null}], "nextLink": link(3)})
        }
        "/page3" => json!({"value": [interface("consul", &["10.0.0.1", "fd00::1"])]}),
        _ => json!({"value": [], "nextLink": link(2)}),
    };
    Response::status(200, body.to_string())
}

/// Searches with every endpoint at a mock, and returns the result and the requests.
async fn search_with(options: &str, variables: &[(&str, &str)]) -> (String, Vec<Request>) {
    let cloud = MockServer::start(respond);
    let mut all: BTreeMap<_, _> =
        variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    all.insert("AZURE_AUTHORITY_HOST".to_owned(), cloud.url());
    all.insert("AZURE_RESOURCE_MANAGER_URL".to_owned(), cloud.url());
    all.insert("IDENTITY_ENDPOINT".to_owned(), format!("{}/managed/token", cloud.url()));
    let config = super::super::Config::from_provider_string(&format!("provider=azure {options}"));
    let Ok(super::super::Config::Azure(config)) = config else { panic!("{config:?}") };
    let provider = Azure::new(config, Variables::Fixed(all));
    let result = match provider.addresses().await {
        Ok(found) => {
            Vec::from_iter(found.into_iter().map(|it| it.or_port(1).to_string())).join(" ")
        }
        Err(error) => error.to_string(),
    };
    assert!(!format!("{provider:?} {result}").contains("hidden-"));
    (result, cloud.requests())
}

#[tokio::test]
async fn interfaces_are_selected_by_tag_or_scale_set() {
    let (found, requests) = search_with(TAG, &[]).await;
    assert_eq!(found, "10.0.0.1:1 [fd00::1]:1");
    let path = "/subscriptions/s/providers/Microsoft.Network/networkInterfaces?";
    assert!(requests[1].target.starts_with(path), "{requests:?}");
    assert_eq!(requests[3].header("authorization"), "Bearer hidden");

    let variables = [("ARM_SUBSCRIPTION_ID", "e")];
    let (found, requests) = search_with("resource_group=g vm_scale_set=v", &variables).await;
    assert_eq!(found, "10.0.0.9:1 10.0.0.1:1 [fd00::1]:1");
    let path =
        "/subscriptions/e/resourceGroups/g/providers/Microsoft.Compute/virtualMachineScaleSets/v/";
    assert!(requests[1].target.starts_with(path), "{requests:?}");
}

#[tokio::test]
async fn credentials_come_from_the_first_complete_source() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "jwt\n").unwrap();
    let (tenant, client) = (("AZURE_TENANT_ID", "az"), ("AZURE_CLIENT_ID", "c"));
    let arm = [("ARM_TENANT_ID", "arm"), ("ARM_CLIENT_ID", "c"), ("ARM_CLIENT_SECRET", "hidden-2")];
    let federated = ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap());
    for (options, variables, path, field) in [
        ("tenant_id=t secret_access_key='hidden-1='", &arm[..], "/t/", "secret=hidden-1%3D"),
        ("", &arm, "/arm/oauth2/v2.0/token", "client_secret=hidden-2"),
        ("", &[tenant, client, ("AZURE_CLIENT_SECRET", "hidden-3")], "/az/", "secret=hidden-3"),
        ("", &[tenant, client, federated], "/az/", "client_assertion=jwt"),
        ("", &[client], "/managed/", "&client_id=c"),
    ] {
        let (_, requests) = search_with(&format!("{TAG} {options}"), variables).await;
        let sent = format!("{}{}&", requests[0].target, requests[0].text());
        assert!(sent.starts_with(path) && sent.contains(&format!("{field}&")), "{sent}");
    }
}

#[tokio::test]
async fn the_application_of_a_bucket_gives_way_to_the_machine() {
    let variables =
        [("AZURE_TENANT_ID", "bucket"), ("AZURE_CLIENT_ID", "c"), ("AZURE_CLIENT_SECRET", "s")];
    let (found, requests) = search_with(TAG, &variables).await;
    assert_eq!(found, "10.0.0.1:1 [fd00::1]:1");
    let target = &requests[2].target;
    assert!(target.starts_with("/managed/") && !target.contains("client_id"), "{target}");

    let configured = format!("{TAG} tenant_id=bucket client_id=own secret_access_key=own");
    let (error, _) = search_with(&configured, &variables).await;
    assert!(error.ends_with("status 403: AuthorizationFailed"), "{error}");
}

#[tokio::test]
async fn failures_name_their_cause() {
    let wrong = "subscription_id=s tenant_id=t client_id=c secret_access_key=hidden-wrong";
    for (options, variables, expected) in [
        ("", &[][..], "set subscription_id or ARM_SUBSCRIPTION_ID"),
        (wrong, &[], "Microsoft Entra ID returned status 401: invalid_client"),
        ("subscription_id=denied", &[], "status 403: AuthorizationFailed"),
        ("subscription_id=moved", &[], "nextLink leads to another host"),
        ("subscription_id=s", &[("AZURE_USERNAME", "me")], "AZURE_USERNAME is not supported"),
        ("subscription_id=s", &[("AZURE_ENVIRONMENT", "x")], "AZURE_ENVIRONMENT must be one of"),
    ] {
        let (error, _) = search_with(&format!("tag_name=a tag_value=b {options}"), variables).await;
        assert!(error.contains(expected), "{error}");
    }
    assert!(has_origin("https://management.azure.com:443/x", "https://management.azure.com/"));
}
