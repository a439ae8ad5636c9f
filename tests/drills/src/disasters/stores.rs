//! `drill --stores`: a cluster backs up to a share and to two buckets in different regions, of which each in turn hangs, fills up
//! and loses its credentials. Then it loses all servers three times, and is rebuilt from each store.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::namespace::sh;
use harness::{Agent, Process, Signal, TIMEOUT, retry};
use serde_json::Value;

use super::gate::{Fault, Gate};
use super::infrastructure::{self, Infrastructure, KEYS, request};
use super::servers::Servers;
use super::writes::SettledWrites;
use crate::bench::table::Measure;
use crate::writer::Writer;

/// Where rclone and SeaweedFS listen, behind their relays.
pub(super) const RCLONE: &str = "127.0.0.1:9100";
const SEAWEED: &str = "127.0.0.1:8333";
const SEAWEED_GATE: &str = "10.99.0.1:9001";

/// The time between snapshots. Each fault lasts longer, so that one meets it.
const INTERVAL: Duration = Duration::from_secs(45);

/// How long a verdict may take.
const PATIENCE: Duration = Duration::from_secs(150);

struct Stores<'a> {
    infrastructure: &'a Infrastructure,
    /// The share, rclone's bucket and that of SeaweedFS.
    urls: [String; 3],
    /// The small file system behind the share, and the process that serves it.
    disk: PathBuf,
    share: Process,
    gates: [Gate; 2],
    /// The key of each bucket in the credentials file.
    keys: [&'static str; 2],
    _seaweed: Process,
}

/// In seconds.
#[derive(Default)]
struct Times {
    delays: Vec<f64>,
    recoveries: Vec<f64>,
    /// The latencies of writes with healthy stores, and while one hangs.
    writes: [Vec<f64>; 2],
}

pub(super) fn run(infrastructure: &Infrastructure) -> Result<Vec<Measure>> {
    let mut stores = Stores::start(infrastructure)?;
    let (mut servers, web) = Servers::set_up(infrastructure)?;
    let [share, _, seaweed] = &stores.urls;
    let configure = format!("consul snapshot configure -interval={INTERVAL:?} {share} '{seaweed}'");
    // SeaweedFS takes its time for the first objects.
    retry(TIMEOUT, "each server can write to each store", || {
        let tested = servers.run(&configure)?;
        ensure!(tested.matches(" can write to ").count() == 9, "{tested}");
        Ok(())
    })?;
    let (mut times, mut settled) = (Times::default(), SettledWrites::default());
    for at in 0..3 {
        stores.wait_until_backed_up(&servers)?;
        let writer = Writer::start(&web.spec, servers.token(), at);
        for fault in [Fault::Hang, Fault::Full, Fault::Denied(KEYS[0])] {
            let outage = stores.outage(at, fault, &servers, &web, &mut times);
            outage.with_context(|| format!("{}, {fault:?}", stores.urls[at]))?;
        }
        let synced = Instant::now();
        servers.time_sync()?;
        let struck = Instant::now();
        servers.kill()?;
        let writes = [writer.finish()?];
        servers = servers.rebuild_first(at + 1, &stores.urls[at])?;
        let loss = settled.settle(&writes, &servers.keys()?, Some(synced), struck)?;
        println!("rebuilt from {}: {loss}", stores.urls[at]);
        servers.rebuild_others()?;
        servers.wait_for_client(&web)?;
    }
    stores.wait_until_backed_up(&servers)?;
    let worst = |times: &[f64]| times.iter().copied().fold(0.0, f64::max);
    let [healthy, hanging] = times.writes.map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() * 99 / 100] * 1e3
    });
    Ok(vec![
        Measure::at_most(
            "delay of a healthy store while another fails, worst",
            "s",
            worst(&times.delays),
            3.0,
        ),
        Measure::at_most(
            "from a mended cause to a good verdict, worst",
            "s",
            worst(&times.recoveries),
            45.0,
        ),
        Measure::info("p99 of a PUT with healthy stores", "ms", healthy),
        Measure::at_most("p99 of a PUT while a store hangs", "ms", hanging, healthy * 1.5),
    ])
}

fn start_seaweed(folder: &Path) -> Result<Process> {
    let keys = KEYS.map(|it| serde_json::json!({"accessKey": it, "secretKey": it}));
    let config = serde_json::json!({"identities": [{"name": "drill", "credentials": keys, "actions": ["Admin"]}]});
    std::fs::create_dir(folder)?;
    std::fs::write(folder.join("s3.json"), config.to_string())?;
    let mut weed = harness::command("weed");
    weed.args([
        "server",
        "-ip=127.0.0.1",
        "-dir=.",
        "-master.volumeSizeLimitMB=64",
        "-volume.max=99",
        "-s3",
        "-s3.config=s3.json",
    ]);
    let weed = Process::try_start(weed.current_dir(folder), folder.join("weed.log"))
        .context("SeaweedFS is required")?;
    retry(TIMEOUT, "a bucket of SeaweedFS", || {
        let _exists = infrastructure::put(&format!("http://{SEAWEED}/south"), "");
        infrastructure::put(&format!("http://{SEAWEED}/south/object"), "ready")
    })?;
    Ok(weed)
}

fn verdict(servers: &Servers<'_>) -> Result<Value> {
    std::thread::sleep(Duration::from_millis(100));
    Ok(request(&servers.first().spec, servers.token(), "GET", "/v1/operator/backup")?.json())
}

fn destinations(verdict: &Value) -> impl Iterator<Item = &Value> {
    verdict["Destinations"].as_array().into_iter().flatten()
}

fn time_writes(web: &Agent, token: &str, times: &mut Vec<f64>) -> Result<()> {
    for _ in 0..500 {
        let start = Instant::now();
        request(&web.spec, token, "PUT", "/v1/kv/timed")?;
        times.push(start.elapsed().as_secs_f64());
    }
    Ok(())
}

impl<'a> Stores<'a> {
    fn start(infrastructure: &'a Infrastructure) -> Result<Self> {
        let [disk, mount] = ["disk", "share"].map(|it| infrastructure.path().join(it));
        sh(&format!(
            "mkdir '{0}' '{1}'; mount -t tmpfs -o size=64m disk '{0}'",
            disk.display(),
            mount.display()
        ))?;
        std::fs::create_dir(disk.join("prod"))?;
        let mut rclone = harness::command("rclone");
        let share = Process::try_start(
            rclone.arg("mount").arg(&disk).arg(&mount),
            infrastructure.path().join("share.log"),
        )?;
        retry(TIMEOUT, "a mount of FUSE", || mount.join("prod").metadata())
            .with_context(|| share.log())?;
        let seaweed = format!(
            "s3://south/prod?endpoint=http://{SEAWEED_GATE}&profile=south&region=ap-south-1"
        );
        let urls =
            [mount.join("prod").display().to_string(), infrastructure::STORE.to_owned(), seaweed];
        std::fs::write(
            infrastructure.path().join("servers.hcl"),
            format!("backup {{\n  allow = {urls:?}\n}}\n"),
        )?;
        let _seaweed = start_seaweed(&infrastructure.path().join("seaweed"))?;
        let gates = [
            Gate::start(infrastructure::S3, RCLONE, "eu-west-1")?,
            Gate::start(SEAWEED_GATE, SEAWEED, "ap-south-1")?,
        ];
        Ok(Self { infrastructure, urls, disk, share, gates, keys: [KEYS[0]; 2], _seaweed })
    }

    /// Starts or mends a fault. A bucket's old key stays refused, and the credentials file gets a new one.
    fn set(&mut self, at: usize, fault: Fault, is_on: bool) -> Result<()> {
        let disk = self.disk.display();
        match (at.checked_sub(1), fault, is_on) {
            (Some(bucket), Fault::Denied(_), false) => {
                self.keys[bucket] = KEYS[1];
                self.infrastructure.write_credentials(self.keys)
            }
            (Some(bucket), ..) => self.gates[bucket].set(is_on.then_some(fault)),
            (None, Fault::Hang, _) => {
                self.share.signal(if is_on { Signal::STOP } else { Signal::CONT })
            }
            (None, Fault::Full, true) => {
                sh(&format!("cat /dev/zero > '{disk}/other' 2> /dev/null || true"))
            }
            (None, Fault::Full, false) => sh(&format!("rm '{disk}/other'")),
            (None, Fault::Denied(_), _) => {
                let remount =
                    format!("mount -o remount,{} '{disk}'", if is_on { "ro" } else { "rw" });
                retry(TIMEOUT, &remount, || sh(&remount))
            }
        }
    }

    fn wait_until_backed_up(&self, servers: &Servers<'_>) -> Result<()> {
        retry(PATIENCE, "a good verdict on all stores", || {
            let verdict = verdict(servers)?;
            ensure!(
                verdict["State"] == "ok" && destinations(&verdict).count() == self.urls.len(),
                "{verdict}"
            );
            Ok(())
        })
    }

    fn outage(
        &mut self,
        at: usize,
        fault: Fault,
        servers: &Servers<'_>,
        web: &Agent,
        times: &mut Times,
    ) -> Result<()> {
        let (url, token) = (self.urls[at].clone(), servers.token());
        if fault == Fault::Hang {
            time_writes(web, token, &mut times.writes[0])?;
        }
        self.set(at, fault, true)?;
        let (began, mut is_blamed) = (Instant::now(), false);
        if fault == Fault::Hang {
            time_writes(web, token, &mut times.writes[1])?;
        }
        while !is_blamed || began.elapsed() < INTERVAL + Duration::from_secs(5) {
            ensure!(began.elapsed() < PATIENCE, "the verdict doesn't fail");
            request(&web.spec, token, "PUT", "/v1/kv/mark")?;
            let written = Instant::now();
            let index =
                request(&web.spec, token, "GET", "/v1/kv/mark")?.json()[0]["ModifyIndex"].as_u64();
            let seen = retry(TIMEOUT, "the write in the other stores", || {
                let verdict = verdict(servers)?;
                ensure!(
                    destinations(&verdict)
                        .all(|it| it["Store"] == *url || it["Index"].as_u64() >= index),
                    "{verdict}"
                );
                Ok(verdict)
            })?;
            times.delays.push(written.elapsed().as_secs_f64());
            let mut problems =
                seen["Problems"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let is_fair = destinations(&seen).all(|it| it["Store"] == *url || it["State"] == "ok");
            ensure!(
                is_fair && problems.all(|it| it.contains(&url)),
                "another store is blamed: {seen}"
            );
            is_blamed = destinations(&seen).any(|it| it["State"] == "failing");
        }
        servers.run("if consul snapshot sync -timeout=2s; then exit 1; fi")?;
        self.set(at, fault, false)?;
        let mended = Instant::now();
        self.wait_until_backed_up(servers)?;
        println!("{url}, {fault:?}: good again after {:.1?}", mended.elapsed());
        times.recoveries.push(mended.elapsed().as_secs_f64());
        Ok(())
    }
}

impl Drop for Stores<'_> {
    fn drop(&mut self) {
        let _ = sh(&format!("cd '{}'; umount -l share disk", self.infrastructure.path().display()));
    }
}
