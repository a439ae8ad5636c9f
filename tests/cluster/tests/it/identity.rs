//! Clusters with their own authority, and logins. Each test is a shell script in a network namespace, in which the
//! addresses of loopback stand for machines; `identity/prelude.sh` has its functions.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;

use cluster::{in_namespaces, program, tool};
use fakes::http::{MockServer, Response};

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn run(script: &str) {
    run_after(String::new, script);
}

/// `prepare` runs in the namespace, and returns lines that precede the script.
fn run_after(prepare: fn() -> String, script: &str) {
    if !["curl", "dig", "jq", "openssl"].iter().all(|name| tool(name).is_some()) {
        return;
    }
    in_namespaces("true", || {
        let dir = tempfile::tempdir().unwrap();
        let script = read("tests/it/identity/prelude.sh") + &prepare() + script;
        let mut shell = harness::command("bash");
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

scripts!(joining, moving, renewal, upkeep, disaster, rebuild, new_key, datacenters, logins);

scripts!(intrusion, stores, sharing, apart, setup);

scripts!(retired_key, exclusions, unmounted, configured);
scripts!(reports);
scripts!(sources);
scripts!(gossip_key);
scripts!(tokens);
scripts!(eviction);
scripts!(lasting);
scripts!(copies);
scripts!(listeners);
scripts!(setup_lasting);
scripts!(unattended, survivors);

/// Relays `RELAY_PORT` to the server port, but hangs up on our protocol for certificates, as HashiCorp's servers do.
fn relay_like_hashicorp() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let relay = |agent: TcpStream| -> io::Result<()> {
        let mut first = [0];
        if agent.peek(&mut first)? == 0 || first == *b"E" {
            return Ok(());
        }
        let server = TcpStream::connect("127.0.0.1:8300")?;
        for (mut from, mut to) in [(agent.try_clone()?, server.try_clone()?), (server, agent)] {
            std::thread::spawn(move || {
                (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write))
            });
        }
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().for_each(|it| drop(it.and_then(relay))));
    format!("RELAY_PORT={port}\n")
}

#[test]
fn auto_encrypt() {
    run_after(relay_like_hashicorp, &read("tests/it/identity/auto_encrypt.sh"));
}

/// Serves S3 at `ENDPOINT`. The bucket `denied` rejects the key, and any other lists nothing and takes every write.
fn serve_buckets() -> String {
    let server = MockServer::start(|request| {
        if request.target.starts_with("/denied") {
            Response::status(403, "<Error><Code>SignatureDoesNotMatch</Code></Error>")
        } else if request.method == "GET" {
            Response::status(200, "<ListBucketResult></ListBucketResult>")
        } else {
            Response::with_headers(200, &[("ETag", "\"1\"")], b"")
        }
    });
    let line = format!("ENDPOINT={}\n", server.url());
    // It serves until the process ends.
    std::mem::forget(server);
    line
}

#[test]
fn setup_bucket() {
    run_after(serve_buckets, &read("tests/it/identity/setup_bucket.sh"));
}
