//! The services of `packaging/compose/compose.yaml`. The test does what its first lines say.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::Value;

use super::site::{Site, Spec};
use super::{check_cluster, copy_secret, documents, list, make_secrets, text, tries_recovery};

const MANIFEST: &str = include_str!("../../../../../packaging/compose/compose.yaml");
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

struct Project {
    site: Site,
    file: Value,
    addresses: BTreeMap<String, Ipv4Addr>,
}

impl Project {
    /// Creates the container of a service, which gets a new address.
    fn up(&mut self, name: &str) {
        let service = &self.file["services"][name];
        let secrets = format!("secrets-{name}");
        for secret in list(&service["secrets"]).iter().map(text) {
            assert_eq!(self.file["secrets"][secret]["file"], format!("secrets/{secret}"));
            copy_secret(&mut self.site, secret, &secrets);
        }
        let mut mounts = vec![(secrets, "/run/secrets".to_owned(), true)];
        for volume in list(&service["volumes"]) {
            let (volume, path) = text(volume).split_once(':').unwrap();
            mounts.push((volume.to_owned(), path.to_owned(), false));
        }
        let variables = service["environment"].as_object().into_iter().flatten();
        let spec = Spec {
            args: text(&service["command"]).split(' ').map(str::to_owned).collect(),
            env: variables.map(|(name, value)| (name.clone(), text(value).to_owned())).collect(),
            mounts,
            is_read_only: service["read_only"] == true,
            always_restarts: service["restart"] == "unless-stopped",
        };
        let address = self.site.new_address();
        self.addresses.insert(name.to_owned(), address);
        self.publish_names();
        self.site.start(name, spec, address);
    }

    fn publish_names(&self) {
        let mut names = Vec::new();
        for (name, address) in &self.addresses {
            names.push((*address, name.clone()));
            for alias in list(&self.file["services"][name]["networks"]["default"]["aliases"]) {
                names.push((*address, text(alias).to_owned()));
            }
        }
        self.site.set_names(names);
    }

    fn lose(&mut self, server: &str) {
        self.site.kill(server);
        self.site.lose_volume(server);
    }
}

#[test]
fn the_services_survive_restarts_new_addresses_and_the_loss_of_volumes() {
    Site::run(|mut site| {
        make_secrets(&mut site, MANIFEST);
        let file = documents(MANIFEST).remove(0);
        let names = Vec::from_iter(file["services"].as_object().unwrap().keys().cloned());
        let mut project = Project { site, file, addresses: BTreeMap::new() };
        let writes = &mut Vec::new();
        names.iter().for_each(|name| project.up(name));
        check_cluster(&mut project.site, "client", writes, "created");

        for server in SERVERS {
            project.site.until("client", &format!("consul operator can-stop {server}"));
            project.site.stop(server);
            project.up(server);
        }
        check_cluster(&mut project.site, "client", writes, "updated");

        names.iter().for_each(|name| project.site.kill(name));
        names.iter().for_each(|name| project.up(name));
        check_cluster(&mut project.site, "client", writes, "moved");

        project.lose("s1");
        project.up("s1");
        project.site.until("s1", "consul kv get created && consul operator can-stop s2");
        check_cluster(&mut project.site, "client", writes, "replaced");

        if tries_recovery() {
            SERVERS.iter().for_each(|server| project.lose(server));
            SERVERS.iter().for_each(|server| project.up(server));
            check_cluster(&mut project.site, "client", writes, "recovered");
        }
    });
}
