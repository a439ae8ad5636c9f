//! The pods of `packaging/kubernetes/consul.yaml`. The test does what its first lines say.

use std::fs;
use std::net::Ipv4Addr;

use serde_json::Value;

use super::site::{HOST, Site, Spec};
use super::{
    bucket, check_cluster, copy_secret, documents, list, make_secrets, text, tries_recovery,
};

const MANIFEST: &str = include_str!("../../../../../packaging/kubernetes/consul.yaml");
const PODS: [&str; 3] = ["consul-0", "consul-1", "consul-2"];

struct StatefulSet {
    site: Site,
    spec: Value,
    /// The name of the headless service, which the tokens have.
    name: String,
    /// The secret `consul-backup`.
    backup: Vec<(String, String)>,
    addresses: [Ipv4Addr; 3],
}

/// Replaces each `$(NAME)`, as a kubelet does in a container's arguments.
fn expand(word: &str, variables: &[(String, String)]) -> String {
    let mut word = word.to_owned();
    for (name, value) in variables {
        word = word.replace(&format!("$({name})"), value);
    }
    word
}

impl StatefulSet {
    fn container(&self) -> &Value {
        &self.spec["template"]["spec"]["containers"][0]
    }

    /// Creates a pod, which gets a new address.
    fn create(&mut self, pod: usize) {
        self.addresses[pod] = self.site.new_address();
        let known = self.addresses.into_iter().filter(|it| !it.is_unspecified());
        self.site.set_names(known.map(|it| (it, self.name.clone())));
        let container = self.container();
        assert_eq!(container["envFrom"][0]["secretRef"]["name"], "consul-backup");
        let variables = list(&container["env"]).iter().map(|it| {
            let value = match text(&it["valueFrom"]["fieldRef"]["fieldPath"]) {
                "metadata.name" => PODS[pod].to_owned(),
                "metadata.namespace" => "space".to_owned(),
                "status.podIP" => self.addresses[pod].to_string(),
                other => panic!("unknown field {other}"),
            };
            (text(&it["name"]).to_owned(), value)
        });
        let mounts = list(&container["volumeMounts"]).iter().map(|it| {
            let mut volumes = list(&self.spec["template"]["spec"]["volumes"]).iter();
            let volume = match volumes.find(|volume| volume["name"] == it["name"]) {
                Some(volume) if volume["secret"].is_object() => {
                    text(&volume["secret"]["secretName"]).to_owned()
                }
                Some(volume) if volume["configMap"].is_object() => {
                    text(&volume["configMap"]["name"]).to_owned()
                }
                Some(_) | None => format!("{}-{}", text(&it["name"]), PODS[pod]),
            };
            (volume, text(&it["mountPath"]).to_owned(), it["readOnly"] == true)
        });
        let env = Vec::from_iter(variables.chain(self.backup.clone()));
        let spec = Spec {
            args: list(&container["args"]).iter().map(|word| expand(text(word), &env)).collect(),
            env,
            mounts: mounts.collect(),
            is_read_only: container["securityContext"]["readOnlyRootFilesystem"] == true,
            always_restarts: true,
        };
        self.site.start(PODS[pod], spec, self.addresses[pod]);
    }

    /// Waits until a pod passes its probe. Like a kubelet, it verifies no certificate.
    fn wait_until_ready(&mut self, pod: usize) {
        let get = &self.container()["readinessProbe"]["httpGet"];
        let mut ports = list(&self.container()["ports"]).iter();
        let port = &ports.find(|port| port["name"] == get["port"]).unwrap()["containerPort"];
        let (scheme, path) = (text(&get["scheme"]), text(&get["path"]));
        let url = format!("{scheme}://{}:{port}{path}", self.addresses[pod]);
        self.curl(&["--insecure", &url]);
    }

    fn curl(&mut self, arguments: &[&str]) {
        self.site.until_succeeds(&arguments.join(" "), |_| {
            let mut curl = harness::command("curl");
            curl.args(["-fsS", "--noproxy", "*", "--max-time", "4"]).args(arguments);
            curl
        });
    }

    fn check(&mut self, writes: &mut Vec<&'static str>, step: &'static str) {
        (0..PODS.len()).for_each(|pod| self.wait_until_ready(pod));
        check_cluster(&mut self.site, PODS[0], writes, step);
    }
}

#[test]
fn the_pods_survive_restarts_new_addresses_and_the_loss_of_volumes() {
    Site::run(|mut site| {
        let bucket = bucket::start(HOST);
        let backup = [
            ("STORE", "s3://bucket/prod"),
            ("AWS_S3_ENDPOINT", &bucket.url()),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec();
        let name = make_secrets(&mut site, MANIFEST);
        for file in ["server.token", "recovery.key"] {
            copy_secret(&mut site, file, "consul-server");
        }
        let documents = documents(MANIFEST);
        let of_kind = |kind: &str| documents.iter().find(|found| found["kind"] == kind).unwrap();
        let map = of_kind("ConfigMap");
        for (file, content) in map["data"].as_object().unwrap() {
            let path = site.volume(text(&map["metadata"]["name"])).join(file);
            fs::write(path, text(content)).unwrap();
        }
        let spec = of_kind("StatefulSet")["spec"].clone();
        let addresses = [Ipv4Addr::UNSPECIFIED; 3];
        let mut set = StatefulSet { site, spec, name, backup, addresses };
        let writes = &mut Vec::new();

        // A server that waits for the others is not ready. They must be created and find it, and nothing may restart it.
        let headless = of_kind("Service");
        assert_eq!(set.name, format!("{}.consul.svc", text(&headless["metadata"]["name"])));
        assert_eq!(headless["spec"]["publishNotReadyAddresses"], true);
        assert_eq!(set.spec["podManagementPolicy"], "Parallel");
        for probe in ["startupProbe", "livenessProbe"] {
            assert!(set.container()[probe].is_null(), "{probe}");
        }
        (0..3).for_each(|pod| set.create(pod));
        set.check(writes, "created");

        let root = set.site.volume("data-consul-0").join("identity/ca.pem");
        for name in ["consul", "consul.space.svc", "consul.space.svc.cluster.local"] {
            let resolve = format!("{name}:8501:{}", set.addresses[1]);
            let url = format!("https://{name}:8501/v1/status/leader");
            set.curl(&["--cacert", root.to_str().unwrap(), "--resolve", &resolve, &url]);
        }

        // It needs temporary files, and the root is read-only.
        let variables = set.backup.iter().map(|(name, value)| format!("export {name}='{value}'; "));
        let rehearse = "consul snapshot rehearse -identity=/consul/secrets/recovery.key $STORE";
        set.site.until(PODS[1], &(String::from_iter(variables) + rehearse));

        // Kubernetes' own update of parallel pods doesn't wait for a server that is down.
        assert_eq!(set.spec["updateStrategy"]["type"], "OnDelete");
        for pod in (0..3).rev() {
            set.site.until(PODS[1], &format!("consul operator can-stop {}", PODS[pod]));
            set.site.stop(PODS[pod]);
            set.create(pod);
            set.wait_until_ready(pod);
        }
        set.check(writes, "updated");

        PODS.iter().for_each(|pod| set.site.kill(pod));
        (0..3).for_each(|pod| set.create(pod));
        set.check(writes, "moved");

        set.site.kill(PODS[0]);
        set.site.lose_volume("data-consul-0");
        set.create(0);
        set.check(writes, "replaced");

        if tries_recovery() {
            for pod in PODS {
                set.site.kill(pod);
                set.site.lose_volume(&format!("data-{pod}"));
            }
            (0..3).for_each(|pod| set.create(pod));
            set.check(writes, "recovered");
        }
    });
}
