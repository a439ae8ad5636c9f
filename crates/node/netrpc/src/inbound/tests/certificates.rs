//! `auto_encrypt`.

use authority::spiffe::Facts;
use model::Operation;
use model::trust::TrustRequest;
use rcgen::SanType;
use rpc::{OperateOptions, RestoreOptions};

use super::*;

const AGENT: &str = "spiffe://dummy.trustdomain/agent/client/dc/dc1/id/c%201";

fn request_der(id: &str, name: &str) -> Vec<u8> {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned(), "::".to_owned()]).unwrap();
    parameters.subject_alt_names.push(SanType::URI(id.try_into().unwrap()));
    let request = parameters.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap();
    request.der().to_vec()
}

fn request(id: &str, name: &str) -> Json {
    json!({"CSR": authority::pem("CERTIFICATE REQUEST", &request_der(id, name))})
}

async fn start(manual: &testkit::Authority) -> Subject {
    let tls = tls::Tls::load(tls::Config {
        ca_file: Some(manual.ca_file()),
        verify_server_hostname: true,
        datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        ..tls::Config::default()
    });
    Subject::start(Config { auto_encrypt: Some(tls.unwrap()), ..config() }).await
}

/// Checks that a chain leads to a root, which has the key id that the agent is told.
fn assert_signed_by(chain: &Json, root: &Json) {
    let read = |pem: &Json| wire::pem::certificates(pem.as_str().unwrap().as_bytes()).unwrap();
    let (chain, anchor) = (read(chain), read(&root["RootCert"]).remove(0));
    let key_id = Facts::of(&anchor).unwrap().key_id;
    assert_eq!(root["SigningKeyID"], key_id);
    let key_id = Vec::from_iter(key_id.split(':').map(|it| u8::from_str_radix(it, 16).unwrap()));
    assert!(chain.iter().any(|der| der.windows(key_id.len()).any(|it| it == key_id)));
    let mut authorities = tls::Authorities::new("the test");
    authorities.add(anchor).unwrap();
    authorities.verify_server(&chain[0], &chain[1..], rustls_pki_types::UnixTime::now()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_gets_a_certificate_and_renews_it_after_a_rotation() {
    let manual = testkit::Authority::new();
    let subject = start(&manual).await;
    assert!(
        subject
            .call_as("", "ConnectCA.Roots", json!({}))
            .await
            .unwrap_err()
            .contains("not created yet")
    );
    let token = subject.token("node", "node \"c 1\" { policy = \"write\" }").await;
    let first =
        subject.call_as(&token, "AutoEncrypt.Sign", request(AGENT, "localhost")).await.unwrap();
    let (issued, roots) = (&first["IssuedCert"], &first["ConnectCARoots"]);
    assert_signed_by(&issued["CertPEM"], &roots["Roots"][0]);
    assert_eq!(
        issued["AgentURI"],
        AGENT.replace("dummy.trustdomain", roots["TrustDomain"].as_str().unwrap())
    );
    assert_eq!(
        (&first["VerifyServerHostname"], first["ManualCARoots"].as_array().unwrap().len()),
        (&json!(true), 1)
    );
    let again =
        subject.call_as(&token, "ConnectCA.Sign", request(AGENT, "localhost")).await.unwrap();
    assert!(again["ModifyIndex"].as_u64() > issued["ModifyIndex"].as_u64());

    let options = OperateOptions { token: ROOT.into(), ..OperateOptions::default() };
    let rotation =
        subject.cluster.operate(Operation::Trust(Box::new(TrustRequest::Rotate)), options);
    let watch = subject.call_as(
        "",
        "ConnectCA.Roots",
        json!({"MinQueryIndex": roots["Index"], "MaxQueryTime": 1_000_000_000}),
    );
    let (rotated, rotation) = tokio::join!(watch, rotation);
    let (rotated, _) = (rotated.unwrap(), rotation.unwrap());
    assert!(rotated["Index"].as_u64() > roots["Index"].as_u64());
    assert_eq!(rotated["TrustDomain"], roots["TrustDomain"]);
    let active =
        rotated["Roots"].as_array().unwrap().iter().find(|it| it["Active"] == true).unwrap();
    assert!(active["ID"] == rotated["ActiveRootID"] && active["ID"] != roots["ActiveRootID"]);
    let renewed =
        subject.call_as(&token, "ConnectCA.Sign", request(AGENT, "localhost")).await.unwrap();
    assert_signed_by(&renewed["CertPEM"], active);
    assert_signed_by(&renewed["CertPEM"], &roots["Roots"][0]);
}

#[tokio::test(start_paused = true)]
async fn only_the_own_node_of_a_client_is_signed() {
    let subject = start(&testkit::Authority::new()).await;
    let token = subject.token("node", "node \"c 1\" { policy = \"write\" }").await;
    let mut forged = request_der(AGENT, "localhost");
    *forged.last_mut().unwrap() ^= 1;
    for (token, request, expected) in [
        ("", request(AGENT, "localhost"), "Permission denied"),
        (&token, request(&AGENT.replace("c%201", "c2"), "localhost"), "Permission denied"),
        (ROOT, request(AGENT, "server.dc1.consul"), "can't have the name"),
        (ROOT, request(AGENT, "*.dc1.consul"), "can't have the name"),
        (
            ROOT,
            request("spiffe://a.consul/ns/default/dc/dc1/svc/web", "localhost"),
            "no service mesh",
        ),
        (ROOT, request("spiffe://a.consul/agent/server/dc/dc1", "localhost"), "no service mesh"),
        (
            ROOT,
            json!({"CSR": authority::pem("CERTIFICATE REQUEST", &forged)}),
            "invalid certificate request",
        ),
    ] {
        let error = subject.call_as(token, "AutoEncrypt.Sign", request).await.unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_authority_of_a_snapshot_goes_on_signing() {
    let subject = start(&testkit::Authority::new()).await;
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fixtures/snapshots/from-1.7.3.snap");
    let (sender, archive) = rpc::byte_stream();
    let send = async move { sender.send(Ok(std::fs::read(path).unwrap().into())).await };
    let options = RestoreOptions { token: ROOT.into(), ..RestoreOptions::default() };
    tokio::join!(subject.cluster.restore(options, archive), send).0.unwrap();
    let signed = subject.call("AutoEncrypt.Sign", request(AGENT, "localhost")).await;
    let roots = &signed["ConnectCARoots"];
    assert_signed_by(&signed["IssuedCert"]["CertPEM"], &roots["Roots"][0]);
    // As the records of the snapshot have them.
    assert_eq!(
        [&roots["TrustDomain"], &roots["ActiveRootID"], &roots["Roots"][0]["SigningKeyID"]],
        [
            "553c4ac1-4ed7-8c41-ffc3-2093e19f688a.consul",
            "04:fd:d1:82:02:12:24:05:a9:69:aa:75:4b:ea:90:ad:86:b0:c6:f2",
            "87:fb:5c:8f:11:83:ff:97:a3:e1:25:04:cc:26:c1:00:1a:f4:ed:ee:ea:bc:c2:70:6f:3f:a8:ab:7e:3d:d0:2d"
        ]
    );
}
