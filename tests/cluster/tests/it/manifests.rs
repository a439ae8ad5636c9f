//! The files of `packaging/kubernetes` and `packaging/compose`, run with their own arguments, probes and mounts.
//!
//! No kubelet or Docker runs: `site` makes containers from namespaces. All have this test's user, and the host's libraries.

mod bucket;
mod compose;
mod kubernetes;
mod site;

use serde_json::Value;

use self::site::Site;

/// Returns the documents of a file in `packaging/`.
fn documents(text: &str) -> Vec<Value> {
    serde_saphyr::from_str_multiple::<Value, _>(text).unwrap()
}

/// Returns a manifest whose rebuild waits for no heartbeat, since the tests begin it right after the loss.
fn assuming_loss(manifest: &str) -> String {
    manifest.replace("-init -restore=", "-init -assume-lost -restore=")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a new key of the backup, and its recipient.
fn recovery_key() -> (String, String) {
    let key = harness::output(harness::command(cluster::program()).args(["keygen", "-snapshot"]));
    let key = key.unwrap().out;
    let recipient = key.lines().find_map(|it| it.strip_prefix("# public key: ")).unwrap().into();
    (key, recipient)
}

/// Waits until three servers vote, a container takes a write, and that is in the backup. All earlier ones must be there.
fn check_cluster(
    site: &mut Site,
    container: &str,
    writes: &mut Vec<&'static str>,
    step: &'static str,
) {
    println!("{step}");
    writes.push(step);
    site.until(container, "consul operator raft list-peers | { n=0; while read -r l; do case $l in *true*) n=$((n+1)); esac; done; [ $n = 3 ]; }");
    site.until(
        container,
        &format!(
            "consul kv put {step} 1 && consul snapshot sync -timeout=10s && consul snapshot status"
        ),
    );
    for key in writes {
        assert_eq!(site.until(container, &format!("consul kv get {key}")), "1");
    }
}
