use std::sync::Arc;
use std::time::Duration;

use base64_simd::URL_SAFE_NO_PAD as B64;
use futures::future::BoxFuture;
use locks::Mutex;
use model::{AuthMethod, BindingRule, ConfigValue, Error, Text};
use rcgen::PublicKeyData as _;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use crate::config::Config;
use crate::{Fetch, FetchError, Identity, Request, Verifier, validate_rule};

const NOW: i64 = 1_800_000_000;

struct Signer(rcgen::KeyPair);

impl Signer {
    fn new() -> Self {
        Self(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn jwk(&self, id: &str) -> Value {
        let (x, y) = self.0.der_bytes()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": id, "x": B64.encode_to_string(x), "y": B64.encode_to_string(y)})
    }

    fn sign(&self, id: &str, claims: &Value) -> String {
        let (message, random) =
            (unsigned(&json!({"alg": "ES256", "kid": id}), claims), SystemRandom::new());
        let key = EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            &self.0.serialize_der(),
            &random,
        )
        .unwrap();
        format!(
            "{message}.{}",
            B64.encode_to_string(key.sign(&random, message.as_bytes()).unwrap())
        )
    }
}

fn unsigned(header: &Value, claims: &Value) -> String {
    [header, claims].map(|it| B64.encode_to_string(it.to_string())).join(".")
}

fn method(kind: &str, config: &Value) -> AuthMethod {
    let text = |it: &Value| Text::from(it.as_str().unwrap());
    let value = |it: &Value| match it {
        Value::Array(list) => ConfigValue::List(list.iter().map(text).collect()),
        Value::Object(map) => {
            ConfigValue::Map(map.iter().map(|(key, it)| (key.as_str().into(), text(it))).collect())
        }
        other => ConfigValue::Text(text(other)),
    };
    let config = config
        .as_object()
        .unwrap()
        .iter()
        .map(|(key, it)| (key.as_str().into(), value(it)))
        .collect();
    AuthMethod { name: "m".into(), kind: kind.into(), config, ..AuthMethod::default() }
}

fn fixed(signer: &Signer) -> AuthMethod {
    method(
        "jwt",
        &json!({
            "JWTValidationPubKeys": [signer.0.public_key_pem()], "JWTSupportedAlgs": ["ES256", "RS256"],
            "BoundIssuer": "me", "BoundAudiences": ["consul.io"],
            "ClaimMappings": {"service": "service", "/a/n": "number"}, "ListClaimMappings": {"groups": "groups"},
        }),
    )
}

fn claims(more: &Value) -> Value {
    let mut claims = json!({"iss": "me", "aud": "consul.io", "iat": NOW, "exp": NOW + 60});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

async fn verify(verifier: &Verifier, method: &AuthMethod, token: &str) -> Result<Identity, Error> {
    verifier.verify(method, token.as_bytes(), NOW.unsigned_abs() * 1000).await
}

#[tokio::test]
async fn forged_and_misdirected_tokens_are_rejected() {
    let (signer, verifier, valid) = (Signer::new(), Verifier::default(), claims(&json!({})));
    let method = fixed(&signer);
    let with = |more| signer.sign("", &claims(&more));
    let confused = unsigned(&json!({"alg": "HS256"}), &valid);
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, signer.0.public_key_pem().as_bytes());
    let confused =
        format!("{confused}.{}", B64.encode_to_string(ring::hmac::sign(&key, confused.as_bytes())));
    let signature = with(json!({})).rsplit('.').next().unwrap().to_owned();
    for (token, cause) in [
        (unsigned(&json!({"alg": "none"}), &valid) + ".", "algorithm none"),
        (confused, "HS256 is not in JWTSupportedAlgs"),
        (format!("{}.{signature}", unsigned(&json!({"alg": "RS256"}), &valid)), "no key"),
        (Signer::new().sign("", &valid), "no key"),
        (with(json!({})) + "!", "malformed"),
        (with(json!({"iss": "you"})), "issuer"),
        (with(json!({"aud": ["vault"]})), "audience"),
        (with(json!({"aud": null})), "audience"),
        (with(json!({"exp": NOW - 61})), "expired"),
        (with(json!({"exp": null, "iat": NOW - 211})), "expired"),
        (with(json!({"nbf": NOW + 61})), "not valid yet"),
        (with(json!({"exp": null, "iat": null})), "none of the claims"),
        (with(json!({"service": {}})), "no string"),
    ] {
        let error = verify(&verifier, &method, &token).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
    verify(&verifier, &method, &with(json!({"exp": NOW - 60, "aud": ["x", "consul.io"]})))
        .await
        .unwrap();
}

#[tokio::test]
async fn matching_rules_add_up() {
    let (signer, verifier) = (Signer::new(), Verifier::default());
    let method = fixed(&signer);
    let rule = |selector: &str, kind: &str, name: &str| BindingRule {
        selector: selector.into(),
        bind_type: kind.into(),
        bind_name: name.into(),
        ..BindingRule::default()
    };
    let rules = [
        rule("\"service\" in value", "service", "${value.service}"),
        rule("\"service\" not in value", "role", "tasks${value.service}-${value.number}"),
        rule("ops in list.groups", "node", "n"),
    ];
    rules.iter().for_each(|rule| validate_rule(rule, &method).unwrap());
    let bound = async |more| {
        let identity = verify(&verifier, &method, &signer.sign("", &claims(&more))).await.unwrap();
        let it = verifier.binder(&method)?.bind(&rules.each_ref(), &identity, &"dc1".into())?;
        let names = (it.service_identities.iter().map(|it| &it.name))
            .chain(it.roles.iter().map(|it| &it.name))
            .chain(it.node_identities.iter().map(|it| &it.name));
        Ok::<_, Error>(names.map(ToString::to_string).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(bound(json!({"service": "web", "groups": "ops"})).await.unwrap(), "web n");
    assert_eq!(bound(json!({"a": {"n": 7.5}, "groups": ["dev"]})).await.unwrap(), "tasks-7");
    assert_eq!(bound(json!({"service": "Web", "groups": "OPS"})).await.unwrap(), "web");
    assert!(bound(json!({"service": "\u{212a}v"})).await.is_err());
    assert!(
        bound(json!({"service": "a\" b"})).await.unwrap_err().to_string().contains("no valid name")
    );
    for (rule, cause) in [
        (rule("", "x", "a"), "unknown BindType"),
        (
            rule("", "service", "${value"),
            "Invalid Binding Rule: invalid BindName: ${ is not closed",
        ),
        (rule("", "service", "${value.other}"), "invalid BindName"),
        (rule("serviceaccount.name == a", "role", "a"), "Selector is invalid"),
        (rule("", "templated-policy", "builtin/service"), "needs the variable"),
    ] {
        assert!(validate_rule(&rule, &method).unwrap_err().to_string().contains(cause), "{cause}");
    }
}

/// Responds with one document, and notes the URLs.
#[derive(Debug, Default)]
struct Issuer(Mutex<(Option<Value>, Vec<String>)>);

impl Fetch for Issuer {
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Vec<u8>, FetchError>> {
        let mut state = self.0.lock();
        state.1.push(request.url);
        Box::pin(std::future::ready(
            state.0.as_ref().map(|it| it.to_string().into_bytes()).ok_or_else(|| "down".into()),
        ))
    }
}

#[tokio::test(start_paused = true)]
async fn key_sets_are_cached_and_refreshed_at_a_bounded_rate() {
    let (old, new, verifier, issuer) =
        (Signer::new(), Signer::new(), Verifier::default(), Arc::new(Issuer::default()));
    verifier.set_fetcher(issuer.clone());
    let method = method(
        "jwt",
        &json!({"JWKSURL": "https://a/keys", "JWTSupportedAlgs": ["ES256"], "BoundAudiences": "consul.io"}),
    );
    assert!(
        verifier
            .validate(&method)
            .await
            .unwrap_err()
            .to_string()
            .contains("error checking JWKSURL: down")
    );
    let publish = |keys: Option<Value>| {
        *issuer.0.lock() = (keys.map(|it| json!({"keys": [{"kty": "new"}, it]})), Vec::new())
    };
    let logins = async |signer: &Signer, id, after_s| {
        tokio::time::advance(Duration::from_secs(after_s)).await;
        let mut accepted = 0;
        for _ in 0..10 {
            accepted += usize::from(
                verify(&verifier, &method, &signer.sign(id, &claims(&json!({})))).await.is_ok(),
            );
        }
        (accepted, std::mem::take(&mut issuer.0.lock().1).len())
    };
    publish(Some(old.jwk("1")));
    assert_eq!(logins(&old, "1", 0).await, (10, 1));
    publish(Some(new.jwk("2")));
    assert_eq!(logins(&new, "2", 1).await, (0, 0));
    assert_eq!(logins(&new, "2", 5).await, (10, 1));
    assert_eq!(logins(&old, "1", 5).await, (0, 1));
    publish(None);
    assert_eq!(logins(&new, "2", 3600).await, (10, 1));
    assert_eq!(logins(&new, "2", 24 * 3600).await, (0, 1));
}

#[tokio::test]
async fn kubernetes_names_the_service_account() {
    let (verifier, issuer) = (Verifier::default(), Arc::new(Issuer::default()));
    verifier.set_fetcher(issuer.clone());
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let method = method(
        "kubernetes",
        &json!({"Host": "k8s:6443/", "CACert": authority, "ServiceAccountJWT": "a.b.c"}),
    );
    for (is_valid, user, expected) in [
        (true, "system:serviceaccount:shop:web", Ok("web")),
        (false, "system:serviceaccount:shop:web", Err("rejects")),
        (true, "system:serviceaccount:shop:../../secrets", Err("not that of a service account")),
        (true, "admin", Err("not that of a service account")),
    ] {
        issuer.0.lock().0 =
            Some(json!({"status": {"authenticated": is_valid, "user": {"username": user}}}));
        match (verify(&verifier, &method, "token").await, expected) {
            (Ok(identity), Ok(name)) => {
                assert_eq!(identity.account[&Text::from("name")], name);
                assert_eq!(identity.subject, Some(user.into()));
            }
            (Err(error), Err(cause)) => assert!(error.to_string().contains(cause), "{error}"),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(issuer.0.lock().1[1], "https://k8s:6443/api/v1/namespaces/shop/serviceaccounts/web");
}

#[tokio::test]
async fn irregular_pem_works_in_a_stored_method_and_is_refused_in_a_new_one() {
    let (verifier, issuer) = (Verifier::default(), Arc::new(Issuer::default()));
    verifier.set_fetcher(issuer.clone());
    let user = json!({"username": "system:serviceaccount:shop:web"});
    issuer.0.lock().0 = Some(json!({"status": {"authenticated": true, "user": user}}));
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let expected = wire::pem::certificates(authority.as_bytes()).unwrap();
    for irregular in [authority.replace('\n', " "), authority.replace('\n', "\n  ")] {
        let config = json!({"Host": "k8s", "CACert": irregular, "ServiceAccountJWT": "a.b.c"});
        let method = method("kubernetes", &config);
        let error = verifier.validate(&method).await.unwrap_err().to_string();
        assert!(error.contains("Config.CACert: the PEM boundary in line"), "{error}");

        verify(&verifier, &method, "token").await.unwrap();
        let Ok(Config::Kubernetes(stored)) = Config::parse_stored(&method) else { panic!() };
        assert_eq!(wire::pem::certificates(&stored.authorities).unwrap(), expected);
    }
}

fn with_key_set(more: &Value) -> AuthMethod {
    let mut config = json!({"JWKSURL": "https://a/keys", "BoundAudiences": "consul.io"});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    method("jwt", &config)
}

impl Issuer {
    fn publish(&self, signer: Option<&Signer>) {
        self.0.lock().0 = signer.map(|it| json!({"keys": [it.jwk("1")]}));
    }
}

#[tokio::test]
async fn any_algorithm_and_surrounding_white_space_are_accepted() {
    let (signer, verifier, issuer) =
        (Signer::new(), Verifier::default(), Arc::new(Issuer::default()));
    verifier.set_fetcher(issuer.clone());
    issuer.publish(Some(&signer));
    let token = format!(" {}\r\n", signer.sign("1", &claims(&json!({}))));
    verify(&verifier, &with_key_set(&json!({})), &token).await.unwrap();
    let only_rsa = with_key_set(&json!({"JWTSupportedAlgs": ["RS256"]}));
    let error = verify(&verifier, &only_rsa, &token).await.unwrap_err().to_string();
    assert!(error.contains("ES256 is not in JWTSupportedAlgs"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn writing_a_method_replaces_its_keys() {
    let (verifier, issuer) = (Verifier::default(), Arc::new(Issuer::default()));
    verifier.set_fetcher(issuer.clone());
    let (signers, mut method) = ([(); 3].map(|()| Signer::new()), with_key_set(&json!({})));
    let accepted = async |method: &AuthMethod| {
        let mut accepted = Vec::new();
        for signer in &signers {
            let token = signer.sign("1", &claims(&json!({})));
            accepted.push(verify(&verifier, method, &token).await.is_ok());
        }
        accepted
    };
    issuer.publish(Some(&signers[0]));
    assert_eq!(accepted(&method).await, [true, false, false]);

    // The write changes no field, and the issuer is away right after it.
    issuer.publish(Some(&signers[1]));
    verifier.validate(&method).await.unwrap();
    issuer.publish(None);
    assert_eq!(accepted(&method).await, [false, true, false]);

    // Another server has taken the write.
    issuer.publish(Some(&signers[2]));
    method.modify_index += 1;
    assert_eq!(accepted(&method).await, [false, false, true]);
}

#[tokio::test]
async fn the_description_names_the_verified_subject() {
    let (signer, verifier) = (Signer::new(), Verifier::default());
    let method = fixed(&signer);
    let (long, cut) = ("x".repeat(5000), format!(r#"(m "{}"…)"#, "x".repeat(510)));
    for (more, requested, expected) in [
        (json!({"sub": "repo:acme/shop"}), "token created via login", r#"(m "repo:acme/shop")"#),
        (json!({"sub": 7}), r#"token created via login: {"a":"b"}"#, r#"(m "7"): {"a":"b"}"#),
        (json!({"service": "Web", "a": {"n": 1}}), "", r#"(m number="1" service="Web")"#),
        (json!({}), r#"token created via login (m "root")"#, r#"(m):  (m "root")"#),
        (json!({"sub": "a\")\n"}), "", r#"(m "a\")\n")"#),
        (json!({"sub": long}), "", cut.as_str()),
    ] {
        let identity = verify(&verifier, &method, &signer.sign("", &claims(&more))).await.unwrap();
        let description = model::Login::describe(
            &identity.verified_subject(&method.name),
            Text::from(requested).as_bytes(),
        );
        assert_eq!(description.to_string(), format!("token created via login {expected}"));
    }
}

/// Accepts every token after a second. The host `hung` never responds.
#[derive(Debug)]
struct SlowKubernetes;

impl Fetch for SlowKubernetes {
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Vec<u8>, FetchError>> {
        Box::pin(async move {
            let seconds = if request.url.starts_with("https://hung/") { 3600 } else { 1 };
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let user = json!({"username": "system:serviceaccount:shop:web"});
            Ok(json!({"status": {"authenticated": true, "user": user}}).to_string().into_bytes())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_hundred_logins_at_a_time_succeed_beside_a_hung_issuer() {
    let verifier = Verifier::default();
    verifier.set_fetcher(Arc::new(SlowKubernetes));
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let [hung, slow] = ["hung", "slow"].map(|host| {
        let config = json!({"Host": host, "CACert": authority, "ServiceAccountJWT": "a.b.c"});
        AuthMethod { name: host.into(), ..method("kubernetes", &config) }
    });
    let clients = async |method: &AuthMethod| {
        let client = async || {
            verify(&verifier, method, "token").await?;
            verify(&verifier, method, "token").await
        };
        let outcomes = futures::future::join_all((0..100).map(|_| client())).await;
        outcomes.iter().filter(|it| it.is_ok()).count()
    };
    // The logins that find no turn at the hung issuer give up.
    assert_eq!(tokio::join!(clients(&hung), clients(&slow)), (32, 100));
}
