//! Runs system programs and interprets their results. Only macOS needs this, but its tests run everywhere.

use std::io;
use std::process::Command;

/// Returns the trimmed output of a program. A failure status is an error.
pub(crate) fn output(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    if !output.status.success() {
        let (program, cause) =
            (command.get_program().display(), String::from_utf8_lossy(&output.stderr));
        return Err(io::Error::other(format!("{program} failed: {}", cause.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the interface in the output of `route get`.
pub(crate) fn route_interface(route: &str) -> Option<&str> {
    route.lines().find_map(|line| line.trim().strip_prefix("interface: "))
}

/// Returns whether a shell inherits a signal as ignored. POSIX forbids it to trap such a signal.
pub(crate) fn shell_ignores(shell: &mut Command, signal: i32) -> bool {
    let script = format!("trap 'exit 1' {signal}; kill -{signal} $$; exit 0");
    output(shell.args(["-c", &script])).is_ok()
}

#[cfg(test)]
mod tests {
    use rustix::process::Signal;

    use super::*;

    #[test]
    fn a_failure_names_the_program_and_the_cause() {
        let run = |script| output(Command::new("sh").args(["-c", script]));
        assert_eq!(run("echo 7").unwrap(), "7");
        assert_eq!(run("echo no oid >&2; exit 1").unwrap_err().to_string(), "sh failed: no oid");
    }

    #[test]
    fn finds_the_interface_of_a_route() {
        let route =
            "   route to: default\n    gateway: 10.0.0.1\n  interface: en0\n      flags: <UP>";
        assert_eq!((route_interface(route), route_interface("")), (Some("en0"), None));
    }

    #[test]
    fn a_shell_detects_nohup() {
        // The `sh` of macOS is bash.
        for shell in ["sh", "bash"] {
            let ignores =
                |signal: Signal| shell_ignores(Command::new("nohup").arg(shell), signal.as_raw());
            assert!(ignores(Signal::HUP) && !ignores(Signal::USR1), "{shell}");
        }
    }
}
