//! `drill --way-back`: the first of two datacenters loses its servers, and is rebuilt from a stale copy of one of its two stores.
//! Then the new servers are switched off, and the old ones take over again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::namespace::sh;
use harness::{Agent, retry};

use super::infrastructure::{Infrastructure, STORE};
use super::servers::Servers;
use super::terminal;
use super::writes::SettledWrites;
use crate::bench::table::Measure;
use crate::writer::Writer;

/// How long datacenters may take to meet.
const PATIENCE: Duration = Duration::from_secs(180);

pub(super) fn run(infrastructure: &Infrastructure) -> Result<Vec<Measure>> {
    let share = infrastructure.path().join("share").display().to_string();
    let allowed = format!("backup {{\n  allow = [{share:?}]\n}}\n");
    std::fs::write(infrastructure.path().join("servers.hcl"), allowed)?;
    let (mut old, web) = Servers::set_up(infrastructure)?;
    let remote = old.add_datacenter()?;
    old.run(&format!("consul snapshot configure '{share}'"))?;
    old.wait_until_backed_up()?;
    let generation = old.run("consul info | awk '$1 == \"generation\" { printf $3 }'")?;

    sh(&format!("cp -a '{share}' '{share}.stale'"))?;
    let writer = Writer::start(&web.spec, old.token(), 1);
    meet(&old, &remote).context("before the disaster")?;
    let synced = Instant::now();
    old.time_sync()?;
    let struck = Instant::now();
    old.kill()?;
    let writes = [writer.finish()?];
    sh(&format!("rm -r '{share}'; mv '{share}.stale' '{share}'"))?;

    let (mut new, mut settled) = (old.rebuild_first(1, &share)?, SettledWrites::default());
    let loss = settled.settle(&writes, &new.keys()?, Some(synced), struck)?;
    println!("rebuilt from the stale store: {loss}");
    let after_rebuild = meet(&new, &remote).context("after the rebuild")?;
    new.rebuild_others()?;
    new.wait_for_client(&web)?;
    new.kill()?;

    let began = Instant::now();
    old.boot()?;
    old.run(&format!("consul operator keep-generation {generation}"))?;
    old.wait_for_client(&web)?;
    let until_client = began.elapsed().as_secs_f64();
    let after_return = meet(&old, &remote).context("after the way back")?;
    let keys = old.keys()?;
    ensure!(
        writes.iter().flatten().all(|(key, _)| keys.contains(key)),
        "the old servers lack writes"
    );
    // The stores have the writes of both generations, so an operator has to choose.
    old.run("if consul snapshot sync; then exit 1; fi")?;
    for store in [STORE, &share] {
        old.run(&format!("consul snapshot release -owner={generation} '{store}'"))?;
    }
    terminal::run_until_it_succeeds(old.first(), "consul snapshot sync")?;
    old.wait_until_backed_up()?;
    for store in [STORE, &share] {
        old.run(&format!("consul snapshot rehearse -identity=recovery.key '{store}'"))?;
    }
    Ok(vec![
        Measure::at_most("age of the oldest lost write", "s", loss.age.as_secs_f64(), 3.0),
        Measure::info("from the rebuild until the datacenters have met", "s", after_rebuild),
        Measure::info("from the way back until the client agent writes", "s", until_client),
        Measure::info("from then until the datacenters have met", "s", after_return),
    ])
}

/// Waits until each datacenter reaches the other, and a new token works in the second and its deletion too. Returns the seconds.
fn meet(servers: &Servers<'_>, remote: &Agent) -> Result<f64> {
    let (began, first) = (Instant::now(), servers.first());
    let until = |machine: &Agent, code: &str| {
        let pause = |_: &anyhow::Error| std::thread::sleep(Duration::from_millis(250));
        retry(PATIENCE, code, || terminal::run(machine, code).inspect_err(pause))
    };
    until(first, "consul kv put -datacenter=dc2 color blue")?;
    until(remote, &format!("consul kv put -token={} -datacenter=dc1 color red", servers.token()))?;
    let met = began.elapsed().as_secs_f64();
    let token = terminal::run(
        first,
        "consul acl token create -policy-name=global-management -format=json",
    )?;
    let token: serde_json::Value = serde_json::from_str(&token)?;
    let read = format!("consul kv get -token={} color", token["SecretID"]);
    until(remote, &read)?;
    terminal::run(first, &format!("consul acl token delete -accessor-id={}", token["AccessorID"]))?;
    until(remote, &format!("if {read}; then exit 1; fi")).map(|_| met)
}
