//! The files of `packaging/kubernetes` and `packaging/compose`, run with their own arguments, probes and mounts.
//!
//! No kubelet or Docker runs: `site` makes containers from namespaces. All have this test's user, and the host's libraries.

mod bucket;
mod compose;
mod kubernetes;
mod site;

use std::fs;

use serde_json::Value;

use self::site::Site;

/// Returns the documents of a file in `packaging/`, with the least delay of a recovery.
fn documents(text: &str) -> Vec<Value> {
    serde_saphyr::from_str_multiple::<Value, _>(&text.replace(r#""2m""#, r#""60s""#)).unwrap()
}

/// Returns whether to try the loss of all volumes, whose recovery begins only after a minute.
fn tries_recovery() -> bool {
    testkit::size(false, true)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Makes the secrets as the first lines of a manifest say, in the volume `secrets`. Returns the servers' name.
fn make_secrets(site: &mut Site, manifest: &str) -> String {
    let found = manifest.lines().find_map(|line| line.split_once(" setup secrets -address="));
    let (_, name) = found.unwrap();
    let dir = site.volume("secrets").to_owned();
    let mut command = harness::command(cluster::program());
    command.args(["setup", "secrets", "-address", name]).current_dir(&dir);
    let made = harness::output(&mut command).unwrap();
    assert_eq!(made.code, 0, "{}", made.err);
    let admin = fs::read_to_string(dir.join("admin.env")).unwrap();
    site.token = admin.split('\'').nth(1).unwrap().to_owned();
    name.to_owned()
}

/// Copies a file of [`make_secrets`] into a volume.
fn copy_secret(site: &mut Site, file: &str, volume: &str) {
    let source = site.volume("secrets").join(file);
    fs::copy(source, site.volume(volume).join(file)).unwrap();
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
