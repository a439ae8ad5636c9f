//! Prints the plan of a recovery.

use client::bodies::recovery::RecoveryPlan;
use wording::printable;

use crate::console::Console;
use crate::output::table::Table;

/// Prints the servers and the stores with how far each is, the warnings, and the decision.
pub(super) fn print(plan: &RecoveryPlan, console: &mut Console<'_>) {
    let mark = |is_source: bool| if is_source { "source" } else { "" };
    if !plan.servers.is_empty() {
        let mut table = Table::new(["Server", "Address", "Role", "Term", "Index", ""]);
        for server in &plan.servers {
            let has_no_log = matches!(server.role.as_str(), "empty" | "unreachable");
            let position =
                |number: u64| if has_no_log { "-".to_owned() } else { number.to_string() };
            table.row([
                server.node.as_str(),
                server.address.as_str(),
                server.role.as_str(),
                position(server.term).as_str(),
                position(server.index).as_str(),
                mark(server.is_source),
            ]);
        }
        table.print(console);
        console.println("");
    }
    if !plan.stores.is_empty() {
        let mut table = Table::new(["Store", "Index", ""]);
        for store in &plan.stores {
            if store.error.is_empty() {
                let index = store.index.to_string();
                table.row([store.store.as_str(), index.as_str(), mark(store.is_source)]);
            } else {
                table.row([store.store.as_str(), "-", store.error.as_str()]);
            }
        }
        table.print(console);
        console.println("");
    }
    for warning in &plan.warnings {
        console.eprintln(format_args!("Warning: {}", printable(warning)));
    }
    console.println(printable(&plan.decision));
}
