use super::*;
use crate::{Azure, AzureCloud, Gcs, StoreSettings, open as open_with, parse_store};

fn nothing(_: &str) -> Option<String> {
    None
}

fn amazon() -> S3 {
    S3 {
        region: "eu-west-1".into(),
        bucket: "b".into(),
        access_key_id: "a".into(),
        secret_access_key: "s".into(),
        ..S3::default()
    }
}

#[test]
fn resolves_bucket_endpoints() {
    let elsewhere = |endpoint: &str| S3 { endpoint: endpoint.into(), ..amazon() };
    let of = |s3: &S3, environment: EnvLookup<'_>| {
        let place = s3.endpoints(environment).unwrap();
        (place.address.endpoint, place.is_virtual_hosted, place.sts.endpoint.unwrap())
    };
    for (s3, endpoint, is_host) in [
        (amazon(), "https://b.s3.eu-west-1.amazonaws.com", true),
        (S3 { force_path_style: true, ..amazon() }, "https://s3.eu-west-1.amazonaws.com", false),
        (
            S3 { bucket: "dots.in.it".into(), ..amazon() },
            "https://s3.eu-west-1.amazonaws.com",
            false,
        ),
        (
            S3 { region: "cn-north-1".into(), ..amazon() },
            "https://b.s3.cn-north-1.amazonaws.com.cn",
            true,
        ),
        (
            S3 { region: "eusc-de-east-1".into(), ..amazon() },
            "https://b.s3.eusc-de-east-1.amazonaws.eu",
            true,
        ),
        (elsewhere("https://store.example.com/"), "https://b.store.example.com", true),
        (elsewhere("store.example.com:9000"), "https://b.store.example.com:9000", true),
        (elsewhere("http://127.0.0.1:9000"), "http://127.0.0.1:9000", false),
        (elsewhere("http://[::1]:9000"), "http://[::1]:9000", false),
        (elsewhere("http://minio:9000/"), "http://minio:9000", false),
    ] {
        let sts = match &s3.region[..] {
            "cn-north-1" => "https://sts.cn-north-1.amazonaws.com.cn",
            "eusc-de-east-1" => "https://sts.eusc-de-east-1.amazonaws.eu",
            _ => "https://sts.eu-west-1.amazonaws.com",
        };
        let expected = (endpoint.to_owned(), is_host, sts.to_owned());
        assert_eq!(of(&s3, &nothing), expected, "{s3:?}");
    }

    let environment = |name: &str| {
        Some(match name {
            "AWS_S3_ENDPOINT" => "http://store.test".to_owned(),
            "AWS_S3_FORCE_PATH_STYLE" => "true".to_owned(),
            "AWS_ENDPOINT_URL_STS" => "http://sts.test".to_owned(),
            _ => return None,
        })
    };
    assert_eq!(
        of(&amazon(), &environment),
        ("http://store.test".into(), false, "http://sts.test".into())
    );
}

#[test]
fn parameters_outrank_the_environment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[offsite]\naws_access_key_id=far\naws_secret_access_key=s\n").unwrap();
    let environment = |name: &str| {
        Some(match name {
            "AWS_REGION" => "eu-west-1".to_owned(),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => "near".to_owned(),
            "AWS_SHARED_CREDENTIALS_FILE" => file.path().display().to_string(),
            _ => return None,
        })
    };
    for (query, endpoint, key) in [
        ("", "https://b.s3.eu-west-1.amazonaws.com", "near"),
        ("region=us-west-2&profile=offsite", "https://b.s3.us-west-2.amazonaws.com", "far"),
        ("path_style=true", "https://s3.eu-west-1.amazonaws.com", "near"),
        ("endpoint=store.test", "https://store.test", "near"),
        ("endpoint=store.test&path_style=false", "https://b.store.test", "near"),
    ] {
        let parsed = parse_store(&format!("s3://b/p?{query}"), &environment);
        let Ok(StoreSettings::S3(s3)) = parsed else { panic!("{parsed:?}") };
        let (s3, environment) = s3.resolved(&environment);
        let source = credentials::credential_source(&s3, &environment).unwrap();
        let aws::Source::Keys(keys) = source else { panic!("{source:?}") };
        let found = s3.endpoints(&environment).unwrap().address.endpoint;
        assert_eq!((&*found, &*keys.access_key_id), (endpoint, key));
    }
}

#[test]
fn a_profile_names_the_service_its_region_and_its_style() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = "[profile own]\nregion = ceph\nendpoint_url = https://store.test\n\
                  [profile hosted]\nendpoint_url = https://store.test\ns3 =\n  addressing_style = virtual\n\
                  [profile fips]\nregion = us-east-2\nuse_fips_endpoint = true\n";
    std::fs::write(&file, config).unwrap();
    let environment =
        |name: &str| (name == "AWS_CONFIG_FILE").then(|| file.path().display().to_string());
    for (query, expected) in [
        ("profile=own", "https://store.test ceph"),
        ("profile=own&path_style=false", "https://b.store.test ceph"),
        ("profile=own&endpoint=other.test", "https://other.test us-east-1"),
        ("profile=hosted", "https://b.store.test us-east-1"),
        ("profile=fips", "https://b.s3-fips.us-east-2.amazonaws.com us-east-2"),
        ("profile=onw&region=us-east-1", "profile \"onw\" not found"),
    ] {
        let parsed = parse_store(&format!("s3://b/p?{query}"), &environment);
        let Ok(StoreSettings::S3(s3)) = parsed else { panic!("{parsed:?}") };
        let (s3, environment) = s3.resolved(&environment);
        let found = match s3.endpoints(&environment) {
            Ok(Endpoints { address, .. }) => format!("{} {}", address.endpoint, address.region),
            Err(error) => error.to_string(),
        };
        assert!(found.starts_with(expected), "{query}: {found}");
    }
}

/// The addresses are those that botocore 1.45 uses.
#[test]
fn the_endpoint_of_a_variable_has_the_bucket_in_its_path() {
    const STORE: &str = "https://store.test";
    const ACCELERATED: &str = "https://s3-accelerate.amazonaws.com";
    for (variable, url, style, expected) in [
        ("AWS_ENDPOINT_URL", STORE, "", STORE),
        ("AWS_ENDPOINT_URL", STORE, "auto", STORE),
        ("AWS_ENDPOINT_URL_S3", STORE, "path", STORE),
        ("AWS_ENDPOINT_URL_S3", STORE, "virtual", "https://b.store.test"),
        ("AWS_ENDPOINT_URL", ACCELERATED, "", "https://b.s3-accelerate.amazonaws.com"),
        // The AWS CLI doesn't know this one.
        ("AWS_S3_ENDPOINT", STORE, "", "https://b.store.test"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        if !style.is_empty() {
            let config = format!("[default]\ns3 =\n  addressing_style = {style}\n");
            std::fs::write(&file, config).unwrap();
        }
        let environment = |name: &str| match name {
            "AWS_CONFIG_FILE" => Some(file.path().display().to_string()),
            _ => (name == variable).then(|| url.to_owned()),
        };
        let found = amazon().endpoints(&environment).unwrap().address.endpoint;
        assert_eq!(found, expected, "{variable} {style}");
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let open = |s3: S3| open_with(&StoreSettings::S3(s3), &nothing, Timeouts::default());
    assert!(open(amazon()).is_ok());
    let bad = |change: fn(&mut S3)| {
        let mut s3 = amazon();
        change(&mut s3);
        let opened = open(s3.clone()).map(|store| store.describe());
        std::assert_matches!(opened, Err(StoreError::Settings(_)), "{s3:?}");
    };
    bad(|s3| s3.bucket.clear());
    bad(|s3| s3.region.clear());
    bad(|s3| s3.secret_access_key.clear());
    bad(|s3| s3.access_key_id = "a\nb".into());
    bad(|s3| s3.session_token = "an answer\r\nwith: lines".into());
    bad(|s3| s3.key_prefix = "a//b".into());
    bad(|s3| s3.endpoint = "ftp://host".into());
    bad(|s3| s3.endpoint = "http://".into());
    bad(|s3| {
        s3.access_key_id.clear();
        s3.secret_access_key.clear();
        s3.web_identity_token_file = "/token".into();
    });
    let azure = |azure: Azure| {
        let opened = open_with(&StoreSettings::Azure(azure), &nothing, Timeouts::default());
        opened.map(|store| store.describe().name())
    };
    let good = Azure {
        account_name: "a".into(),
        account_key: "a2V5".into(),
        container_name: "c".into(),
        environment: AzureCloud::German,
        ..Azure::default()
    };
    assert_eq!(
        azure(good.clone()).unwrap(),
        "Azure Blob -> Account: \"a\" Container: \"c\" Prefix: \"\""
    );
    for bad in [
        Azure::default(),
        Azure { account_key: "no base64!".into(), ..good.clone() },
        Azure { account_key: String::new(), service_principal_secret: "alone".into(), ..good },
    ] {
        std::assert_matches!(azure(bad), Err(StoreError::Settings(_)));
    }
    let gcs = StoreSettings::Gcs(Gcs::default());
    let opened = open_with(&gcs, &nothing, Timeouts::default()).map(|store| store.describe());
    std::assert_matches!(opened, Err(StoreError::Settings(_)));
}
