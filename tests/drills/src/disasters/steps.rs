//! The steps of "Run in production", and those of the rebuild in "Recover from a disaster".

use manual::Item;

const PRODUCTION: &str = include_str!("../../../../docs/guides/production.md");
const RECOVER: &str = include_str!("../../../../docs/guides/recover.md");
const DATACENTERS: &str = include_str!("../../../../docs/guides/datacenters.md");

/// The headings around the parts that the drill follows.
const UNATTENDED: &str = "\n## Recover without a person\n";
const REBUILD: &str = "\n## Rebuild after the loss of all servers\n";
const RECOVERY: &str = "\n### 2. Recover\n";
const CHECK: &str = "\n### 3. Check the result\n";
const RESTORE: &str = "\n### Choose the source yourself\n";
const REHEARSAL: &str = "\n## Rehearse it\n";

/// A command of the manual, all of which run on `s1`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a> {
    /// Whether to run it until it succeeds.
    pub(super) repeats: bool,
    pub(super) code: &'a str,
}

impl Step<'_> {
    /// Returns the machine that it sets up.
    pub(super) fn target(&self) -> Option<&str> {
        let (before, _) = self.code.split_once("sudo consul setup ")?;
        Some(before.split_once("ssh ").map_or("s1", |(_, host)| host.trim()))
    }

    /// Returns whether the cluster serves when it has ended.
    pub(super) fn waits(&self) -> bool {
        !self.code.contains(" -wait=0 ")
    }
}

/// Returns the steps that make the cluster.
pub(super) fn production() -> impl Iterator<Item = Step<'static>> {
    parse(PRODUCTION.split_once(UNATTENDED).map_or(PRODUCTION, |(steps, _)| steps))
}

/// Returns the steps that add the datacenter `dc2`.
pub(super) fn second_datacenter() -> impl Iterator<Item = Step<'static>> {
    parse(DATACENTERS.split_once("\n## Use another").map_or(DATACENTERS, |(steps, _)| steps))
}

/// Returns the steps of the rebuild after which `s1` serves.
///
/// They end with `setup restore`, which unlike `operator recover` takes a store, and need not wait for its heartbeat.
pub(super) fn first_server() -> impl Iterator<Item = Step<'static>> {
    let code = manual::example(section(RESTORE, REHEARSAL), "sh manual").trim();
    let preparation = parse(section(REBUILD, RECOVERY)).filter(|step| !is_remote(step));
    preparation.chain([Step { repeats: false, code }])
}

/// Returns the remaining steps of the rebuild.
pub(super) fn other_servers() -> impl Iterator<Item = Step<'static>> {
    parse(section(REBUILD, RECOVERY)).filter(is_remote).chain(parse(section(CHECK, RESTORE)))
}

fn is_remote(step: &Step<'_>) -> bool {
    step.target().is_some_and(|machine| machine != "s1")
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
    blocks.flat_map(|((language, options), code)| {
        assert!(
            language == "sh" && ["s1", "s1 until"].contains(&options),
            "the drill can't follow {code}"
        );
        code.lines().map(move |code| Step { repeats: options.ends_with("until"), code })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_up(steps: &[Step<'static>]) -> String {
        Vec::from_iter(steps.iter().filter_map(Step::target)).join(" ")
    }

    #[test]
    fn four_machines_take_eight_commands_and_their_rebuild_six_without_a_file() {
        let (first, again) =
            (Vec::from_iter(production()), Vec::from_iter(first_server().chain(other_servers())));
        assert_eq!((&*set_up(&first), &*set_up(&again)), ("s2 s3 s1 web1", "s1 s1 s2 s3"));
        assert!(first.len() <= 8 && again.len() <= 6, "{first:?} {again:?}");
        assert_eq!(set_up(&Vec::from_iter(second_datacenter())), "dc2-s1");
    }
}
