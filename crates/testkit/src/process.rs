use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A child process whose output goes to a file. It is killed when dropped.
#[derive(Debug)]
pub struct Process {
    /// The process.
    pub child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts the command with `/dev/null` as its standard input.
    pub fn start(command: &mut Command, log: PathBuf) -> Self {
        let out = File::create(&log).expect("creating the log");
        let child = command
            .stdin(Stdio::null())
            .stderr(out.try_clone().expect("duplicating the log's file descriptor"))
            .stdout(out)
            .spawn()
            .expect("starting the program");
        Self { child, log }
    }

    /// The output so far, standard output and standard error together.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).expect("reading the log")
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub fn kill(&mut self) {
        // Both fail if the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
