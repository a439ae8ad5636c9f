//! The generator of the endpoint tables in `docs/reference/http-api.md`.

use super::source::{self, ADDITION, Endpoint, Parameter};

#[test]
fn generated_tables_are_included() {
    let mut endpoints = source::endpoints();
    while let Some(section) = endpoints.first().map(|it| it.section.clone()) {
        let own = Vec::from_iter(endpoints.extract_if(.., |it| it.section == section));
        manual::include("http-api", &section, &table(&own));
    }
}

fn table(endpoints: &[Endpoint]) -> String {
    let columns = if endpoints.iter().all(|it| it.parameters.is_empty()) { 2 } else { 3 };
    let row =
        |cells: [&str; 3]| format!("| {} |", cells[..columns].join(" | ")).replace("|  |", "| |");
    let mut rows = vec![row(["endpoint", "does", "parameters"]), row(["---"; 3])];
    for endpoint in endpoints {
        let star = if endpoint.other_methods().is_empty() { "" } else { " *" };
        let addition = if endpoint.is_addition { ADDITION } else { "" };
        let name = format!("`{} {}`{star}{addition}", endpoint.method, endpoint.path);
        let parameters: String = endpoint.parameters.iter().map(list_item).collect();
        rows.push(row([&name, &endpoint.summary, parameters.trim_end_matches([',', ';', ' '])]));
    }
    rows.join("\n")
}

/// A parameter with the separator that follows it.
fn list_item(parameter: &Parameter) -> String {
    let Parameter { name, kind, meaning, .. } = parameter;
    let addition = if parameter.is_addition { ADDITION } else { "" };
    let values = match kind.strip_prefix('(') {
        Some(values) => format!("={}", values.trim_end_matches(')').replace(' ', "` or `")),
        None => String::new(),
    };
    let name = format!("`{name}{values}`{addition}");
    if meaning.is_empty() { format!("{name}, ") } else { format!("{name}: {meaning}; ") }
}
