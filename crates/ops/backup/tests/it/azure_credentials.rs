//! The order of Azure's sources of credentials.

use std::sync::Arc;

use backup::location::parse_store;
use backup::stores::{Azure, Store, StoreSettings};
use futures::StreamExt as _;
use http::StatusCode;

use crate::emulations::{ACCOUNT, Container, KEY_TEXT, azure_server_with};
use crate::server::{BUCKET, Server, answer, timeouts};

/// Lists a store, and returns the result. The services of tokens are the store too, which refuses their requests.
async fn list(
    server: &Server,
    url: &str,
    variables: &[(&str, &str)],
    change: impl FnOnce(&mut Azure),
) -> Result<usize, String> {
    let environment = |name: &str| match name {
        "AZURE_AUTHORITY_HOST" | "IDENTITY_ENDPOINT" => Some(server.url.clone()),
        _ => variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()),
    };
    let mut settings = parse_store(url, &environment).map_err(|error| error.to_string())?;
    let StoreSettings::Azure(azure) = &mut settings else { panic!("{settings:?}") };
    change(azure);
    let store = Store::open(&settings, &environment, timeouts()).map_err(|it| it.to_string())?;
    store.list().await.map(|it| it.len()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_connection_string_gives_the_account_the_endpoint_and_the_secret() {
    const NAME: &str = "AZURE_STORAGE_CONNECTION_STRING";
    let server = azure_server_with(Container::default()).await;
    let place = format!("AccountName={ACCOUNT};BlobEndpoint={}/", server.url);
    let url = format!("az://{BUCKET}/p");
    for secret in [format!("AccountKey={KEY_TEXT}"), "SharedAccessSignature=sv=1&sig=valid".into()]
    {
        let string = format!("{place};{secret}");
        assert_eq!(list(&server, &url, &[(NAME, &string)], |_| {}).await, Ok(0));

        // Neither another account nor a chosen identity gets the secret.
        for parameter in ["account=other", "client_id=mine"] {
            let url = format!("{url}?endpoint={}&{parameter}", server.url);
            let error = list(&server, &url, &[(NAME, &string)], |_| {}).await.unwrap_err();
            assert!(error.contains("the Azure managed identity service"), "{error}");
        }
    }
    let error = list(&server, &url, &[(NAME, &place)], |_| {}).await.unwrap_err();
    assert!(error.contains("AZURE_STORAGE_CONNECTION_STRING has neither"), "{error}");
}

#[tokio::test]
async fn a_sas_token_outranks_the_client_secret_of_the_environment() {
    let server = azure_server_with(Container::default()).await;
    let url = format!("az://{BUCKET}/p?account={ACCOUNT}&endpoint={}", server.url);
    let variables = [
        ("AZURE_STORAGE_SAS_TOKEN", "sv=1&sig=valid"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "joiner"),
        ("AZURE_CLIENT_SECRET", "of the environment"),
    ];
    // The snapshot agent copies the variable into its setting.
    for (setting, uses_token) in [("", true), ("of the environment", true), ("configured", false)] {
        let listed = list(&server, &url, &variables, |azure| {
            azure.tenant_id = "tenant".into();
            azure.service_principal_id = "joiner".into();
            azure.service_principal_secret = setting.into();
        });
        let listed = listed.await;
        assert_eq!(listed.is_ok(), uses_token, "{setting}: {listed:?}");
    }
}

#[tokio::test]
async fn a_refusal_names_the_credential_and_not_its_secret() {
    let server = Server::start(Arc::new(|seen, _| {
        let response = if seen.path.starts_with(&format!("/{BUCKET}")) {
            let error =
                "<Error><Code>AuthorizationPermissionMismatch</Code><Message>No.</Message></Error>";
            answer(StatusCode::FORBIDDEN, error.to_owned())
        } else {
            let token =
                r#"{"access_token": "HIDDEN", "expires_in": 3600, "expires_on": "32503680000"}"#;
            answer(StatusCode::OK, token.to_owned())
        };
        Box::pin(async { response })
    }))
    .await;
    let url = format!("az://{BUCKET}/p?account={ACCOUNT}&endpoint={}", server.url);
    let string = format!("AccountName={ACCOUNT};SharedAccessSignature=sig=HIDDEN");
    let application =
        [("AZURE_TENANT_ID", "t"), ("AZURE_CLIENT_ID", "app"), ("AZURE_CLIENT_SECRET", "HIDDEN")];
    for (variables, expected) in [
        (&[("AZURE_STORAGE_KEY", KEY_TEXT)][..], "the account key in AZURE_STORAGE_KEY"),
        (&[("AZURE_STORAGE_SAS_TOKEN", "sig=HIDDEN")], "the SAS token in AZURE_STORAGE_SAS_TOKEN"),
        (
            &[("AZURE_STORAGE_CONNECTION_STRING", &string)],
            "the SAS token in AZURE_STORAGE_CONNECTION_STRING",
        ),
        (&application, "the service principal app with AZURE_CLIENT_SECRET"),
        (&application[1..2], "the managed identity app"),
        (&[], "the managed identity of this machine"),
    ] {
        let error = list(&server, &url, variables, |_| {}).await.unwrap_err();
        assert!(error.contains(&format!("No. (using {expected})")), "{error}");
        assert!(!error.contains("HIDDEN") && !error.contains(KEY_TEXT), "{error}");
    }
}

#[tokio::test]
async fn a_federated_token_is_read_as_text_and_its_refusal_has_the_reason() {
    let server = Server::start(Arc::new(|_, request| {
        Box::pin(async move {
            let pieces: Vec<_> = request.into_body().map(|piece| piece.unwrap()).collect().await;
            let form = String::from_utf8(pieces.concat()).unwrap();
            let is_exact = form.split('&').any(|field| field == "client_assertion=federated");
            let reason = if is_exact { "AADSTS700213: no such subject" } else { "malformed" };
            let body = format!(r#"{{"error":"invalid_client","error_description":"{reason}"}}"#);
            answer(StatusCode::BAD_REQUEST, body)
        })
    }))
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}federated\r\n").unwrap();
    let variables = [
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "pod"),
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
    ];
    let url = format!("az://{BUCKET}/p?account={ACCOUNT}&endpoint={}", server.url);
    let error = list(&server, &url, &variables, |_| {}).await.unwrap_err();
    assert!(error.contains("AADSTS700213: no such subject"), "{error}");
}
