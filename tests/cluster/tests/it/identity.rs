//! Clusters with their own authority, and logins. Each test is a shell script in a network namespace, in which the
//! addresses of loopback stand for machines; `identity/prelude.sh` has its functions.

use std::path::Path;
use std::process::Command;

use cluster::{in_namespaces, program, tool};
use manual::Item;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn run(script: &str) {
    if !["curl", "dig", "jq", "openssl"].iter().all(|name| tool(name).is_some()) {
        return;
    }
    in_namespaces("true", || {
        let dir = tempfile::tempdir().unwrap();
        let script = read("tests/it/identity/prelude.sh") + script;
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]).current_dir(dir.path()).env("CONSUL", program());
        shell.env("FIXTURES", Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures"));
        let output = shell.output().unwrap();
        let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(output.status.success(), "{out}\n{errors}");
    });
}

/// Defines a test for each script.
macro_rules! scripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            run(&read(concat!("tests/it/identity/", stringify!($name), ".sh")));
        }
    )*};
}

scripts!(joining, renewal, disaster, datacenters, auto_encrypt, logins);

/// Runs each block `sh on=MACHINE` of the page. The machines share a directory, in place of `scp`.
#[test]
fn the_commands_of_run_in_production_work() {
    let (page, mut script) =
        (read("../../docs/guides/production.md"), read("tests/it/identity/page.sh"));
    let mut blocks = 0;
    for item in manual::items(&page) {
        if let Item::Block { info, code } = item
            && let Some(machine) = info.strip_prefix("sh on=")
        {
            script += &format!("machine {machine}\n{}\n", code.replace("/var/lib/consul", "$DATA"));
            blocks += 1;
        }
    }
    assert!(blocks >= 7, "the page has {blocks} blocks");
    run(&(script + "check_outcome\n"));
}
