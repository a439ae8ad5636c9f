//! The services of `packaging/compose/compose.yaml`. The test does what its first lines say.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;

use serde_json::Value;

use super::site::{Site, Spec};
use super::{assuming_loss, check_cluster, documents, list, recovery_key, text};

const MANIFEST: &str = include_str!("../../../../../packaging/compose/compose.yaml");
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

struct Project {
    site: Site,
    services: Value,
    /// The variable `RECIPIENT` of `.env`.
    recipient: String,
    addresses: BTreeMap<String, Ipv4Addr>,
}

impl Project {
    /// Creates the container of a service, which gets a new address unless it shares another's.
    fn up(&mut self, name: &str) {
        let service = &self.services[name];
        let get = |key: &str| &service[key];
        let interpolate = |value: &str| match value.strip_prefix("${RECIPIENT:?") {
            Some(_) => self.recipient.clone(),
            None => value.replace("$$", "$"),
        };
        let args = match get("command") {
            Value::String(line) => line.split(' ').map(interpolate).collect(),
            words => list(words).iter().map(text).map(interpolate).collect(),
        };
        let variables = get("environment").as_object().into_iter().flatten();
        let mounts = list(get("volumes")).iter().map(|it| {
            let parts = Vec::from_iter(text(it).split(':'));
            (parts[0].to_owned(), parts[1].to_owned(), parts[2..] == ["ro"])
        });
        let spec = Spec {
            args,
            env: variables.map(|(name, it)| (name.clone(), interpolate(text(it)))).collect(),
            mounts: mounts.collect(),
            is_read_only: get("read_only") == true,
            always_restarts: get("restart") == "unless-stopped",
        };
        let shared = get("network_mode").as_str().and_then(|it| it.strip_prefix("service:"));
        let address = shared.map_or_else(|| self.site.new_address(), |it| self.addresses[it]);
        self.addresses.insert(name.to_owned(), address);
        self.site.set_names(self.addresses.iter().map(|(name, it)| (*it, name.clone())));
        self.site.start(name, spec, address);
    }
}

#[test]
fn the_services_survive_restarts_new_addresses_and_the_loss_of_volumes() {
    Site::run(|site| {
        let (services, (key, recipient)) =
            (documents(&assuming_loss(MANIFEST))[0]["services"].clone(), recovery_key());
        let mut project = Project { site, services, recipient, addresses: BTreeMap::new() };
        let writes = &mut Vec::new();
        let names = Vec::from_iter(project.services.as_object().unwrap().keys().cloned());
        names.iter().for_each(|name| project.up(name));
        project.site.read_token("s1");
        check_cluster(&mut project.site, "client", writes, "created");
        let tokens = project.site.until("client", "consul join-token list");
        assert!(!tokens.contains("any"), "a join token has no limit: {tokens}");

        for server in SERVERS {
            project.site.until("client", &format!("consul operator can-stop {server}"));
            project.site.stop(server);
            project.up(server);
        }
        check_cluster(&mut project.site, "client", writes, "updated");

        names.iter().for_each(|name| project.site.kill(name));
        names.iter().for_each(|name| project.up(name));
        check_cluster(&mut project.site, "client", writes, "moved");

        project.site.kill("s1");
        project.site.lose_volume("s1");
        let create = "consul join-token create -server -uses=1 -node=s1 -address=s2 -address=s3";
        let token = project.site.until("client", create);
        fs::write(project.site.volume("server-token").join("s1"), token).unwrap();
        project.up("s1");
        project.site.until("s1", "consul kv get created && consul operator can-stop s2");
        check_cluster(&mut project.site, "client", writes, "replaced");

        for server in SERVERS {
            project.site.kill(server);
            project.site.lose_volume(server);
        }
        let file = project.site.volume("./restore").join("recovery.key");
        fs::write(&file, key).unwrap();
        SERVERS.iter().for_each(|server| project.up(server));
        project.site.read_token("s1");
        fs::remove_file(file).unwrap();
        project.up("tokens");
        check_cluster(&mut project.site, "client", writes, "rebuilt");
    });
}
