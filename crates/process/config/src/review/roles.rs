//! Combines the reviews of one configuration as that of a client agent and as that of a server.

use super::{Finding, KeyTreatment, Review};

/// Returns what holds in both roles. The rest becomes warnings that name their role.
pub(super) fn combine(client: &Review, server: Review) -> Review {
    let (of_client, of_server) = (own_faults(client, &server), own_faults(&server, client));
    let mut review = server;
    let mut for_servers = Vec::new();
    for (file, as_client) in review.files.iter_mut().zip(&client.files) {
        let other = |it: &Finding| {
            as_client.findings.iter().find(|other| (&other.key, other.line) == (&it.key, it.line))
        };
        for finding in std::mem::take(&mut file.findings) {
            file.findings.extend(match (finding.verdict, other(&finding)) {
                _ if as_client.findings.contains(&finding) => Some(finding),
                (KeyTreatment::Supported, Some(other))
                    if other.verdict == KeyTreatment::NoEffect =>
                {
                    for_servers.push(finding.key.clone());
                    Some(finding)
                }
                (_, Some(other)) if other.verdict == KeyTreatment::Supported => Some(other.clone()),
                (_, other) if finding.is_fault() => other.filter(|it| !it.is_fault()).cloned(),
                _ => Some(finding),
            });
        }
    }
    review.errors.retain(|it| client.errors.contains(it));
    // The warnings of a client agent alone say that keys of servers do nothing there, which the last warning covers.
    for warning in review.warnings.iter_mut().filter(|it| !client.warnings.contains(it)) {
        warning.insert_str(0, "on a server: ");
    }
    // Faults of one role alone stop the agent for certain only if the other role has some too.
    let is_certain = !of_client.is_empty() && !of_server.is_empty();
    let list = if is_certain { &mut review.errors } else { &mut review.warnings };
    list.extend(of_client.iter().map(|it| format!("a client agent would not start: {it}")));
    list.extend(of_server.iter().map(|it| format!("a server would not start: {it}")));
    let lacks_warning = client.warnings.iter().any(|it| !review.warnings.contains(it));
    if !for_servers.is_empty() || lacks_warning {
        let keys =
            if for_servers.is_empty() { "some keys".to_owned() } else { for_servers.join(", ") };
        review.warnings.push(format!(
            "no file sets server, so the role is unknown; a server needs {keys}, unlike a client agent"
        ));
    }
    review
}

/// Returns the faults of `review` that `other` lacks.
fn own_faults(review: &Review, other: &Review) -> Vec<String> {
    let mut faults =
        Vec::from_iter(review.errors.iter().filter(|it| !other.errors.contains(it)).cloned());
    for (file, other) in review.files.iter().zip(&other.files) {
        let own = file.findings.iter().filter(|it| it.is_fault() && !other.findings.contains(it));
        faults.extend(
            own.map(|it| format!("{} ({}, line {})", it.message, file.path.display(), it.line)),
        );
    }
    faults
}
