use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::trust::{
    Application, Authority, ClusterSettings, Credential, Enrollment, JoinRole, JoinToken, Root,
    TrustChange, TrustRow,
};
use model::{Secret, Text};

use crate::admission::Namesake::{self, Absent, Alive, Gone};
use crate::admission::{self, Admission, Context, Refusal};
use crate::directory::{Directory, Identity};
use crate::join_token::{self, Invitation};
use crate::roots::{self, Subject};
use crate::{PrivateKey, application, hash, pem, revocation, spiffe};

const NOW: u64 = 1_800_000_000_000;
const HOUR: Duration = Duration::from_secs(3600);

fn certificate(authority: &Authority, key: &PrivateKey, is_server: bool, names: &[&str]) -> Text {
    let names = &Vec::from_iter(names.iter().map(|it| (*it).to_owned()));
    let subject = Subject {
        is_server,
        datacenter: "dc1",
        domain: "consul.",
        names,
        public_key: &key.public_key(),
        spiffe_id: None,
    };
    roots::issue(authority, subject, NOW, HOUR).unwrap()
}

fn verify(
    certificate: &[u8],
    claimed: &Authority,
    known: &Authority,
    now_ms: u64,
) -> Result<(), String> {
    let known = [hash(&known.roots.all.last().unwrap().certificate)];
    roots::verify_server(
        &[certificate.into()],
        &claimed.roots,
        &known,
        "server.dc1.consul",
        (now_ms, true),
    )
    .map_err(|it| it.to_string())
}

#[test]
fn a_root_whose_key_is_elsewhere_stays_trusted_beside_a_new_one() {
    let former = roots::rotate(None, NOW).unwrap();
    let next = roots::succeed(roots::trusted_pem(&former.roots).as_bytes(), NOW).unwrap();
    assert!(roots::trusted_pem(&next.roots).starts_with(&roots::trusted_pem(&former.roots)));
    let issued = certificate(&next, &PrivateKey::generate(), true, &[]);
    assert_eq!(verify(&issued, &next, &next, NOW), Ok(()));
    assert!(verify(&issued, &next, &former, NOW).is_err());
}

#[test]
fn a_server_is_recognized_across_any_number_of_rotations() {
    let first = roots::rotate(None, NOW).unwrap();
    let last = (0..9).fold(first.clone(), |it, _| roots::rotate(Some(&it), NOW).unwrap());
    let key = PrivateKey::generate();
    let server = certificate(&last, &key, true, &[]);
    assert_eq!(verify(&server, &last, &first, NOW), Ok(()));
    assert!(verify(&server, &last, &first, NOW + 3_601_000).unwrap_err().contains("expired"));
    let (known, chain) = ([hash(&first.roots.all[0].certificate)], [server.to_vec().into()]);
    roots::verify_server(
        &chain,
        &last.roots,
        &known,
        "server.dc1.consul",
        (NOW + 3_601_000, false),
    )
    .unwrap();
    // An agent that knows the new root doesn't go back to an old one.
    assert!(verify(&certificate(&first, &key, true, &[]), &last, &last, NOW).is_err());
    let other = roots::rotate(None, NOW).unwrap();
    assert!(
        verify(&server, &last, &other, NOW).unwrap_err().contains("another certificate authority")
    );
}

#[test]
fn a_clock_is_compared_with_that_of_the_issuer() {
    let issuer = roots::rotate(None, NOW).unwrap();
    let chain =
        roots::chain_pem(&certificate(&issuer, &PrivateKey::generate(), false, &[]), &issuer.roots);
    let problem = |own_ms| crate::renewal::clock_problem(&chain, own_ms).unwrap_or_default();
    assert_eq!(problem(NOW - 290_000) + &problem(NOW + 290_000), "");
    assert!(
        problem(NOW + 310_000).contains("ahead of") && problem(NOW - 310_000).contains("behind")
    );
}

#[test]
fn a_client_cannot_pose_as_a_server_or_as_the_next_root() {
    let real = roots::rotate(None, NOW).unwrap();
    let names = ["server.dc1.consul", "SERVER.dc1.consul.", "*.dc1.consul", "web"];
    let client = certificate(&real, &PrivateKey::generate(), false, &names);
    assert!(
        verify(&client, &real, &real, NOW).unwrap_err().contains("not valid for server.dc1.consul")
    );
    assert_eq!(tls::Certificate::read(&client).unwrap().names.last().unwrap(), "web");

    let mut forged = roots::rotate(None, NOW).unwrap();
    let key = PrivateKey::from_der(&forged.key.0).unwrap();
    let own = forged.roots.all[0].certificate.clone();
    for cross_certificate in [certificate(&real, &key, false, &[]), own.clone()] {
        forged.roots.all =
            vec![real.roots.all[0].clone(), Root { certificate: own.clone(), cross_certificate }];
        assert!(verify(&certificate(&forged, &key, true, &[]), &forged, &real, NOW).is_err());
    }
}

fn applicant(node: &str, is_server: bool, key: &PrivateKey) -> Application {
    let credential = Credential::JoinToken(Secret::default());
    Application {
        gossip_keys: String::new(),
        node: node.to_owned(),
        is_server,
        public_key: key.public_key().into(),
        names: Vec::new(),
        credential,
    }
}

#[test]
fn an_application_needs_the_signature_of_its_own_key() {
    let (key, other) = (PrivateKey::generate(), PrivateKey::generate());
    let wanted = applicant("a", false, &key);
    for (signer, is_valid) in [(&key, true), (&other, false)] {
        let signed = application::sign(&wanted, signer).unwrap();
        assert_eq!(application::decode(&signed), Ok(wanted.clone()));
        assert_eq!(application::verify(&signed, &wanted).is_ok(), is_valid);
    }
}

#[test]
fn a_damaged_join_token_is_told_from_a_wrong_one() {
    let token = Invitation {
        secret: join_token::new_secret(),
        root_hash: hash(b""),
        server_name: "server.dc1.consul".to_owned(),
        servers: vec!["10.0.0.1:8300".to_owned()],
        role: JoinRole::Server,
        lasting: None,
    };
    let text = token.encode();
    for around in [
        format!(" {text}\r\n"),
        format!("Welcome to s1\n{text}\r\nIt admits 1 agent(s).\nConnection closed.\n"),
        format!(r#"{{"ID": "7", "Token": "{text}"}}"#),
        format!("{text}\nRun: consul agent -join-token={text}"),
    ] {
        assert_eq!(around.parse().as_ref(), Ok(&token), "{around}");
    }
    let other = Invitation { secret: join_token::new_secret(), ..token }.encode();
    assert!(format!("{text}\n{other}").parse::<Invitation>().unwrap_err().0.contains("several"));
    for end in join_token::PREFIX.len()..text.len() {
        assert!(text[..end].parse::<Invitation>().unwrap_err().to_string().contains("incomplete"));
    }
    assert!("secret".parse::<Invitation>().unwrap_err().to_string().contains("no join token"));
}

#[derive(Default)]
struct Table(BTreeMap<Text, Arc<TrustRow>>);

impl Table {
    fn apply(&mut self, change: TrustChange) {
        for row in change.rows {
            assert_eq!(self.0.remove(&row.name), row.before);
            self.0.extend(row.after.map(|after| (row.name, after)));
        }
    }

    fn token(&mut self, token: JoinToken) -> Secret {
        let (secret, mut change) = (join_token::new_secret(), TrustChange::default());
        change.put(
            None,
            TrustRow::JoinToken(JoinToken {
                id: join_token::id(&secret),
                expires_ms: NOW + 100_000,
                ..token
            }),
        );
        self.apply(change);
        secret
    }

    fn join(
        &mut self,
        who: &Application,
        secret: &Secret,
        namesake: Namesake,
        after_s: u64,
    ) -> Result<Admission, Refusal> {
        let context = Context {
            cluster: &ClusterSettings::default(),
            namesake,
            is_name_external: who.node == "external",
            now_ms: NOW + after_s * 1000,
        };
        let holders = |key_hash: &[u8]| self.holders(key_hash);
        let admission =
            admission::join(&|name| self.0.get(name).cloned(), &holders, who, secret, context)?;
        self.apply(admission.change.clone().unwrap_or_default());
        Ok(admission)
    }

    fn holders(&self, key_hash: &[u8]) -> Vec<Enrollment> {
        let holder = |row: &Arc<TrustRow>| match &**row {
            TrustRow::Node(node) if node.key_hash[..] == *key_hash => Some(node.clone()),
            _ => None,
        };
        self.0.values().filter_map(holder).collect()
    }

    /// Enrolls a name without asking who else has the key, as release 0.4.0 did.
    fn enroll(&mut self, name: &str, key: &PrivateKey) -> Enrollment {
        let key_hash = hash(&key.public_key());
        let is_server = name.starts_with(crate::tokens::DATACENTER_PREFIX);
        let node =
            Enrollment { node: name.to_owned(), is_server, key_hash, ..Enrollment::default() };
        self.apply(admission::enroll(None, &node, &ClusterSettings::default()));
        node
    }

    fn revocation(&self, node: &Enrollment) -> TrustChange {
        let (mut change, holders) = (TrustChange::default(), |it: &[u8]| self.holders(it));
        revocation::revoke(&|name| self.0.get(name).cloned(), &holders, node, &mut change);
        change
    }

    fn is_revoked(&self, name: &str, key: &PrivateKey) -> bool {
        revocation::is_revoked(&|row| self.0.get(row).cloned(), name, &hash(&key.public_key()))
    }
}

#[test]
fn a_join_token_admits_only_what_it_is_for() {
    let mut table = Table::default();
    let new = |node, is_server| applicant(node, is_server, &PrivateKey::generate());
    let once = table.token(JoinToken { uses_left: Some(1), ..JoinToken::default() });
    let named = table.token(JoinToken { node: "b".to_owned(), ..JoinToken::default() });
    let servers = table.token(JoinToken { role: JoinRole::Server, ..JoinToken::default() });
    let any = table.token(JoinToken::default());
    let first = new("a", false);
    let admitted = table.join(&first, &once, Gone, 0).unwrap().node;
    table.join(&new("s", true), &servers, Gone, 0).unwrap();
    for (who, secret, namesake, after_s, refusal) in [
        (new("x", false), &join_token::new_secret(), Gone, 0, Refusal::UnknownToken),
        (new("x", false), &any, Gone, 100, Refusal::Expired),
        (new("x", false), &once, Gone, 0, Refusal::UsedUp),
        (new("x", true), &any, Gone, 0, Refusal::OnlyClients),
        (new("x", false), &servers, Gone, 0, Refusal::OnlyServers),
        (new("x", false), &named, Gone, 0, Refusal::OtherNode("b".to_owned())),
        (new("x", false), &any, Alive, 0, Refusal::NameTaken("x".to_owned())),
        (new("A", false), &any, Gone, 5, Refusal::NameTaken("A".to_owned())),
        (new("s", false), &any, Gone, 60, Refusal::ServerName("s".to_owned())),
    ] {
        assert_eq!(table.join(&who, secret, namesake, after_s).unwrap_err(), refusal);
    }
    // A lost response is repeated, although the token is used up.
    assert_eq!(table.join(&first, &once, Gone, 1).unwrap().node, admitted);

    let renew = |table: &Table, who| admission::renew(&|name| table.0.get(name).cloned(), who);
    let impostor = new("a", false);
    assert_eq!(renew(&table, &first), Ok(admitted.clone()));
    assert_eq!(renew(&table, &impostor), Err(Refusal::UnknownNode));
    let replaced = table.join(&new("a", false), &any, Gone, 60).unwrap();
    assert_eq!(replaced.change.unwrap().deleted_tokens, std::slice::from_ref(&admitted.token));
    assert_eq!(renew(&table, &first), Err(Refusal::Revoked));
    assert_eq!(table.join(&first, &any, Gone, 99).unwrap_err(), Refusal::Revoked);
}

#[test]
fn the_name_of_a_lost_server_is_free_within_seconds() {
    let mut table = Table::default();
    let new = || applicant("s", true, &PrivateKey::generate());
    let token = table.token(JoinToken { role: JoinRole::Server, ..JoinToken::default() });
    let lost = table.join(&new(), &token, Gone, 0).unwrap().node;
    let refusal = table.join(&new(), &token, Gone, 1).unwrap_err();
    assert_eq!(refusal, Refusal::NameArriving("s".to_owned()));
    let refusal = table.join(&new(), &token, Alive, 4).unwrap_err();
    assert_eq!(refusal, Refusal::NameTaken("s".to_owned()));
    let successor = table.join(&new(), &token, Gone, 4).unwrap();
    assert_eq!(successor.change.unwrap().deleted_tokens, [lost.token]);
}

#[test]
fn a_namesake_waits_for_a_machine_that_may_be_rebooting() {
    // Whether the holder and the applicant are servers, the node of the token, and whether the applicant waits.
    for (was_server, is_server, node, namesake, waits) in [
        (false, false, "", Absent, true),
        (false, true, "", Absent, true),
        (false, false, "", Gone, false),
        (false, false, "db", Absent, false),
        (true, true, "", Absent, false),
    ] {
        let mut table = Table::default();
        let mut join = |is_server, node: &str, namesake, after_s| {
            let role = if is_server { JoinRole::Server } else { JoinRole::Client };
            let token =
                table.token(JoinToken { role, node: node.to_owned(), ..JoinToken::default() });
            let applicant = applicant("db", is_server, &PrivateKey::generate());
            table.join(&applicant, &token, namesake, after_s).err()
        };
        assert_eq!(join(was_server, "", Gone, 0), None);
        let expected = waits.then(|| Refusal::NameAbsent("db".to_owned()));
        assert_eq!(
            join(is_server, node, namesake, 60),
            expected,
            "{node:?} {is_server} {namesake:?}"
        );
    }
}

#[test]
fn a_join_takes_no_used_key_no_external_node_and_no_invalid_name() {
    let (mut table, key) = (Table::default(), PrivateKey::generate());
    let any = table.token(JoinToken::default());
    table.join(&applicant("a", false, &key), &any, Gone, 0).unwrap();
    let refusal = table.join(&applicant("b", false, &key), &any, Gone, 60).unwrap_err();
    assert_eq!(refusal, Refusal::KeyTaken("a".to_owned()));

    let new = |node: &str, is_server| applicant(node, is_server, &PrivateKey::generate());
    let refusal = table.join(&new("external", false), &any, Gone, 0).unwrap_err();
    assert_eq!(refusal, Refusal::ExternalName("external".to_owned()));
    for name in ["", " a", "a\u{1b}[2J", "Datacenter:dc2", "gossip:key", &"n".repeat(256)] {
        let refusal = table.join(&new(name, false), &any, Gone, 0).unwrap_err();
        std::assert_matches!(refusal, Refusal::InvalidName(..), "{name}: {refusal}");
    }
    let (servers, longest) = (
        table.token(JoinToken { role: JoinRole::Server, ..JoinToken::default() }),
        "n".repeat(255),
    );
    let refusal = table.join(&new(&longest, true), &servers, Gone, 0).unwrap_err();
    std::assert_matches!(refusal, Refusal::InvalidName(..), "{refusal}");
    for name in ["zürich 1", "fe80::1", &longest] {
        table.join(&new(name, false), &any, Gone, 0).unwrap();
    }
}

#[test]
fn a_shared_key_is_barred_with_its_last_holder() {
    let (mut table, key) = (Table::default(), PrivateKey::generate());
    let [_, b, c] = ["a", "b", "c"].map(|name| table.enroll(name, &key));
    let barred = |table: &Table| ["A", "b", "c", "d"].map(|name| table.is_revoked(name, &key));
    let any = table.token(JoinToken::default());
    table.join(&applicant("a", false, &PrivateKey::generate()), &any, Gone, 0).unwrap();
    assert_eq!(barred(&table), [true, false, false, false]);
    let refusal = table.join(&applicant("a", false, &key), &any, Gone, 60).unwrap_err();
    assert_eq!(refusal, Refusal::Revoked);

    let concurrent = table.revocation(&c);
    table.apply(table.revocation(&b));
    assert_eq!(barred(&table), [true, true, false, false]);
    assert!(concurrent.rows.iter().any(|row| table.0.get(&row.name) != row.before.as_ref()));
    table.apply(table.revocation(&c));
    assert_eq!(barred(&table), [true; 4]);

    // Another holder of a barred key can still be removed.
    let late = table.enroll("e", &key);
    table.apply(table.revocation(&late));
    assert_eq!(table.holders(&late.key_hash), []);
    for row in table.0.values() {
        if let TrustRow::Revoked(row) = &**row {
            let tag = revocation::tag(&row.node, &late.key_hash);
            assert!(revocation::revoked_tags(row).contains(&tag), "{}", row.node);
        }
    }
}

#[test]
fn the_revocation_of_a_datacenter_does_not_bar_its_first_server() {
    let (mut table, key) = (Table::default(), PrivateKey::generate());
    let datacenter = table.enroll("datacenter:dc2", &key);
    table.apply(table.revocation(&datacenter));
    assert!(table.is_revoked("datacenter:dc2", &key) && !table.is_revoked("first", &key));
}

#[test]
fn an_applicant_keeps_only_a_key_that_it_has_sent_under_its_name() {
    let data_dir = tempfile::tempdir().unwrap();
    let directory = Directory::of(data_dir.path());
    let key = |name| directory.applicant_key(name).unwrap().public_key();
    let (of_image, own) = (key("a"), key("a"));
    assert_ne!(of_image, own);
    directory.claim_key("a").unwrap();
    assert_eq!(key("a"), own);
    let of_copy = key("b");
    assert_ne!(of_copy, own);
    assert_ne!(key("a"), of_copy);
}

#[test]
fn a_directory_keeps_key_and_identity() {
    let data_dir = tempfile::tempdir().unwrap();
    let directory = Directory::of(data_dir.path());
    assert_eq!(directory.load().unwrap(), None);
    assert_eq!(directory.key().unwrap().der(), directory.key().unwrap().der());
    let identity =
        Identity { authority: Some(roots::rotate(None, NOW).unwrap()), ..Identity::default() };
    directory.save(&identity).unwrap();
    assert_eq!(directory.load().unwrap(), Some(identity));
}

#[test]
fn an_identity_of_a_finished_upgrade_to_0_7_0_is_read() {
    let data_dir = tempfile::tempdir().unwrap();
    let directory = Directory::of(data_dir.path());
    let identity = Identity { is_founder: true, ..Identity::default() };
    directory.save(&identity).unwrap();
    let file = data_dir.path().join("identity/state");
    std::fs::write(&file, [crate::earlier::FENCE, &std::fs::read(&file).unwrap()].concat())
        .unwrap();
    assert_eq!(directory.load().unwrap(), Some(identity));
}

#[test]
fn a_request_to_hashicorps_servers_names_the_agent() {
    let key = PrivateKey::generate();
    let application = Application {
        gossip_keys: String::new(),
        node: "a b/c".to_owned(),
        is_server: false,
        public_key: key.public_key().into(),
        names: Vec::from(["10.0.0.7", "server.dc1.consul"].map(str::to_owned)),
        credential: Credential::AutoEncrypt(model::TokenId::default()),
    };
    let request = spiffe::make_request(&application, "dc1", "consul.", &key).unwrap();
    spiffe::verify_request(request.as_bytes()).unwrap();
    let names = ["client.dc1.consul", "localhost", "127.0.0.1", "::1", "10.0.0.7"];
    assert_eq!(
        spiffe::parse_request(request.as_bytes(), &Text::default()).unwrap(),
        Application { names: Vec::from(names.map(str::to_owned)), ..application }
    );
}

#[test]
fn a_chain_from_hashicorps_servers_is_kept_whole_if_it_is_usable() {
    let (key, first) = (PrivateKey::generate(), roots::rotate(None, NOW).unwrap());
    let second = roots::rotate(Some(&first), NOW).unwrap();
    let chain = roots::chain_pem(&certificate(&second, &key, false, &[]), &second.roots);
    let root = roots::trusted_pem(&first.roots);
    assert_eq!(spiffe::accept(&chain, &root, &key), Ok((chain.clone(), first.roots)));
    assert!(spiffe::accept(&chain, &root, &PrivateKey::generate()).is_err());
    for broken in [String::new(), pem("CERTIFICATE", b"no DER")] {
        assert!(spiffe::accept(&chain, &broken, &key).is_err());
        assert!(spiffe::accept(&broken, &root, &key).is_err());
    }
}
