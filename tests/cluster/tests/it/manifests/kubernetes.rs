//! The pods of `packaging/kubernetes/consul.yaml`. The test does what its first lines say.

use std::fs;
use std::net::Ipv4Addr;

use serde_json::Value;

use super::site::{HOST, Site, Spec};
use super::{assuming_loss, bucket, check_cluster, documents, list, recovery_key, text};

const MANIFEST: &str = include_str!("../../../../../packaging/kubernetes/consul.yaml");
const PODS: [&str; 3] = ["consul-0", "consul-1", "consul-2"];

struct StatefulSet {
    site: Site,
    spec: Value,
    /// The secret `consul-backup`.
    backup: Vec<(String, String)>,
    addresses: [Ipv4Addr; 3],
}

impl StatefulSet {
    fn container(&self) -> &Value {
        &self.spec["template"]["spec"]["containers"][0]
    }

    /// Creates a pod, which gets a new address.
    fn create(&mut self, pod: usize) {
        self.addresses[pod] = self.site.new_address();
        let known = self.addresses.into_iter().filter(|it| !it.is_unspecified());
        self.site.set_names(known.map(|it| (it, text(&self.spec["serviceName"]).to_owned())));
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
                Some(volume) if volume["emptyDir"].is_null() => {
                    text(&volume["secret"]["secretName"]).to_owned()
                }
                Some(_) | None => format!("{}-{}", text(&it["name"]), PODS[pod]),
            };
            (volume, text(&it["mountPath"]).to_owned(), it["readOnly"] == true)
        });
        let spec = Spec {
            args: list(&container["args"]).iter().map(|it| text(it).to_owned()).collect(),
            env: variables.chain(self.backup.clone()).collect(),
            mounts: mounts.collect(),
            is_read_only: container["securityContext"]["readOnlyRootFilesystem"] == true,
            always_restarts: true,
        };
        self.site.start(PODS[pod], spec, self.addresses[pod]);
    }

    /// Waits until a pod passes its probes. Like a kubelet, it verifies no certificate.
    fn wait_until_ready(&mut self, pod: usize) {
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let get = &self.container()[probe]["httpGet"];
            let mut ports = list(&self.container()["ports"]).iter();
            let port = &ports.find(|it| it["name"] == get["port"]).unwrap()["containerPort"];
            let (scheme, path) = (text(&get["scheme"]), text(&get["path"]));
            let url = format!("{scheme}://{}:{port}{path}", self.addresses[pod]);
            self.curl(&["--insecure", &url]);
        }
    }

    fn curl(&mut self, arguments: &[&str]) {
        self.site.until_succeeds(&arguments.join(" "), |_| {
            let mut curl = harness::command("curl");
            curl.args(["-fsS", "--noproxy", "*", "--max-time", "4"]).args(arguments);
            curl
        });
    }

    /// Has a ready pod make a join token, and puts it into its secret.
    fn replace_join_token(&mut self, pod: usize) {
        let mut comments = MANIFEST.lines().filter_map(|it| it.strip_prefix("#   admin "));
        let command = comments.find_map(|it| it.strip_suffix(" > token")).unwrap();
        let token = self.site.until(PODS[pod], &format!("consul {command}"));
        let new = self.site.volume("consul-join").join("new");
        fs::write(&new, token).unwrap();
        fs::rename(&new, new.with_file_name("token")).unwrap();
    }

    fn check(&mut self, writes: &mut Vec<&'static str>, step: &'static str) {
        (0..PODS.len()).for_each(|pod| self.wait_until_ready(pod));
        check_cluster(&mut self.site, PODS[0], writes, step);
    }
}

#[test]
fn the_pods_survive_restarts_new_addresses_and_the_loss_of_volumes() {
    Site::run(|site| {
        let (bucket, (key, recipient)) = (bucket::start(HOST), recovery_key());
        let backup = [
            ("STORE", "s3://bucket/prod"),
            ("RECIPIENT", &recipient),
            ("AWS_S3_ENDPOINT", &bucket.url()),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec();
        let found =
            documents(&assuming_loss(MANIFEST)).into_iter().find(|it| it["kind"] == "StatefulSet");
        let (spec, addresses) = (found.unwrap()["spec"].clone(), [Ipv4Addr::UNSPECIFIED; 3]);
        let (mut set, writes) = (StatefulSet { site, spec, backup, addresses }, &mut Vec::new());
        (0..3).for_each(|pod| set.create(pod));
        set.wait_until_ready(0);
        set.site.read_token(PODS[0]);
        set.replace_join_token(0);
        set.check(writes, "created");

        let root = set.site.volume("data-consul-0").join("identity/ca.pem");
        for name in ["consul", "consul.space.svc", "consul.space.svc.cluster.local"] {
            let resolve = format!("{name}:8501:{}", set.addresses[1]);
            let url = format!("https://{name}:8501/v1/status/leader");
            set.curl(&["--cacert", root.to_str().unwrap(), "--resolve", &resolve, &url]);
        }

        // It needs temporary files, and the root is read-only.
        let variables = set.backup.iter().map(|(name, value)| format!("export {name}='{value}'; "));
        let rehearse = format!("echo '{key}' | consul snapshot rehearse -identity=- $STORE");
        set.site.until(PODS[1], &(String::from_iter(variables) + &rehearse));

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
        set.replace_join_token(1);
        set.check(writes, "replaced");

        for pod in PODS {
            set.site.kill(pod);
            set.site.lose_volume(&format!("data-{pod}"));
        }
        let file = set.site.volume("consul-restore").join("recovery.key");
        fs::write(&file, key).unwrap();
        (0..3).for_each(|pod| set.create(pod));
        set.wait_until_ready(0);
        fs::remove_file(file).unwrap();
        set.replace_join_token(0);
        set.check(writes, "rebuilt");
    });
}
