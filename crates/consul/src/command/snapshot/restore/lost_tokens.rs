//! The warning of `snapshot restore -dry-run` about the instances whose tokens the snapshot lacks.

use client::history::{ChangeFilter, HistoryChanges, Kind, Position, Refusal};
use client::{Client, QueryOptions};
use model::{Index, RestoreMode, RestorePart, Section, Text};
use snapshots::{Authors, InstanceWithoutToken, LostTokens};
use wording::printable;

use crate::console::Console;
use crate::http;

/// The most pages of history that are read. The rules of the tokens decide about older instances.
const PAGES_MAX: usize = 1000;

/// Returns whether the restore of this part, or of everything, removes the tokens that its snapshot lacks.
pub(super) fn are_removed(part: Option<&RestorePart>) -> bool {
    part.is_none_or(|it| it.includes(Section::Acl) && it.mode() == RestoreMode::Replace)
}

/// Prints up to `names` instances that can't register again.
pub(super) fn warn(
    mut lost: LostTokens<'_>,
    (client, options): (&Client, &QueryOptions),
    names: u64,
    console: &mut Console<'_>,
) {
    if lost.is_empty() {
        return;
    }
    // If the request fails, the warning may name too many.
    let replication =
        http::block_on(async { Ok(client.acl_replication(&options.datacenter).await?) });
    if replication.is_ok_and(|it| it.enabled) {
        lost.keep_local();
    }
    let (mut authors, from) = (Authors::default(), lost.authors_from());
    if let Err(error) = http::block_on(read_authors(client, options, from, &mut authors)) {
        console.eprintln(format_args!(
            "Warning: cannot read from history which tokens have registered the instances: {error:#}"
        ));
    }
    let instances = lost.instances(&authors);
    if instances.is_empty() {
        return;
    }
    console.eprintln(format_args!(
        "Warning: {} instance(s) can't register again if the snapshot lacks their tokens. Give them other tokens after the \
         restore, or keep the present ones with -skip=acl:",
        instances.len()
    ));
    let names = usize::try_from(names).unwrap_or(usize::MAX);
    for InstanceWithoutToken { name, service, accessor, description, is_certain } in
        instances.iter().take(names)
    {
        let [name, service, description] =
            [name, service, description].map(|it| printable(&it.to_str_lossy()));
        let verb = if *is_certain { "has" } else { "may have" };
        console.eprintln(format_args!(
            "  {name} of the service {service} {verb} the token {accessor} \"{description}\", which the snapshot lacks"
        ));
    }
    if instances.len() > names {
        console.eprintln(format_args!("  and {} more; raise -names", instances.len() - names));
    }
}

/// Reads the authors of the instances that have changed since an index, as far as history has them.
async fn read_authors(
    client: &Client,
    options: &QueryOptions,
    from: Index,
    authors: &mut Authors,
) -> anyhow::Result<()> {
    let mut request = HistoryChanges {
        filter: ChangeFilter { kinds: vec![Kind::Service], ..ChangeFilter::default() },
        is_descending: true,
        omits_values: true,
        limit: HistoryChanges::LIMIT_MAX,
        ..HistoryChanges::default()
    };
    for _ in 0..PAGES_MAX {
        let page = match client.history_changes(&request, options).await? {
            Ok(page) => page,
            Err(Refusal::Disabled | Refusal::Missing(_)) => break,
            Err(refusal) => anyhow::bail!("{refusal:?}"),
        };
        // A gap may hide a later change by another token.
        let from = page.gaps.iter().map(|gap| gap.to.saturating_add(1)).fold(from, Index::max);
        for change in page.changes.iter().take_while(|it| it.index >= from) {
            let Some(author) = &change.author else { continue };
            let name = Text::from(change.name.as_str());
            authors.by_instance.entry(name).or_insert((change.index, author.accessor.parse().ok()));
        }
        authors.read_from = from.max(page.cursor.record.index);
        if !page.more || page.cursor.record.index < from || !page.gaps.is_empty() {
            break;
        }
        request.before = Some(Position::Cursor(page.cursor));
    }
    Ok(())
}
