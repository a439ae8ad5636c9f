use model::trust::{Authority, ClusterSettings, Enrollment, Membership};

use super::*;
use crate::PrivateKey;

const NOW: u64 = 1_800_000_000_000;
const TTL: Duration = Duration::from_secs(3000);

/// An agent, and the authority of its cluster.
struct Rig {
    renewal: Renewal,
    authority: Authority,
    uptime: Duration,
}

fn grant(agent: &Agent, authority: &Authority, token: &str, now_ms: u64) -> Grant {
    let subject = roots::Subject {
        is_server: agent.is_server,
        datacenter: "dc1",
        domain: "consul",
        names: &[],
        public_key: &agent.public_key,
        spiffe_id: None,
    };
    let cluster = ClusterSettings {
        datacenter: "dc1".to_owned(),
        primary_datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        servers: vec![String::new()],
        ..ClusterSettings::default()
    };
    let (is_server, token) = (agent.is_server, TokenId(token.into()));
    let certificate = roots::issue(authority, subject, now_ms, TTL).unwrap();
    Grant {
        replaced_servers: Vec::new(),
        generation: None,
        chain: roots::chain_pem(&certificate, &authority.roots),
        roots: authority.roots.clone(),
        membership: Some(Membership { is_server, token, cluster, ..Membership::default() }),
        authority: is_server.then(|| authority.clone()),
        ..Grant::default()
    }
}

impl Rig {
    /// Returns an agent whose token "a" has just passed its first check.
    fn new(is_server: bool) -> Self {
        let public_key = PrivateKey::generate().public_key();
        let agent = Agent { is_server, public_key, names: Vec::new(), certificate_ttl: TTL };
        let signer = roots::rotate(None, NOW).unwrap();
        let Grant { chain, roots, membership, authority, .. } = grant(&agent, &signer, "a", NOW);
        let identity = Identity { roots, membership, authority, ..Identity::default() };
        let renewal = Renewal::new(agent, Credentials { identity, chain });
        let mut rig = Self { renewal, authority: signer, uptime: Duration::ZERO };
        assert_eq!(rig.after(0), "check");
        rig.handle(Event::Checked(Some(Vec::new())));
        rig
    }

    fn now_ms(&self) -> u64 {
        NOW + self.uptime.as_secs() * 1000
    }

    /// Lets time pass, and returns the names of the next steps.
    fn seeing(&mut self, seconds: u64, seen: &Observed<'_>) -> String {
        self.uptime += Duration::from_secs(seconds);
        let servers = &[Peer::default()];
        let seen = Observed { now_ms: self.now_ms(), uptime: self.uptime, servers, ..*seen };
        let name = |step: &Step| match step {
            Step::Use => "use",
            Step::Save(_) => "save",
            Step::Found => "found",
            Step::Apply(Proof::Key) => "renew",
            Step::Apply(Proof::JoinToken) => "join",
            Step::Apply(Proof::AutoEncrypt) => "auto_encrypt",
            Step::CheckTokens(_) => "check",
        };
        Vec::from_iter(self.renewal.tick(&seen).iter().map(name)).join(" ")
    }

    fn after(&mut self, seconds: u64) -> String {
        self.seeing(seconds, &Observed::default())
    }

    fn handle(&mut self, event: Event) {
        self.renewal.handle(event, self.uptime);
    }

    fn grant(&mut self, token: &str) {
        let grant = grant(&self.renewal.agent, &self.authority, token, self.now_ms());
        self.handle(Event::Answered(Ok(Box::new(grant))));
    }

    fn deny(&mut self, denial: Denial) {
        self.handle(Event::Answered(Err(denial)));
    }

    /// Makes a request fail for the deleted token "a", up to the renewal.
    fn lose_token(&mut self) {
        let refused = Observed { has_refused_token: true, ..Observed::default() };
        assert_eq!(self.seeing(2, &refused), "check");
        self.handle(Event::Checked(Some(vec![TokenId("a".into())])));
        assert_eq!(self.after(0), "renew");
    }
}

#[test]
fn a_certificate_is_used_before_it_is_saved_and_saved_until_that_works() {
    let mut rig = Rig::new(false);
    assert_eq!(rig.after(999), "check");
    assert_eq!(rig.after(1), "renew");
    rig.grant("a");
    assert_eq!(rig.after(0), "use save");
    for pause in [1, 2, 4, 8, 16, 16] {
        rig.handle(Event::Saved(false));
        assert_eq!([rig.after(pause - 1), rig.after(1)], ["", "save"]);
    }
    // The disk stalls, and the next renewal doesn't wait for it.
    assert_eq!(rig.after(1000), "renew");
    rig.grant("a");
    assert_eq!(rig.after(0), "use");
    rig.handle(Event::Saved(true));
    assert_eq!(rig.after(0), "save");
    rig.handle(Event::Saved(true));
    assert!(rig.renewal.is_saved());
}

#[test]
fn a_server_signs_without_a_leader_and_announces_only_saved_roots() {
    let mut rig = Rig::new(true);
    assert_eq!(rig.after(1000), "use save check");
    rig.handle(Event::Saved(true));

    let (first, second) =
        (rig.authority.clone(), roots::rotate(Some(&rig.authority), NOW).unwrap());
    let applied = |authority| Observed {
        state: Some(ServerState { authority: Some(authority), ..ServerState::default() }),
        ..Observed::default()
    };
    let holds =
        |rig: &Rig| roots::holds_rotation(&second.roots, Some(rig.renewal.announced_roots()));
    assert_eq!(rig.seeing(1, &applied(&second)), "use save");
    rig.handle(Event::Saved(false));
    assert!(holds(&rig) && roots::holds_rotation(&second.roots, None));
    assert_eq!(rig.seeing(1, &applied(&second)), "save");
    rig.handle(Event::Saved(true));
    assert!(!holds(&rig));
    // The log is replayed.
    assert_eq!(rig.seeing(1, &applied(&first)), "");
}

#[test]
fn a_chain_leads_to_each_trusted_root() {
    let first = roots::rotate(None, NOW).unwrap();
    let third = (0..2).fold(first.clone(), |it, _| roots::rotate(Some(&it), NOW).unwrap());
    let chain = grant(&Rig::new(true).renewal.agent, &third, "a", NOW).chain;
    let chain = wire::pem::certificates(chain.as_bytes()).unwrap();
    let known = [hash(&first.roots.all[0].certificate)];
    assert_eq!(
        roots::verify_server(&chain, &first.roots, &known, "server.dc1.consul", (NOW, true)),
        Ok(())
    );
}

#[test]
fn a_deleted_token_is_fetched_again() {
    let mut rig = Rig::new(false);
    rig.lose_token();
    // A leader of 0.4.0 repeats it.
    rig.grant("a");
    assert_eq!(rig.renewal.problem(), Some(&Problem::TokenUnknown));
    assert_eq!([rig.after(0), rig.after(1)], ["use save", "renew"]);
    rig.handle(Event::Saved(true));
    rig.grant("b");
    assert_eq!(rig.after(0), "use save");
    assert_eq!(rig.renewal.identity().node_token(), Some(&TokenId("b".into())));
    assert_eq!((rig.after(1).as_str(), rig.renewal.problem()), ("check", None));
}

#[test]
fn the_unknown_token_of_a_caller_causes_no_renewal() {
    let mut rig = Rig::new(false);
    let refused = Observed { has_refused_token: true, ..Observed::default() };
    assert_eq!([rig.seeing(1, &refused), rig.after(1)], ["", "check"]);
    rig.handle(Event::Checked(Some(Vec::new())));
    assert_eq!([rig.after(59), rig.after(1)], ["", "check"]);
}

#[test]
fn a_server_asks_the_leader_when_its_state_has_another_token() {
    let mut rig = Rig::new(true);
    let row = Enrollment { token: TokenId("b".into()), ..Enrollment::default() };
    let state = Some(ServerState { enrollment: Some(&row), ..ServerState::default() });
    let seen = Observed { state, ..Observed::default() };
    assert_eq!([rig.seeing(1, &seen), rig.seeing(3, &seen)], ["", "renew"]);
}

#[test]
fn an_unknown_node_uses_its_join_token() {
    let mut rig = Rig::new(false);
    rig.lose_token();
    rig.deny(Denial::UnknownNode);
    assert_eq!(rig.after(0), "join");
    rig.deny(Denial::Refused("the join token has expired".to_owned()));
    assert_eq!(
        rig.renewal.problem().unwrap().to_string(),
        "the cluster doesn't know this node, and the join token has expired"
    );
    assert_eq!([rig.after(0), rig.after(2)], ["", "renew"]);
    rig.deny(Denial::UnknownNode);
    assert_eq!(rig.after(0), "join");
    rig.grant("b");
    assert_eq!((rig.after(0).as_str(), rig.renewal.problem()), ("use save", None));
}

#[test]
fn a_revoked_agent_never_applies_again() {
    let mut rig = Rig::new(false);
    rig.lose_token();
    rig.deny(Denial::Revoked);
    assert_eq!([rig.after(0), rig.after(5000)], ["use save", ""]);

    let dir = tempfile::tempdir().unwrap();
    let directory = crate::directory::Directory::of(dir.path());
    directory.save_credentials(rig.renewal.credentials()).unwrap();
    let read =
        Credentials { identity: directory.load().unwrap().unwrap(), chain: directory.chain() };
    rig.renewal = Renewal::new(rig.renewal.agent.clone(), read);
    assert_eq!((rig.after(5000).as_str(), rig.renewal.problem()), ("", Some(&Problem::Revoked)));
}

#[test]
fn a_client_agent_renews_unless_a_server_announces_its_addresses() {
    for (own, announced, renews) in [
        ("old", ["new", "new"], true),
        ("", ["new", ""], true),
        ("new", ["new", "old"], false),
        ("old", ["", ""], false),
    ] {
        let list = |name: &str| Vec::from_iter(name.split_whitespace().map(str::to_owned));
        let mut rig = Rig::new(false);
        rig.renewal.credentials.identity.membership.as_mut().unwrap().cluster.addresses = list(own);
        let servers = announced
            .map(|name| Peer { addresses: addresses::tag(&list(name)), ..Peer::default() });
        let seen = Observed { now_ms: NOW, servers: &servers, ..Observed::default() };
        let steps = rig.renewal.tick(&seen);
        assert_eq!(steps.contains(&Step::Apply(Proof::Key)), renews, "{own:?}, {announced:?}");
    }
}

#[test]
fn a_server_saves_the_addresses_of_its_state() {
    let mut rig = Rig::new(true);
    let cluster =
        ClusterSettings { addresses: vec!["new".to_owned()], ..ClusterSettings::default() };
    let state = Some(ServerState { cluster: Some(&cluster), ..ServerState::default() });
    assert_eq!(rig.seeing(1, &Observed { state, ..Observed::default() }), "use save");
    assert_eq!(rig.renewal.identity().membership.as_ref().unwrap().cluster.addresses, ["new"]);
}
