//! The steps of "Run in production", and those of the rebuild in "Recover from a disaster".

use manual::Item;

const PRODUCTION: &str = include_str!("../../../../docs/guides/production.md");
const RECOVER: &str = include_str!("../../../../docs/guides/recover.md");
const DATACENTERS: &str = include_str!("../../../../docs/guides/datacenters.md");

/// The headings at which the rebuild begins, goes on with the other servers, and has ended.
const REBUILD: &str = "\n## Rebuild after the loss of all servers\n";
const OTHER_SERVERS: &str = "\n### 4. Add the other servers\n";
const REHEARSAL: &str = "\n## Rehearse it\n";

/// The command with which the manual starts an agent.
pub(super) const START_SERVICE: &str = "sudo systemctl enable --now consul";

/// What to do with the text of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Write it to this path.
    Write(&'static str),
    Run,
    /// Run it until it succeeds.
    Repeat,
    /// Run it until the agent that it starts has made its cluster ready.
    RunAgent,
}

/// A block of the manual, on one of its machines.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) machine: &'static str,
    pub(super) action: Action,
    pub(super) code: &'a str,
}

/// Returns the steps that make the cluster.
pub(super) fn production() -> impl Iterator<Item = Step<'static>> {
    parse(PRODUCTION)
}

/// Returns the steps that add the datacenter `dc2`.
pub(super) fn second_datacenter() -> impl Iterator<Item = Step<'static>> {
    parse(DATACENTERS.split_once("\n## Use another").map_or(DATACENTERS, |(steps, _)| steps))
}

/// Returns the steps of the rebuild after which `s1` serves.
pub(super) fn first_server() -> impl Iterator<Item = Step<'static>> {
    parse(section(REBUILD, OTHER_SERVERS)).filter(|step| step.machine == "s1")
}

/// Returns the remaining steps of the rebuild.
pub(super) fn other_servers() -> impl Iterator<Item = Step<'static>> {
    let preparation = parse(section(REBUILD, OTHER_SERVERS)).filter(|step| step.machine != "s1");
    preparation.chain(parse(section(OTHER_SERVERS, REHEARSAL)))
}

fn section(from: &str, to: &str) -> &'static str {
    let text = RECOVER.split_once(from).and_then(|(_, rest)| rest.split_once(to));
    text.unwrap_or_else(|| panic!("the manual lacks {from:?} or {to:?}")).0
}

/// Returns the visible steps of a text. `tests/cluster/tests/it/guides/README.md` describes the markup.
fn parse(text: &'static str) -> impl Iterator<Item = Step<'static>> {
    let blocks = manual::items(text).into_iter().filter_map(|item| match item {
        Item::Block { info, code } => Some((info.split_once(" on=")?, code)),
        Item::Line(_) => None,
    });
    let blocks = blocks.filter(|((language, _), _)| *language != "text output");
    blocks.flat_map(|((_, options), code)| {
        let (machines, option) = options.split_once(' ').unwrap_or((options, ""));
        let action = match (option, option.strip_prefix("file=")) {
            (_, Some(path)) => Action::Write(path),
            ("", None) => Action::Run,
            ("until", None) => Action::Repeat,
            ("background", None) => Action::RunAgent,
            (_, None) => panic!("the drill doesn't know the option {option:?} of the manual"),
        };
        machines.split(',').map(move |machine| Step { machine, action, code })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(steps: impl Iterator<Item = Step<'static>>) -> Vec<&'static str> {
        steps.filter(|it| it.code.contains(START_SERVICE)).map(|it| it.machine).collect()
    }

    #[test]
    fn the_manual_has_the_machines_and_steps_that_the_drill_expects() {
        assert_eq!(started(production()), ["s1", "s2", "s3", "web1"]);
        assert_eq!(started(first_server()), ["s1"]);
        assert_eq!(started(other_servers()), ["s2", "s3"]);
        let restore = first_server().find(|step| step.action == Action::RunAgent);
        assert!(restore.is_some_and(|step| step.code.contains("-restore=/mnt/backups")));
    }
}
