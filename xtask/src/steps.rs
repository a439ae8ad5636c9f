//! The steps of a command, with their durations and a summary at the end.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The steps that were run, with their results.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    done: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    name: String,
    took: Duration,
    failure: Option<String>,
}

impl Steps {
    /// Runs one step. The next steps still run after a failure, so that one run shows all failures.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) {
        println!("== {name}");
        let start = Instant::now();
        let failure = step().err().map(|error| format!("{error:#}"));
        let took = start.elapsed();
        if let Some(failure) = &failure {
            println!("{failure}");
        }
        self.done.push(Step { name: name.to_owned(), took, failure });
    }

    /// Prints the summary. Fails if a step failed.
    pub(crate) fn finish(self) -> Result<()> {
        println!();
        for Step { name, took, failure } in &self.done {
            let mark = if failure.is_none() { "ok    " } else { "FAILED" };
            println!("{mark} {name:<24} {:>7.1} s", took.as_secs_f64());
        }
        let failed = self.done.iter().filter(|step| step.failure.is_some()).count();
        if failed > 0 {
            bail!("{failed} of {} steps failed", self.done.len());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_runs_after_a_failure_and_the_command_fails() {
        let mut ran = false;
        let mut steps = Steps::default();
        steps.run("first", || bail!("broken"));
        steps.run("second", || {
            ran = true;
            Ok(())
        });
        assert!(ran);
        assert_eq!(steps.finish().unwrap_err().to_string(), "1 of 2 steps failed");
    }
}
