//! Prints the healthy instances of a service, and again whenever they change.
//!
//! ```sh
//! cargo run -p client --example watch_service -- web [ADDRESS]
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use std::error::Error;

use client::{Client, Config, Plan, ServiceEntry, Watch, Watched};
use serde_json::Map;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let service = arguments.next().ok_or("usage: watch_service SERVICE [ADDRESS]")?;
    let client = Client::new(Config {
        address: arguments.next().map(|text| text.parse()).transpose()?.unwrap_or_default(),
        token: std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default(),
        ..Config::default()
    })?;

    // The parameters are those of a watch in an agent's configuration.
    let plan = Plan::parse(Map::from_iter([
        ("type".into(), "service".into()),
        ("service".into(), service.into()),
        ("passingonly".into(), true.into()),
    ]))?;
    let mut watch = Watch::new(client, plan);
    loop {
        match watch.next().await {
            Ok(change) => {
                if let Watched::Instances(instances) = &*change.value {
                    let endpoints: Vec<String> = instances.iter().map(endpoint).collect();
                    println!("index {}: {endpoints:?}", change.index);
                }
            }
            // The next call waits before it tries again.
            Err(failure) => eprintln!("{failure}"),
        }
    }
}

/// Returns the host and port of an instance. One without an address of its own has that of its node.
fn endpoint(ServiceEntry { node, service, .. }: &ServiceEntry) -> String {
    let host = if service.address.is_empty() { &node.address } else { &service.address };
    let port = service.port;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
