//! Recipes built on sessions and keys: leader election, lock, semaphore and work queue.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use client::{
    Client, Config, Consistency, DeleteCondition, KvPair, KvPut, Lock, LockOptions, PutCondition,
    QueryOptions, Semaphore, SemaphoreOptions, Wait, WriteOptions,
};
use cluster::{Cluster, ClusterConfig, TIMEOUT, wait_until};
use locks::Mutex;
use rustix::process::{Pid, Signal, kill_process};

fn client(address: SocketAddr) -> Client {
    let config = Config { address: address.to_string().parse().unwrap(), ..Config::default() };
    Client::new(config).unwrap()
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(work)
}

/// A `contender` process. Killed when dropped.
struct Contender {
    child: Child,
    report: Arc<Mutex<Report>>,
    reader: Option<JoinHandle<()>>,
}

/// The parsed output of a contender.
#[derive(Debug, Clone, Default)]
struct Report {
    /// Pairs of a fencing token and a time at which the lock was held.
    claims: Vec<(u64, i128)>,
    losses: usize,
}

impl Contender {
    fn start(address: SocketAddr, key: &str, ttl: Duration, lock_delay: Duration) -> Self {
        let mut child = harness::command(env!("CARGO_BIN_EXE_contender"))
            .args([&address.to_string(), key])
            .args([ttl, lock_delay].map(|time| time.as_millis().to_string()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let report = Arc::<Mutex<Report>>::default();
        let thread_report = Arc::clone(&report);
        let reader = std::thread::spawn(move || {
            // Stop at the first read error.
            for line in lines.map_while(Result::ok) {
                let mut report = thread_report.lock();
                let fields: Vec<&str> = line.split(' ').collect();
                match fields.as_slice() {
                    ["held", fence, time] => {
                        let claim = (fence.parse().unwrap(), time.parse().unwrap());
                        report.claims.push(claim);
                    }
                    _ => report.losses += 1,
                }
            }
        });
        Self { child, report, reader: Some(reader) }
    }

    fn report(&self) -> Report {
        self.report.lock().clone()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Kills the process and returns its complete report.
    fn finish(mut self) -> Report {
        self.kill();
        self.report()
    }

    fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(reader) = self.reader.take() {
            let report = reader.join();
            assert!(report.is_ok() || std::thread::panicking());
        }
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        self.kill();
    }
}

#[test]
fn a_killed_or_paused_lock_holder_is_replaced() {
    const TTL: Duration = Duration::from_secs(10);
    const LOCK_DELAY: Duration = Duration::from_millis(500);
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain());
    let address = cluster.agents[0].spec.http();
    // Two elections at a time, since most of this is waiting.
    let mut elections: Vec<(Signal, Contender, Contender)> = Vec::new();
    for (key, signal) in [("killed", Signal::KILL), ("paused", Signal::STOP)] {
        let leader = Contender::start(address, key, TTL, LOCK_DELAY);
        wait_until(TIMEOUT, "the first contender leads", || {
            leader.report().claims.first().copied().ok_or("not yet")
        });
        let other = Contender::start(address, key, TTL, LOCK_DELAY);
        elections.push((signal, leader, other));
    }
    wait_until(TIMEOUT, "both others wait", || {
        let all = cluster.agents[0].try_get_json("/v1/session/list")?;
        let count = all.as_array().map_or(0, Vec::len);
        (count == 4).then_some(()).ok_or(format!("{count} sessions"))
    });
    for (signal, leader, _) in &elections {
        leader.signal(*signal);
    }
    let started = Instant::now();
    for (signal, _, other) in &elections {
        wait_until(TIMEOUT, "the other leads", || {
            other.report().claims.first().copied().ok_or("not yet")
        });
        let elapsed = started.elapsed();
        println!("after {signal:?} the other led in {elapsed:?}");
        // The last renewal was at most half a TTL ago, and a session never ends before its TTL has passed.
        assert!(elapsed > TTL / 2, "{elapsed:?}");
    }
    for (signal, leader, other) in elections {
        if signal == Signal::STOP {
            leader.signal(Signal::CONT);
            wait_until(TIMEOUT, "the paused contender notices the lost lock", || {
                let losses = leader.report().losses;
                (losses > 0).then_some(()).ok_or("not yet")
            });
        }
        let mut claims = leader.finish().claims;
        claims.extend(other.finish().claims);
        claims.sort_unstable_by_key(|(_, time)| *time);
        // Fencing tokens increase with each holder, so overlapping holders would break the order.
        let mut fences: Vec<u64> = claims.iter().map(|(fence, _)| *fence).collect();
        assert!(fences.is_sorted(), "{signal:?}: {claims:?}");
        fences.dedup();
        assert_eq!(fences.len(), 2, "{signal:?}: {claims:?}");
    }
}

/// Counts the current and the peak number of tasks in a critical section.
#[derive(Debug, Default)]
struct CriticalSection {
    inside: AtomicUsize,
    peak: AtomicUsize,
    entries: AtomicUsize,
}

impl CriticalSection {
    async fn enter(&self) {
        let inside = self.inside.fetch_add(1, Ordering::SeqCst) + 1;
        self.peak.fetch_max(inside, Ordering::SeqCst);
        self.entries.fetch_add(1, Ordering::SeqCst);
        // Give other tasks a chance to enter.
        tokio::task::yield_now().await;
        self.inside.fetch_sub(1, Ordering::SeqCst);
    }

    fn entries_and_peak(&self) -> (usize, usize) {
        let (entries, peak) = (&self.entries, &self.peak);
        (entries.load(Ordering::SeqCst), peak.load(Ordering::SeqCst))
    }
}

/// Runs `count` contenders concurrently.
async fn run_concurrently<F>(count: usize, contend: impl Fn() -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let started = Instant::now();
    let all: Vec<_> = (0..count).map(|_| tokio::spawn(contend())).collect();
    for task in all {
        task.await.unwrap();
    }
    println!("{count} contenders were done after {:?}", started.elapsed());
}

#[test]
fn each_of_many_contenders_gets_the_lock_once() {
    // Each release wakes all that wait, so the work grows with the square of their number.
    let count = testkit::size(50, 200);
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain());
    let client = client(cluster.agents[0].spec.http());
    let section = Arc::<CriticalSection>::default();
    run(async {
        let contend = || {
            let lock = Lock::new(&client, LockOptions::new("crowd/.lock"));
            let section = Arc::clone(&section);
            async move {
                let held = lock.acquire().await.unwrap();
                section.enter().await;
                assert!(held.is_held());
                assert!(held.release().await.unwrap());
            }
        };
        run_concurrently(count, contend).await;
        let key = client.kv_get("crowd/.lock", &QueryOptions::default()).await;
        assert_eq!(key.unwrap().value.unwrap().lock_index, count as u64);
    });
    assert_eq!(section.entries_and_peak(), (count, 1));
}

#[test]
fn of_many_contenders_5_hold_the_semaphore() {
    let count = testkit::size(20, 50);
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain());
    let client = client(cluster.agents[0].spec.http());
    let section = Arc::<CriticalSection>::default();
    let contend = || {
        let semaphore = Semaphore::new(&client, SemaphoreOptions::new("some", 5));
        let section = Arc::clone(&section);
        async move {
            let held = semaphore.acquire().await.unwrap();
            section.enter().await;
            assert!(held.is_held());
            assert!(held.release().await.unwrap());
        }
    };
    run(run_concurrently(count, contend));
    let (entries, peak) = section.entries_and_peak();
    assert_eq!(entries, count);
    assert!(peak <= 5, "{peak} at once");
}

/// A worker that competes for the jobs of a queue.
struct Worker {
    client: Client,
    name: String,
    /// The number of times each job was done, across all workers.
    done: Arc<Mutex<BTreeMap<String, u64>>>,
}

const JOBS: usize = 120;

impl Worker {
    async fn run(self) {
        let mut index = 0;
        loop {
            let options = QueryOptions {
                wait: (index > 0).then_some(Wait { index, time: Duration::from_secs(1) }),
                ..QueryOptions::default()
            };
            let Ok(seen) = self.client.kv_list("queue/", &options).await else {
                index = 0;
                continue;
            };
            if seen.value.is_empty() {
                return;
            }
            index = seen.meta.index;
            for job in seen.value {
                if job.value == "todo" && self.claim(&job).await {
                    *self.done.lock().entry(job.key.clone()).or_default() += 1;
                    self.remove(&job.key).await;
                    // The listing is stale, so the next read must not block.
                    index = 0;
                }
            }
        }
    }

    /// Tries to claim a job with check-and-set, retrying if the response is lost. At most one of
    /// the attempts takes effect.
    async fn claim(&self, job: &KvPair) -> bool {
        let put = KvPut {
            key: job.key.clone(),
            value: self.name.clone().into(),
            flags: 0,
            condition: PutCondition::Unchanged(job.modify_index),
        };
        let mut is_in_doubt = false;
        loop {
            match self.client.kv_put(&put, &WriteOptions::default()).await {
                Ok(true) => return true,
                Ok(false) if !is_in_doubt => return false,
                Ok(false) => return self.claimed_index(&job.key).await.is_some(),
                Err(_) => is_in_doubt = true,
            }
        }
    }

    /// The key's modify index, if this worker has claimed it.
    async fn claimed_index(&self, key: &str) -> Option<u64> {
        let options =
            QueryOptions { consistency: Consistency::Consistent, ..QueryOptions::default() };
        loop {
            if let Ok(seen) = self.client.kv_get(key, &options).await {
                let ours = seen.value.filter(|pair| pair.value == self.name);
                return ours.map(|pair| pair.modify_index);
            }
        }
    }

    async fn remove(&self, key: &str) {
        while let Some(index) = self.claimed_index(key).await {
            let unchanged = DeleteCondition::Unchanged(index);
            let options = WriteOptions::default();
            // After an error, the loop reads the key again.
            let _ = self.client.kv_delete(key, unchanged, &options).await;
        }
    }
}

#[test]
fn every_job_of_a_queue_is_done_once_although_the_leader_dies() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    for job in 0..JOBS {
        cluster.agents[0].request_ok("PUT", &format!("/v1/kv/queue/{job:03}"), b"todo");
    }
    let leader = cluster.leader();
    let addresses = cluster.addresses();
    let done = Arc::<Mutex<BTreeMap<String, u64>>>::default();
    let working = {
        let done = Arc::clone(&done);
        let others = addresses.into_iter().enumerate();
        let others: Vec<SocketAddr> =
            others.filter(|(index, _)| *index != leader).map(|(_, address)| address).collect();
        std::thread::spawn(move || {
            run(async {
                let all = (0..6).map(|number| {
                    let worker = Worker {
                        client: client(others[number % others.len()]),
                        name: format!("worker {number}"),
                        done: Arc::clone(&done),
                    };
                    tokio::spawn(worker.run())
                });
                let all: Vec<_> = all.collect();
                for task in all {
                    task.await.unwrap();
                }
            });
        })
    };
    wait_until(TIMEOUT, "some jobs are done", || {
        let count = done.lock().len();
        (count >= JOBS / 4).then_some(()).ok_or(count)
    });
    cluster.agents[leader].kill();
    working.join().unwrap();
    let done = done.lock();
    assert_eq!(done.len(), JOBS);
    assert!(done.values().all(|times| *times == 1), "{done:?}");
}
