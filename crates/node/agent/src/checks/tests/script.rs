use std::path::{Path, PathBuf};

use super::*;

/// Timeouts to try in turn for scripts that must make some progress first, since machines differ in
/// speed.
const TIMES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(25)];

fn config() -> Config {
    Config::default()
}

fn script(script: Script, timeout: Duration) -> CheckKind {
    CheckKind::Script { script, timing: timing(timeout) }
}

#[tokio::test]
async fn programs_that_end() {
    use Status::{Critical, Passing, Warning};
    let zero = Duration::ZERO;
    let cases: [(Script, Status, &str); 16] = [
        (line("echo fine"), Passing, "fine\n"),
        (line("echo look; exit 1"), Warning, "look\n"),
        (line("echo bad; exit 2"), Critical, "bad\n"),
        (line("exit 255"), Critical, ""),
        (line("kill -9 $$"), Critical, ""),
        (line("echo out; echo err >&2; echo out"), Passing, "out\nerr\nout\n"),
        (line("cat; echo end"), Passing, "end\n"),
        (line("exec >&- 2>&-; exit 1"), Warning, ""),
        (line("printf '\\303\\244'"), Passing, "ä"),
        (line("nowhere_to_be_found 2>/dev/null"), Critical, ""),
        (list(&["echo", "$HOME", "a  b; exit 2"]), Passing, "$HOME a  b; exit 2\n"),
        (list(&["false"]), Warning, ""),
        (
            list(&["/nowhere/at all"]),
            Critical,
            "Unable to run \"/nowhere/at all\": No such file or directory (os error 2)",
        ),
        (list(&["/"]), Critical, "Unable to run \"/\": Permission denied (os error 13)"),
        (list(&[]), Critical, "Unable to run \"\": No such file or directory (os error 2)"),
        (
            list(&["echo", "a\0b"]),
            Critical,
            "Unable to run \"echo\": nul byte found in provided data",
        ),
    ];
    for (what, status, output) in cases {
        let shown = match &what {
            Script::Shell(line) => line.clone(),
            Script::Args(list) => list.join(" "),
        };
        let result = run_check(&script(what, zero), &config()).await;
        assert_eq!(result.status, status, "{shown}");
        assert_eq!(String::from_utf8(result.output).unwrap(), output, "{shown}");
    }
}

#[tokio::test]
async fn missing_shell_is_critical() {
    let config = Config::new(|name| (name == "SHELL").then(|| "/no/shell".to_owned()));
    let result = run_check(&script(line("true"), Duration::ZERO), &config).await;
    assert_eq!(result.status, Status::Critical);
    assert!(result.output.starts_with(b"Unable to run \"/no/shell\""));
}

#[tokio::test]
async fn a_timeout_has_the_text_of_consul() {
    let config = config();
    let result =
        run_check(&script(list(&["sleep", "600"]), Duration::from_millis(50)), &config).await;
    assert_eq!(result, ProbeResult::critical("Timed out (50ms) running check"));
}

#[tokio::test]
async fn long_output_keeps_its_tail() {
    let flood = "head -c 5000000 /dev/zero | tr '\\0' a; echo end";
    let result = run_check(&script(line(flood), Duration::ZERO), &config()).await;
    let tail = format!("{}end\n", "a".repeat(4092));
    let text = format!("Captured 4096 of 5000004 bytes\n...\n{tail}");
    assert_eq!(result.status, Status::Passing);
    assert!(result.output == text.as_bytes());

    for time in TIMES {
        let endless = run_check(&script(list(&["yes"]), time), &config()).await;
        assert_eq!(endless.status, Status::Critical);
        let text = String::from_utf8(endless.output).unwrap();
        let killed = format!("Timed out ({time:?}) running check");
        assert!(text.starts_with(&killed), "{text}");
        if text != killed {
            assert!(text.starts_with(&format!("{killed}\n\nCaptured 4096 of ")), "{text}");
            assert!(text.len() < 4200);
            return;
        }
    }
    panic!("this machine starts no programs");
}

/// A script that starts a child and a grandchild, which ignore signals. All three write their
/// process ids to a file.
fn process_tree(pids: &Path) -> Script {
    line(&format!(
        "trap '' TERM HUP INT
         sh -c 'trap \"\" TERM HUP INT; sleep 900 & echo $! >> {0}; echo $$ >> {0}; wait' &
         echo $$ >> {0}
         echo started
         wait; wait",
        pids.display()
    ))
}

/// Returns the complete lines of the file.
fn numbers(pids: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(pids).unwrap_or_default();
    let lines = text.split_inclusive('\n');
    let whole = lines.filter_map(|line| line.strip_suffix('\n'));
    whole.map(str::to_owned).collect()
}

/// Waits until the file has `count` lines, and returns them.
async fn read_pids(pids: &Path, count: usize) -> Vec<String> {
    wait_for("process ids", || Some(numbers(pids)).filter(|numbers| numbers.len() == count)).await
}

/// Whether the process runs; zombies don't count.
fn is_running(pid: &str) -> bool {
    let Ok(stat) = std::fs::read_to_string(PathBuf::from("/proc").join(pid).join("stat")) else {
        return false;
    };
    let state = stat.rsplit_once(") ").map(|(_, state)| state);
    !state.is_some_and(|state| state.starts_with(['Z', 'X']))
}

async fn wait_for_exit(pids: &[String]) {
    wait_for("end of all processes", || (!pids.iter().any(|pid| is_running(pid))).then_some(()))
        .await;
}

#[tokio::test]
async fn timeout_kills_the_process_group() {
    for time in TIMES {
        let directory = tempfile::tempdir().unwrap();
        let pids = directory.path().join("pids");
        let result = run_check(&script(process_tree(&pids), time), &config()).await;
        assert_eq!(result.status, Status::Critical);
        let process_tree = numbers(&pids);
        wait_for_exit(&process_tree).await;
        if process_tree.len() == 3 {
            assert_eq!(
                String::from_utf8(result.output).unwrap(),
                format!("Timed out ({time:?}) running check\n\nstarted\n")
            );
            return;
        }
    }
    panic!("this machine starts no programs");
}

#[tokio::test]
async fn no_zombie_processes_remain() {
    let directory = tempfile::tempdir().unwrap();
    let pids = directory.path().join("pids");
    let (sender, _reports) = mpsc::channel(1);
    let sleeper = format!("echo $$ > {}; exec sleep 900", pids.display());
    let kind = script(line(&sleeper), Duration::ZERO);
    let runner = start("c".into(), 0, &kind, &config(), sender, 0);
    let sleeper = read_pids(&pids, 1).await;
    drop(runner);
    let process = Path::new("/proc").join(&sleeper[0]);
    wait_for("end of the process", || (!process.exists()).then_some(())).await;
}

#[tokio::test]
async fn dropping_a_runner_kills_the_process_group() {
    let directory = tempfile::tempdir().unwrap();
    let pids = directory.path().join("pids");
    let (sender, mut reports) = mpsc::channel(1);
    let kind = script(process_tree(&pids), Duration::ZERO);
    let runner = start("c".into(), 0, &kind, &config(), sender, 0);
    let process_tree = read_pids(&pids, 3).await;
    assert!(process_tree.iter().all(|pid| is_running(pid)));
    drop(runner);
    wait_for_exit(&process_tree).await;
    assert!(reports.recv().await.is_none());
}

#[test]
fn runtime_shutdown_kills_the_process_group() {
    let directory = tempfile::tempdir().unwrap();
    let pids = directory.path().join("pids");
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let program = runtime();
    let (runner, process_tree) = program.block_on(async {
        let (sender, _reports) = mpsc::channel(1);
        let kind = script(process_tree(&pids), Duration::ZERO);
        let runner = start("c".into(), 0, &kind, &config(), sender, 0);
        (runner, read_pids(&pids, 3).await)
    });
    program.shutdown_background();
    runtime().block_on(wait_for_exit(&process_tree));
    drop(runner);
}

#[tokio::test]
async fn background_processes_are_not_awaited() {
    let directory = tempfile::tempdir().unwrap();
    let pids = directory.path().join("pids");
    let left = format!("sleep 100 & echo $! > {}; echo done; exit 1", pids.display());
    let begin = Instant::now();
    let result = run_check(&script(line(&left), Duration::ZERO), &config()).await;
    assert_eq!(result.output, b"done\n");
    assert_eq!(result.status, Status::Warning);
    assert!(begin.elapsed() < Duration::from_secs(20));
    // It was not killed, since starting it may have been the purpose of the script.
    let background = read_pids(&pids, 1).await;
    assert!(is_running(&background[0]));
    kill(&background[0]);
}

#[tokio::test]
async fn late_background_output_is_captured() {
    // The shell exits before its child writes. The child keeps the output open until then.
    let late = "(while kill -0 $$ 2>/dev/null; do :; done; echo late) & echo early";
    let result = run_check(&script(line(late), Duration::ZERO), &config()).await;
    assert_eq!(result.status, Status::Passing);
    assert!(result.output.starts_with(b"early\n"), "{result:?}");
}

#[tokio::test]
async fn process_outside_the_group_cannot_delay_the_result() {
    for time in TIMES {
        let directory = tempfile::tempdir().unwrap();
        let pids = directory.path().join("pids");
        let escape =
            format!("setsid sh -c 'echo $$ > {}; exec sleep 100' & sleep 100", pids.display());
        let begin = Instant::now();
        let result = run_check(&script(line(&escape), time), &config()).await;
        let killed = format!("Timed out ({time:?}) running check");
        assert_eq!(result.output, killed.as_bytes());
        assert!(begin.elapsed() < time + Duration::from_secs(20));
        if let [escaped] = &numbers(&pids)[..] {
            kill(escaped);
            return;
        }
    }
    panic!("this machine starts no programs");
}

/// Kills a process that a test script left running.
fn kill(pid: &str) {
    use rustix::process::{Pid, Signal, kill_process};
    let pid = Pid::from_raw(pid.parse().unwrap()).unwrap();
    let _ = kill_process(pid, Signal::KILL);
}
