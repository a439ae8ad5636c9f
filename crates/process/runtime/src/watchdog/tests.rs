use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::rules::Observation::{Excused, Progress, Stalled};
use super::*;
use crate::event_loop;

/// Returns the first verdict and its tick. Each phase is a number of ticks, what they see, and whether SIGTERM has arrived.
fn verdict(
    timeout: Option<u64>,
    phases: &[(usize, Observation, bool)],
) -> Option<(usize, ExitReason)> {
    let mut rules = Rules::new(timeout.map(Duration::from_secs));
    let ticks = phases.iter().flat_map(|&(count, seen, term)| vec![(seen, term); count]);
    (1..).zip(ticks).find_map(|(tick, (seen, term))| Some((tick, rules.tick(seen, term)?)))
}

#[test]
fn only_a_stall_without_an_excuse_counts() {
    let hung = |tick, seconds| Some((tick, ExitReason::Hung(Duration::from_secs(seconds))));
    assert_eq!(verdict(Some(60), &[(5, Progress, false), (99, Stalled, false)]), hung(65, 60));
    let recovers = [(59, Stalled, false), (1, Progress, false), (59, Stalled, false)];
    assert_eq!(verdict(Some(60), &recovers), None);
    let disk = [(30, Stalled, false), (900, Excused, false), (99, Stalled, false)];
    assert_eq!(verdict(Some(60), &disk), hung(960, 960));
    assert_eq!(verdict(None, &[(9000, Stalled, false)]), None);
}

#[test]
fn sigterm_always_ends_the_process() {
    let seconds = Duration::from_secs;
    for seen in [Stalled, Excused] {
        let ended = verdict(None, &[(9, seen, false), (9, seen, true)]);
        assert_eq!(ended, Some((10, ExitReason::IgnoresStop(seconds(10)))));
    }
    let ended = verdict(None, &[(9, Progress, false), (99, Progress, true)]);
    assert_eq!(ended, Some((34, ExitReason::StopsTooSlowly(seconds(25)))));
}

/// Runs the calling test again as a process. There this function hangs the event loop; here it returns when that has happened.
fn hung_process(timeout: Option<Duration>) -> Child {
    const IS_CHILD: &str = "WATCHDOG_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        let progress = start(timeout).unwrap();
        progress.started();
        let hang = scheduler::profile::label("reconcile", async {
            println!("hanging");
            // The deadline ends a child whose watchdog doesn't.
            let (_sender, never) = std::sync::mpsc::channel::<()>();
            never.recv_timeout(Duration::from_secs(60))
        });
        panic!("the watchdog let this return: {:?}", event_loop::run(progress, hang));
    }
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env(IS_CHILD, "1")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().ends_with("hanging")));
    child
}

fn ending(child: Child) -> (Option<i32>, String) {
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_hung_event_loop_ends_the_process_and_names_the_task() {
    let (status, said) = ending(hung_process(Some(2 * TICK)));
    assert_eq!(status, Some(70), "{said}");
    assert!(
        said.contains("stood still for") && said.contains("in the task \"reconcile\""),
        "{said}"
    );
}

#[test]
fn sigterm_ends_a_hung_process_without_a_timeout() {
    let child = hung_process(None);
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let (status, said) = ending(child);
    assert_eq!(status, Some(1), "{said}");
    assert!(said.contains("exits on the signal"), "{said}");
}
