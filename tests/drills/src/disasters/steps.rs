//! The steps of "Run in production", and those of the rebuild in "Recover from a disaster".

use manual::Item;

const PRODUCTION: &str = include_str!("../../../../docs/guides/production.md");
const RECOVER: &str = include_str!("../../../../docs/guides/recover.md");
const DATACENTERS: &str = include_str!("../../../../docs/guides/datacenters.md");

/// The headings at which the rebuild begins, goes on with the other servers, and has ended.
const REBUILD: &str = "\n## Rebuild after the loss of all servers\n";
const OTHER_SERVERS: &str = "\n### 3. Add the other servers\n";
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
    parse(section(REBUILD, OTHER_SERVERS))
}

/// Returns the remaining steps of the rebuild.
pub(super) fn other_servers() -> impl Iterator<Item = Step<'static>> {
    parse(section(OTHER_SERVERS, REHEARSAL))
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
        assert_eq!((&*set_up(&first), &*set_up(&again)), ("s1 s2 s3 web1", "s1 s2 s3"));
        assert!(first.len() <= 8 && again.len() <= 6, "{first:?} {again:?}");
        assert_eq!(set_up(&Vec::from_iter(second_datacenter())), "dc2-s1");
    }
}
