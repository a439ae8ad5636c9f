//! `consul version`.

use agent::{PROTOCOL_DEFAULT, PROTOCOL_MAX, PROTOCOL_MIN};
use daemon::release::{BUILD, COMPATIBLE_VERSION};

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};
use crate::output;

pub(super) const SYNTAX: Syntax = Syntax {
    name: "version",
    arguments: &[],
    summary: "Print the Consul version",
    about: "Print the Consul version that this program is compatible with, its protocol versions and its own build.",
    example: "consul version",
    flags: &[output::FORMAT],
};

/// The commit of a packaged program, else empty. A build script that asked git would rebuild after every commit.
const COMMIT: &str = match option_env!("BUILD_COMMIT") {
    Some(commit) => commit,
    None => "",
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    output::print(parsed, console, &json(), print)?;
    Ok(OK)
}

fn json() -> serde_json::Value {
    serde_json::json!({
        "Version": COMPATIBLE_VERSION,
        "Revision": COMMIT,
        "Prerelease": "",
        "BuildDate": agent::UNKNOWN_BUILD_DATE,
        "RPC": {"Default": PROTOCOL_DEFAULT, "Min": PROTOCOL_MIN, "Max": PROTOCOL_MAX},
        "Build": BUILD,
    })
}

pub(crate) fn print(console: &mut Console<'_>) {
    // Tools parse the first line, so this program's own build is on a later one.
    console.println(format_args!("Consul v{COMPATIBLE_VERSION}"));
    console.println(format_args!(
        "Protocol {PROTOCOL_DEFAULT} spoken by default, understands {PROTOCOL_MIN} to {PROTOCOL_MAX} (agent will \
         automatically use protocol >2 when speaking to compatible agents)"
    ));
    console.println(build_line(COMMIT));
}

fn build_line(commit: &str) -> String {
    let label = if commit.is_empty() { "" } else { ", commit " };
    format!("Build {BUILD} (Rust, an independent implementation){label}{commit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_line_ends_in_the_commit_if_it_is_known() {
        let plain = format!("Build {BUILD} (Rust, an independent implementation)");
        assert_eq!(build_line(""), plain);
        assert_eq!(build_line("0123abcd"), format!("{plain}, commit 0123abcd"));
    }
}
