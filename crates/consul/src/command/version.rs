//! `consul version`.

use super::output;
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use agent::{PROTOCOL_DEFAULT, PROTOCOL_MAX, PROTOCOL_MIN};
use daemon::release::{BUILD, COMPATIBLE_VERSION};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "version",
    arguments: "",
    summary: "Print the Consul version",
    about: "Print the Consul version that this program is compatible with, its protocol versions and its own build.",
    example: "consul version",
    flags: &[output::FORMAT],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    output::print(parsed, console, &json(), print)
}

fn json() -> serde_json::Value {
    serde_json::json!({
        "Version": COMPATIBLE_VERSION,
        "Revision": "",
        "Prerelease": "",
        "BuildDate": agent::UNKNOWN_BUILD_DATE,
        "RPC": {"Default": PROTOCOL_DEFAULT, "Min": PROTOCOL_MIN, "Max": PROTOCOL_MAX},
        "Build": BUILD,
    })
}

pub(super) fn print(console: &mut Console<'_>) {
    // Tools parse the first line, so this program's own build is on a later one.
    console.println(format_args!("Consul v{COMPATIBLE_VERSION}"));
    console.println(format_args!(
        "Protocol {PROTOCOL_DEFAULT} spoken by default, understands {PROTOCOL_MIN} to {PROTOCOL_MAX} (agent will \
         automatically use protocol >2 when speaking to compatible agents)"
    ));
    console.println(format_args!("Build {BUILD} (Rust, an independent implementation)"));
}
