//! Runs the commands of each guide on machines that are made of namespaces. `guides/README.md` describes how.

use std::fs;
use std::path::{Path, PathBuf};

use cluster::{in_namespaces, program, tool};

/// The programs that the runner and most pages need.
const TOOLS: [&str; 7] = ["curl", "dig", "jq", "perl", "ip", "nsenter", "chroot"];

/// Fails if the kernel can't connect machines.
const PROBE: &str =
    "ip link add switch type bridge; ip link add name a master switch type veth peer name b";

/// The bucket of the manual, and the shared directory that stands in for it. `cargo xtask drill` uses a real bucket.
const BUCKET: &str = "s3://backups/prod";
const SHARE: &str = "/mnt/backups";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn runner_file(name: &str) -> PathBuf {
    repository().join("tests/cluster/tests/it/guides").join(name)
}

/// Runs the page at this path, and returns whether it has passed, with the runner's report.
fn run(path: &str, read: &dyn Fn(&str) -> String) -> (bool, String) {
    let script = manual::guide::script(path, read).unwrap_or_else(|error| panic!("{error}"));
    let dir = tempfile::tempdir().unwrap();
    let (file, log) = (dir.path().join("page.sh"), dir.path().join("report"));
    fs::write(&file, script).unwrap();
    let report = fs::File::create(&log).unwrap();
    let mut shell = harness::command("bash");
    shell.arg(runner_file("runner.sh")).arg(file).current_dir(dir.path()).env("CONSUL", program());
    let status = shell.stderr(report.try_clone().unwrap()).stdout(report).status().unwrap();
    (status.success(), String::from_utf8_lossy(&fs::read(log).unwrap()).into_owned())
}

/// Calls `test` in namespaces of its own, unless a program is missing.
fn with_machines(tools: &[&str], test: impl FnOnce()) {
    if TOOLS.iter().chain(tools).all(|name| tool(name).is_some()) {
        in_namespaces(PROBE, test);
    }
}

fn check_page(path: &str, tools: &[&str]) {
    with_machines(tools, || {
        let read = |path: &str| {
            fs::read_to_string(repository().join(path)).expect(path).replace(BUCKET, SHARE)
        };
        let (has_passed, report) = run(path, &read);
        println!("{report}");
        assert!(has_passed, "the commands of {path} don't work");
    });
}

/// Defines a test for each page, which may name further programs that it needs.
macro_rules! pages {
    ($($name:ident: $path:literal $(with [$($tool:literal),+])?,)*) => {
        const PAGES: &[&str] = &[$($path),*];
        $(
            #[test]
            fn $name() {
                check_page(concat!("docs/", $path), &[$($($tool),+)?]);
            }
        )*
    };
}

pages! {
    readme: "../README.md",
    install: "start/install.md",
    getting_started: "start/getting-started.md",
    uninstall: "start/uninstall.md",

    deploy: "guides/deploy.md" with ["haproxy", "dnsmasq", "prometheus"],
    checks: "guides/checks.md",
    resolver: "guides/resolver.md" with ["dnsmasq", "unbound"],
    containers: "guides/containers.md" with ["dnsmasq"],
    keys: "guides/keys.md",
    consul_template: "guides/consul-template.md",
    outages: "guides/outages.md",
    locks: "guides/locks.md",
    patroni: "guides/patroni.md",
    watches: "guides/watches.md",
    events: "guides/events.md",
    prepared_queries: "guides/prepared-queries.md",
    rust_client: "guides/rust-client.md",
    dns: "reference/dns.md",

    production: "guides/production.md",
    single_server: "guides/single-server.md",
    automation: "guides/automation.md",
    kubernetes: "guides/kubernetes.md",
    regions: "guides/regions.md",
    machines: "guides/cluster.md",
    stolen_server: "guides/stolen-server.md",
    datacenters: "guides/datacenters.md",
    monitoring: "guides/monitoring.md" with ["prometheus"],

    acl: "guides/acl.md",
    logins: "guides/logins.md" with ["openssl"],
    console: "guides/console.md",
    http_api: "reference/http-api.md",

    undo: "guides/undo.md",
    backup: "guides/backup.md",
    bucket: "guides/bucket.md",
    recover: "guides/recover.md",
    recover_taken_over: "guides/recover-taken-over.md",
    troubleshooting: "guides/troubleshooting.md",
    repair: "guides/repair.md",
    snapshots: "reference/restore.md",
    snapshot_agent: "reference/snapshot-agent.md",
    rebuild: "../tests/cluster/tests/it/guides/rebuild.md",

    upgrades: "guides/upgrades.md",
    migrate: "coming-from-consul/migrate.md",
}

#[test]
fn each_guide_has_a_test() {
    for folder in ["start", "guides"] {
        for entry in fs::read_dir(repository().join("docs").join(folder)).unwrap() {
            let page = format!("{folder}/{}", entry.unwrap().file_name().display());
            assert!(PAGES.contains(&page.as_str()), "add {page} to the list in {}", file!());
        }
    }
}

#[test]
fn outputs_are_compared_without_what_varies() {
    for (shown, printed, is_same) in [
        ("web1  10.0.0.1:8301  alive", "web1 10.0.0.11:8301 alive\n", true),
        ("at 2026-01-02T03:04:05Z, 980ms ago", "at 2027-11-12T13:14:15.5Z, 1m2s ago", true),
        ("ID: 3f2a…", "ID: 0b5ee1c8-54a2-4f0e-9d27-aaaaaaaaaaaa", true),
        ("a\n…\nd (…)", "a\nb\nc\nd (e)", true),
        ("a\n…", "a", true),
        ("web1 alive", "web2 alive", false),
        ("Node Status", "Node Status Type", false),
        ("a …", "a b\nc", false),
        ("a.c [x]", "abc x", false),
        ("a", "", false),
    ] {
        let mut shell = harness::command("bash");
        shell.args(["-c", r#". "$0" && matches "$1" "$2""#]).arg(runner_file("output.sh"));
        let status = shell.args([shown, printed]).env("LC_ALL", "C.UTF-8").status().unwrap();
        assert_eq!(status.success(), is_same, "{shown:?} and {printed:?}");
    }
}

/// Each case has its own test, since a run leaves its network behind.
macro_rules! failures {
    ($($name:ident: $page:literal => $report:literal,)*) => {$(
        #[test]
        fn $name() {
            with_machines(&[], || {
                let read = |_: &str| concat!("<!-- test start: empty -->\n", $page).to_owned();
                let (has_passed, report) = run("page.md", &read);
                assert!(!has_passed && report.contains("FAILED at page.md:2"), "{report}");
                assert!(report.contains($report), "{report}");
            });
        }
    )*};
}

failures! {
    a_failing_command_fails_its_page: "```sh on=a\nfalse\ntrue\n```" => "status is 1, not 0",
    only_the_last_command_may_fail: "```sh on=a exit=1\nfalse\nfalse\n```" => "before the last",
    a_stale_output_fails_its_page: "```sh on=a\necho new\n```\n```text output\nold\n```" => "< old",
    a_failing_assertion_fails_its_page: "<!-- test: on a 'prints x echo y; true' -->" => "/x/",
}
