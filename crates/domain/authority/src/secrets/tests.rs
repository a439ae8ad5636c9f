use std::path::Path;

use model::Text;

use super::*;
use crate::directory::Identity;
use crate::join_token::{LASTING_PREFIX, PREFIX};
use crate::roots::Subject;
use crate::{PrivateKey, start};

const NOW: u64 = 1_800_000_000_000;

fn order() -> Order {
    Order {
        datacenter: "EU".to_owned(),
        domain: "Example".to_owned(),
        addresses: vec!["consul.internal".to_owned(), "provider=gce tag_value=a".to_owned()],
        server_port: 8300,
        recipients: vec!["age1recipient".to_owned()],
        now_ms: NOW,
        founds_for: Duration::from_secs(60),
    }
}

fn found_with(token: &Invitation) -> Result<Founded, Error> {
    let server = Enrollment {
        node: "s1".to_owned(),
        is_server: true,
        enrolled_ms: NOW,
        ..Enrollment::default()
    };
    found(token, server, 8300, Secret("key".into()))
}

/// Returns whether an agent that knows one root accepts a server of this authority.
fn accepts(known: &Text, authority: &Authority) -> bool {
    let subject = Subject {
        is_server: true,
        datacenter: "eu",
        domain: "example",
        names: &[],
        public_key: &PrivateKey::generate().public_key(),
        spiffe_id: None,
    };
    let certificate = roots::issue(authority, subject, NOW, Duration::from_secs(3600)).unwrap();
    let chain = [certificate.to_vec().into()];
    let known = std::slice::from_ref(known);
    roots::verify_server(&chain, &authority.roots, known, "server.eu.example", (NOW, false)).is_ok()
}

#[test]
fn a_new_machine_accepts_any_founding_and_a_member_only_its_own() {
    let secrets = Secrets::generate(&order()).unwrap();
    let own = found_with(&secrets.server).unwrap().authority;
    let anew = found_with(&secrets.server).unwrap().authority;
    assert!(accepts(&secrets.client.root_hash, &own) && accepts(&secrets.server.root_hash, &anew));

    let [trusted] = own.roots.trusted() else { panic!("the first root is still trusted") };
    let trusted = hash(&trusted.certificate);
    assert!(accepts(&trusted, &own) && !accepts(&trusted, &anew));

    let member = Identity { roots: own.roots, ..Identity::default() };
    assert_eq!(start::check_token(&member, Path::new("d"), &secrets.client.root_hash), Ok(None));
}

#[test]
fn the_founding_registers_both_tokens_and_awaits_the_admin_token() {
    let secrets = Secrets::generate(&order()).unwrap();
    let Founded { cluster, server, change, .. } = found_with(&secrets.server).unwrap();
    assert_eq!((&*cluster.primary_datacenter, &*cluster.domain), ("eu", "example."));
    assert_eq!(cluster.addresses, order().addresses);
    assert_eq!(cluster.admin_token_hash, hash(&secrets.admin_token.0));
    assert_eq!(server.join_token, join_token::id(&secrets.server.secret));
    for (token, is_founding) in [(&secrets.server, true), (&secrets.client, false)] {
        let lasting = JoinToken::lasting(join_token::id(&token.secret), token.role.clone());
        let row = TrustRow::JoinToken(JoinToken { is_founding, ..lasting });
        assert!(change.rows.iter().any(|update| update.after.as_deref() == Some(&row)));
    }
}

#[test]
fn neither_token_has_a_secret_of_another() {
    let Secrets { server, client, admin_token } = Secrets::generate(&order()).unwrap();
    let key = server.lasting.clone().unwrap().founding.unwrap().key;
    let has = |token: &Invitation, secret: &[u8]| {
        let encoded = &token.encode()[LASTING_PREFIX.len()..];
        let bytes = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(encoded).unwrap();
        bytes.windows(secret.len()).any(|window| window == secret)
    };
    assert!(has(&server, &key.0) && has(&client, &client.secret.0));
    assert!(!has(&server, &client.secret.0) && !has(&server, &admin_token.0));
    for secret in [&key.0, &server.secret.0, &admin_token.0, &hash(&admin_token.0)] {
        assert!(!has(&client, secret));
    }
    assert!(found_with(&client).unwrap_err().0.contains("is for a client agent"));
    assert!(server.check_role(false).unwrap_err().0.contains("is for a server"));
}

#[test]
fn a_lasting_token_has_its_own_prefix() {
    let token = Secrets::generate(&order()).unwrap().server;
    assert_eq!(token.servers, ["consul.internal:8300", "provider=gce tag_value=a"]);
    assert_eq!(token.lasting.as_ref().unwrap().founds_until_ms, NOW + 60_000);
    let text = token.encode();
    assert_eq!(format!("Welcome\n{text}\n").parse::<Invitation>().as_ref(), Ok(&token));
    let relabeled = text.replace(LASTING_PREFIX, PREFIX).parse::<Invitation>();
    assert!(relabeled.unwrap_err().0.contains("damaged"));
}

#[test]
fn a_token_of_an_earlier_release_keeps_its_bytes() {
    let text = "consul-join-1.lcQQMDEyMzQ1Njc4OWFiY2RlZsQgMDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWaxc2VydmVyLmRjMS5jb25zdWyRrTEwLjAuMC4xOjgzMDCmQ2xpZW50CIC99w";
    let token: Invitation = text.parse().unwrap();
    assert_eq!(token.lasting, None);
    assert_eq!(token.encode(), text);
}

#[test]
fn an_invalid_order_is_refused() {
    for (invalid, refusal) in [
        (Order { datacenter: "a.b".to_owned(), ..order() }, "invalid datacenter"),
        (Order { domain: "a b".to_owned(), ..order() }, "invalid domain"),
        (Order { domain: String::new(), ..order() }, "invalid domain"),
        (Order { addresses: vec!["http://a".to_owned()], ..order() }, "invalid address"),
        (Order { recipients: vec!["a".repeat(LENGTH_MAX)], ..order() }, "name fewer"),
    ] {
        let Error(text) = Secrets::generate(&invalid).unwrap_err();
        assert!(text.contains(refusal), "{text}");
    }
}
