use super::*;

/// A home directory with AWS configuration files.
struct Home(tempfile::TempDir);

impl Home {
    fn new(config: &str, credentials: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/config"), config).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
        Self(home)
    }

    /// Returns a summary of the source, or the error.
    fn source(&self, settings: &Settings, variables: &[(&str, &str)]) -> String {
        let home = self.0.path().to_str().unwrap();
        let mut given = vec![("HOME", home)];
        given.extend(variables);
        let environment = |name: &str| {
            let found = given.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        match Source::resolve(settings, &environment) {
            Ok(source) => shown(&source),
            Err(error) => format!("error: {error}").replace(home, "~"),
        }
    }

    fn of(&self, variables: &[(&str, &str)]) -> String {
        self.source(&Settings::default(), variables)
    }
}

fn shown(source: &Source) -> String {
    let of = |role: &Role| {
        let id = role.external_id.as_ref().map(|id| format!(" for {id}"));
        let id = id.unwrap_or_default();
        format!("{} as {}{id}, {} s", role.arn, role.session_name, role.duration)
    };
    match source {
        Source::Keys(keys) => {
            let token = keys.session_token.as_ref().map(Secret::reveal);
            format!("keys {}{}", keys.access_key_id, token.unwrap_or_default())
        }
        Source::AssumedRole { role, base: with } => format!("{}, then {}", shown(with), of(role)),
        Source::WebIdentity { role, file } => {
            format!("token {}, then {}", file.display(), of(role))
        }
        Source::Process { line, .. } => format!("process {line}"),
        Source::Container(container) => format!("container {}", container.url),
        Source::Instance(metadata) => format!("instance {}", metadata.endpoint),
    }
}

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];
const EKS: [(&str, &str); 2] = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/t"), ("AWS_ROLE_ARN", "arn:k")];
const ECS: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/x");

/// Removes each source after it was found, so that the next one is found.
#[test]
fn sources_are_tried_in_order() {
    let credentials = "[default]\naws_access_key_id = FILE\naws_secret_access_key = s\n";
    let config = "[default]\naws_access_key_id = CONFIG\naws_secret_access_key = s\n";
    let process = "credential_process = /opt/get it\n";
    let role = "role_arn = arn:p\ncredential_source = EcsContainer\n";
    let all = [KEYS[0], KEYS[1], EKS[0], EKS[1], ECS];

    let home = Home::new(&format!("{config}{process}{role}"), credentials);
    assert_eq!(home.of(&all), "keys ENV");
    assert_eq!(
        home.of(&all[2..]),
        "container http://169.254.170.2/v2/x, then arn:p as consul, 3600 s"
    );
    let home = Home::new(&format!("{config}{process}"), credentials);
    assert_eq!(home.of(&all[2..]), "token /t, then arn:k as consul, 3600 s");
    assert_eq!(home.of(&all[4..]), "keys FILE");
    let home = Home::new(&format!("{config}{process}"), "");
    assert_eq!(home.of(&all[4..]), "process /opt/get it");
    let home = Home::new(config, "");
    assert_eq!(home.of(&all[4..]), "keys CONFIG");
    let home = Home::new("[default]\nregion = eu-west-1\n", "");
    assert_eq!(home.of(&all[4..]), "container http://169.254.170.2/v2/x");
    assert_eq!(home.of(&[]), "instance http://169.254.169.254");
}

#[test]
fn a_profile_is_chosen_by_name() {
    let credentials = "[default]\naws_access_key_id = DEFAULT\naws_secret_access_key = s\n\
                       [staging] # the other account\naws_access_key_id = STAGING\naws_secret_access_key = s\n\
                       aws_session_token = +t\n[half]\naws_access_key_id = HALF\n[bad]\naws_access_key_id = A B\n\
                       aws_secret_access_key = s\n";
    let config = "[profile person]\nsso_session = work\n[profile region]\nregion = eu-west-1\n";
    let home = Home::new(config, credentials);
    let of = |name| home.of(&[("AWS_PROFILE", name)]);
    assert_eq!(home.of(&[]), "keys DEFAULT");
    assert_eq!(of("staging"), "keys STAGING+t");
    assert_eq!(home.of(&[("AWS_DEFAULT_PROFILE", "staging")]), "keys STAGING+t");
    assert_eq!(of("region"), "instance http://169.254.169.254");
    assert_eq!(
        of("bakcup"),
        "error: profile \"bakcup\" not found in ~/.aws/config or ~/.aws/credentials; available profiles: bad, default, half, \
         person, region, staging"
    );
    // Keys in the environment take precedence over a missing profile.
    assert_eq!(home.of(&[("AWS_PROFILE", "bakcup"), KEYS[0], KEYS[1]]), "keys ENV");
    assert_eq!(
        of("half"),
        "error: profile \"half\" sets only one of aws_access_key_id and aws_secret_access_key; set both"
    );
    assert!(of("bad").starts_with(
        "error: invalid access key id, secret key or session token in profile \"bad\""
    ));
    assert!(of("person").starts_with("error: profile \"person\" requires a browser sign-in"));
    // The default profile may be missing even if it is named.
    let home = Home::new("", "");
    assert_eq!(home.of(&[("AWS_PROFILE", "default")]), "instance http://169.254.169.254");
}

#[test]
fn roles_of_profiles() {
    let config = "[profile role]\nrole_arn = arn:r\nsource_profile = base\nexternal_id = x\nrole_session_name = nightly\n\
                  duration_seconds = 900\n[profile chain]\nrole_arn = arn:c\nsource_profile = role\n\
                  [profile self]\nrole_arn = arn:s\nsource_profile = self\naws_access_key_id = SELF\naws_secret_access_key = s\n\
                  [profile loop]\nrole_arn = arn:l\nsource_profile = back\n[profile back]\nrole_arn = arn:b\nsource_profile = loop\n\
                  [profile both]\nrole_arn = arn:x\nsource_profile = base\ncredential_source = Environment\n\
                  [profile none]\nrole_arn = arn:x\n[profile gone]\nrole_arn = arn:x\nsource_profile = nowhere\n\
                  [profile bare]\nrole_arn = arn:x\nsource_profile = region\n[profile region]\nregion = r\n\
                  [profile env]\nrole_arn = arn:e\ncredential_source = environment\n\
                  [profile ec2]\nrole_arn = arn:e\ncredential_source = Ec2InstanceMetadata\n\
                  [profile odd]\nrole_arn = arn:e\ncredential_source = Moon\n\
                  [profile code]\nrole_arn = arn:e\nsource_profile = base\nmfa_serial = arn:m\n\
                  [profile web]\nrole_arn = arn:w\nweb_identity_token_file = /w\nrole_session_name = web\n\
                  [profile onweb]\nrole_arn = arn:o\nsource_profile = web\n\
                  [profile printed]\ncredential_process = get\n[profile onprinted]\nrole_arn = arn:o\nsource_profile = printed\n";
    let credentials = "[base]\naws_access_key_id = BASE\naws_secret_access_key = s\n";
    let home = Home::new(config, credentials);
    for (name, expected) in [
        ("role", "keys BASE, then arn:r as nightly for x, 900 s"),
        ("chain", "keys BASE, then arn:r as nightly for x, 900 s, then arn:c as consul, 3600 s"),
        ("self", "keys SELF, then arn:s as consul, 3600 s"),
        (
            "loop",
            "error: profile \"back\" has no credentials: its source_profile leads back to \"loop\"",
        ),
        ("both", "error: profile \"both\" sets both source_profile and credential_source"),
        (
            "none",
            "error: profile \"none\" sets role_arn, but neither source_profile nor credential_source",
        ),
        ("bare", "error: profile \"bare\" requires credentials in its source_profile \"region\""),
        ("env", "error: credential_source of profile \"env\": no keys in the environment"),
        ("ec2", "instance http://169.254.169.254, then arn:e as consul, 3600 s"),
        (
            "odd",
            "error: credential_source of profile \"odd\": unknown source \"Moon\": expected Environment, EcsContainer or \
             Ec2InstanceMetadata",
        ),
        ("web", "token /w, then arn:w as web, 3600 s"),
        ("onweb", "token /w, then arn:w as web, 3600 s, then arn:o as consul, 3600 s"),
        ("onprinted", "process get, then arn:o as consul, 3600 s"),
    ] {
        assert_eq!(home.of(&[("AWS_PROFILE", name)]), expected);
    }
    let gone = home.of(&[("AWS_PROFILE", "gone")]);
    assert!(
        gone.starts_with("error: source_profile of profile \"gone\": \"nowhere\" not found in ~"),
        "{gone}"
    );
    let code = home.of(&[("AWS_PROFILE", "code")]);
    assert!(code.contains("requires an MFA code"), "{code}");
    // Keys in the environment take precedence over any profile, even one with `credential_source = Environment`.
    assert_eq!(home.of(&[("AWS_PROFILE", "env"), KEYS[0], KEYS[1]]), "keys ENV");
}

#[test]
fn explicit_settings_take_precedence() {
    let home = Home::new("", "[default]\naws_access_key_id = FILE\naws_secret_access_key = s\n");
    let keys = Settings {
        keys: Some(Credentials {
            access_key_id: "SET".to_owned(),
            secret_access_key: Secret::new("s"),
            session_token: None,
        }),
        ..Settings::default()
    };
    let role = Settings {
        role_arn: Some("arn:r".to_owned()),
        role_session_name: Some("nightly".to_owned()),
        ..Settings::default()
    };
    let token = Settings { web_identity_token_file: Some("/s".into()), ..role.clone() };
    assert_eq!(home.source(&keys, &EKS), "keys SET");
    assert_eq!(home.source(&role, &[]), "keys FILE, then arn:r as nightly, 3600 s");
    assert_eq!(home.source(&role, &EKS), "token /t, then arn:r as nightly, 3600 s");
    assert_eq!(home.source(&token, &KEYS), "token /s, then arn:r as nightly, 3600 s");
    assert_eq!(
        home.of(&EKS[..1]),
        "error: AWS_WEB_IDENTITY_TOKEN_FILE requires a role; set its ARN as well"
    );
}

#[test]
fn this_machine() {
    let home = Home::new("", "");
    let of = |name, value| home.of(&[(name, value)]);
    for url in [
        "http://127.0.0.1:80/x",
        "http://localhost/x",
        "http://[::1]/x",
        "http://169.254.170.23/v1/credentials",
        "http://[fd00:ec2::23]/v1/credentials",
        "https://example.org/x",
    ] {
        let expected = format!("container {url}");
        assert_eq!(of("AWS_CONTAINER_CREDENTIALS_FULL_URI", url), expected);
    }
    for url in ["http://example.org/x", "http://169.254.169.254/x", "ftp://localhost/", "x"] {
        let refused = of("AWS_CONTAINER_CREDENTIALS_FULL_URI", url);
        assert!(refused.starts_with("error: AWS_CONTAINER_CREDENTIALS_FULL_URI:"), "{refused}");
    }
    assert_eq!(
        of("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://imds.test/"),
        "instance http://imds.test"
    );
    assert_eq!(
        of("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6"),
        "instance http://[fd00:ec2::254]"
    );
    let config = "[default]\nec2_metadata_service_endpoint = http://imds.test\n";
    assert_eq!(Home::new(config, "").of(&[]), "instance http://imds.test");
    let off = of("AWS_EC2_METADATA_DISABLED", "True");
    assert!(
        off.ends_with("AWS_EC2_METADATA_DISABLED disables the instance metadata service"),
        "{off}"
    );
    assert_eq!(
        of("AWS_ACCESS_KEY_ID", "a"),
        "error: only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both or neither"
    );
    let bad = home.of(&[("AWS_ACCESS_KEY_ID", "a\nb"), KEYS[1]]);
    assert!(bad.starts_with(
        "error: invalid access key id, secret key or session token in the environment"
    ));
}
