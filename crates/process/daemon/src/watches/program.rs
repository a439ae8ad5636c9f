//! Script handlers: local programs that receive a watch's result on standard input.
//!
//! A handler has no timeout. It leads its own process group, which is killed when the watch is
//! cancelled. Background processes that it leaves when it exits are not killed, since starting them
//! may have been its purpose. If they keep the output open, it is read for one more second.

use std::io;

use agent::process::{self, Exit};
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;

/// The number of bytes kept from the end of the output.
const OUTPUT_MAX: usize = 4096;

/// A handler's command.
#[derive(Debug)]
pub(super) struct Program {
    name: String,
    arguments: Vec<String>,
    label: String,
}

/// The result of running a handler.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The end of its standard output and standard error.
    pub(super) output: Vec<u8>,
    /// A description of the exit status, unless it was 0.
    pub(super) failure: Option<String>,
}

impl Program {
    /// Creates a handler that passes a command line to `shell`.
    pub(super) fn shell(shell: &str, line: &str) -> Self {
        Self {
            name: shell.to_owned(),
            arguments: vec!["-c".to_owned(), line.to_owned()],
            label: line.to_owned(),
        }
    }

    /// Creates a handler from a program and its arguments.
    pub(super) fn args(args: &[String]) -> Self {
        let (name, arguments) = args
            .split_first()
            .map_or_else(Default::default, |(name, rest)| (name.clone(), rest.to_vec()));
        Self { name, arguments, label: args.join(" ") }
    }

    /// The command as it appears in the log.
    pub(super) fn label(&self) -> &str {
        &self.label
    }

    /// Runs the program with `input` on standard input until it exits. Dropping the future kills
    /// it.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(super) async fn run(&self, index: u64, input: String) -> io::Result<Outcome> {
        let index = index.to_string();
        let variable = ("CONSUL_INDEX", index.as_str());
        let (group, output, stdin) =
            process::start_with_input(&self.name, &self.arguments, variable).await?;
        // Input is written while output is read. A handler has no timeout, so this never completes.
        let writing = async {
            write_input(stdin, input).await;
            std::future::pending::<()>().await;
        };
        let (exit, output) = group.capture(output, OUTPUT_MAX, writing).await;
        Ok(Outcome { output, failure: failure(exit) })
    }
}

/// Writes `input` and closes the pipe. The program does not have to read it.
async fn write_input(stdin: Option<ChildStdin>, input: String) {
    if let Some(mut stdin) = stdin {
        let _ = stdin.write_all(input.as_bytes()).await;
    }
}

/// Describes an unsuccessful exit. The text for an exit code is Consul 0.7.1's.
fn failure(exit: Exit) -> Option<String> {
    match exit {
        Exit::Code(Some(0)) => None,
        Exit::Code(Some(code)) => Some(format!("exit status {code}")),
        Exit::Code(None) | Exit::Killed => Some("terminated by a signal".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Pid, Signal, kill_process};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::unix::pipe;

    use super::*;

    async fn run(line: &str, input: &str) -> (String, Option<String>) {
        let outcome = Program::shell("/bin/sh", line).run(7, input.to_owned()).await;
        let Outcome { output, failure } = outcome.unwrap();
        (String::from_utf8(output).unwrap(), failure)
    }

    #[tokio::test]
    async fn passes_input_and_captures_output() {
        let success = |text: &str| (text.to_owned(), None);
        assert_eq!(
            run("echo $CONSUL_INDEX; cat; echo no >&2", "[]\n").await,
            success("7\n[]\nno\n")
        );
        let large = "x".repeat(1 << 20);
        assert_eq!(run("wc -c", &large).await, success("1048576\n"));
        // A handler may close its input without reading it.
        assert_eq!(run("exec <&-; echo done", &large).await, success("done\n"));
        let (output, failure) = run("cat; exit 3", &large).await;
        assert_eq!(failure.as_deref(), Some("exit status 3"));
        assert_eq!(output, format!("Captured 4096 of 1048576 bytes\n...\n{}", "x".repeat(4096)));
        assert_eq!(run("kill -9 $$", "").await.1.as_deref(), Some("terminated by a signal"));
        let echo = ["echo", "a  b", "$HOME"].map(str::to_owned);
        let outcome = Program::args(&echo).run(7, String::new()).await.unwrap();
        assert_eq!(outcome.output, b"a  b $HOME\n");
        let missing = ["/no/such/program".to_owned()];
        Program::args(&missing).run(7, String::new()).await.unwrap_err();
    }

    #[tokio::test]
    async fn does_not_wait_for_background_processes() {
        let (output, failure) = run("sleep 1000 & echo $!", "").await;
        // The process outlives the handler on purpose, so the test has to end it.
        let pid = Pid::from_raw(output.trim().parse().unwrap()).unwrap();
        assert_eq!((failure, kill_process(pid, Signal::KILL)), (None, Ok(())));
    }

    #[tokio::test]
    async fn a_background_process_outlives_its_late_output() {
        let dir = tempfile::tempdir().unwrap();
        let go = dir.path().join("go");
        let alive = dir.path().join("alive");
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, &alive, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        let mut reader = pipe::OpenOptions::new().open_receiver(&alive).unwrap();
        // More than a pipe holds, so that it must be read.
        let line = format!(
            "(for i in $(seq 600); do [ -e {} ] || sleep 0.1; done; head -c 200000 /dev/zero; echo $? > {}) &",
            go.display(),
            alive.display()
        );
        assert_eq!(run(&line, "").await, (String::new(), None));
        std::fs::write(&go, "").unwrap();
        let mut status = [0; 2];
        reader.read_exact(&mut status).await.unwrap();
        assert_eq!(
            &status,
            b"0
"
        );
    }

    #[tokio::test]
    async fn cancellation_kills_the_process_group() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("fifo");
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, &fifo, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        let mut reader = pipe::OpenOptions::new().open_receiver(&fifo).unwrap();
        // The shell and its child keep the pipe open as long as they live.
        let line = format!("exec > {}; echo on; sleep 1000; true", fifo.display());
        let program = Program::shell("/bin/sh", &line);
        let mut output = [0; 3];
        tokio::select! { biased;
            outcome = program.run(7, String::new()) => panic!("{outcome:?}"),
            read = reader.read_exact(&mut output) => assert_eq!(read.unwrap(), 3),
        }
        let mut rest = Vec::new();
        reader.read_to_end(&mut rest).await.unwrap();
        assert_eq!((&output, rest.len()), (b"on\n", 0));
    }
}
