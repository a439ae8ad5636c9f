//! Responses of history for the transcripts: `given history REQUEST [VARIANT]`.

use std::sync::Arc;

use model::history::{
    Action, Archive, ArchivePosition, Author, Change, Changes, Cursor, Export, Gap, Image,
    KeyCount, Kind, Left, LeftReason, Missing, MissingReason, Origin, Purge, RecordId, Refusal,
    Reverted, ShownImage, Status, Timeline, Withheld,
};
use model::trust::{ClusterSettings, TrustRow};
use model::{AutopilotConfig, Lane, OperationResponse, ReadResponse, Uuid};
use rpc::Meta;
use testkit::FakeResponse;

use crate::{acl_fixtures, fixtures, recovery_fixtures};

const TIMELINE: Uuid = Uuid::from_u128(0x0b9e_52c4 << 96);
const FIRST: RecordId = RecordId { index: 3, time_ms: 1_799_000_000_000 };
const LAST: RecordId = RecordId { index: 12, time_ms: 1_799_745_243_120 };
const GAP: Gap = Gap { from: 5, to: 7 };

pub(crate) fn response(name: &str, meta: &Meta) -> FakeResponse {
    let (request, variant) = name.split_once(' ').unwrap_or((name, ""));
    let cursor = Cursor::after(TIMELINE, LAST);
    let response = match request {
        "restored" => {
            let (changes, gaps) = (Vec::new(), Vec::new());
            let (operation, name) = ("restore".into(), "timeline".into());
            let restores = vec![Change { operation, name, after: None, ..change("start") }];
            ReadResponse::HistoryChanges(Ok(Changes {
                changes,
                cursor,
                more: false,
                gaps,
                restores,
            }))
        }
        "changes" => ReadResponse::HistoryChanges(unless_refused(variant, || {
            let changes: Vec<_> = variant.split_whitespace().map(change).collect();
            let gaps = Vec::from_iter((changes.len() > 1).then_some(GAP));
            Changes { more: !gaps.is_empty(), changes, cursor, gaps, restores: Vec::new() }
        })),
        "count" => ReadResponse::HistoryKeyCount(unless_refused(variant, || KeyCount {
            created: 1,
            changed: 2,
            deleted: 214,
            first: "app/a".into(),
        })),
        "kv" => ReadResponse::HistoryKv(unless_refused(variant, || {
            variant.split_whitespace().filter_map(fixtures::key).collect()
        })),
        "export" => ReadResponse::HistoryExport(unless_refused(variant, || Export {
            records: b"\xffrecords".to_vec(),
            cursor,
            more: true,
        })),
        "status" if variant == "disabled" => ReadResponse::HistoryStatus(Status::default()),
        "status" => ReadResponse::HistoryStatus(status()),
        "reverted" if variant == "restore" => {
            let restore = Some(model::history::RestoreUndone {
                later_writes: 3,
                warnings: vec!["why".to_owned()],
                can_undo: true,
                session_keys: model::history::SessionKeys { held: 2, ended: 1 },
            });
            let outcome = Ok(Reverted { restore, ..Reverted::of(&restored()) });
            return FakeResponse::Operate(OperationResponse::Reverted(Box::new(outcome)));
        }
        "reverted" => {
            let outcome = unless_refused(variant, || reverted(variant == "dry-run"));
            return FakeResponse::Operate(OperationResponse::Reverted(Box::new(outcome)));
        }
        other => panic!("unknown response of history {other:?}"),
    };
    FakeResponse::Read(response, *meta)
}

fn unless_refused<T>(variant: &str, result: impl FnOnce() -> T) -> Result<T, Refusal> {
    let cursor = Cursor::after(TIMELINE, LAST);
    Err(match variant {
        "disabled" => Refusal::Disabled,
        "ambiguous" => Refusal::AmbiguousTime(8, 11),
        "no-record" => Refusal::NoRecord(9),
        "changed" => Refusal::Changed(vec![(Kind::Kv, "app/a".into())], 214),
        "revives" => Refusal::RevivesTokens(vec![Uuid::from_u128(1).to_string().into()]),
        _ => match MissingReason::ALL.into_iter().find(|reason| reason.name() == variant) {
            Some(reason) => Refusal::Missing(Missing { reason, range: GAP, cursor }),
            None => return Ok(result()),
        },
    })
}

fn timeline() -> Arc<Timeline> {
    let exclude_prefixes = vec!["vault/".into()];
    Arc::new(Timeline { id: TIMELINE, origin: Origin::Enable, first_index: 4, exclude_prefixes })
}

fn status() -> Status {
    let destination = "s3://backups/consul".into();
    let position = ArchivePosition { destination, timeline: TIMELINE, first: FIRST, last: LAST };
    let archives = vec![Archive { position, lag_ms: 2900 }];
    let timeline = Some(timeline());
    let restores = vec![model::history::KeptRestore {
        index: 7,
        time_ms: FIRST.time_ms,
        bytes: 512,
        later_writes: 3,
    }];
    let losses = Vec::from_iter(model::history::Loss::of(&restored(), FIRST.time_ms));
    let cut_short =
        Some(model::history::CutShort { message: "short".into(), remedy: "raise".into() });
    Status {
        timeline,
        first: FIRST,
        last: LAST,
        bytes: 4096,
        gaps: vec![GAP],
        archives,
        cut_short,
        restores,
        losses,
    }
}

pub(crate) fn restored() -> model::history::Restored {
    let keys = model::history::KindChanges {
        kind: Kind::Kv,
        added: 1,
        changed: 2,
        removed: 300,
        before: 400,
    };
    model::history::Restored { index: 7, changes: vec![keys], can_undo: true, ..Default::default() }
}

fn reverted(is_dry_run: bool) -> Reverted {
    let objects = Vec::from_iter(is_dry_run.then(|| (Action::Create, Kind::Kv, "app/a".into())));
    let tokens = Vec::from_iter(is_dry_run.then(|| "6f1c20aa".to_owned()));
    let index = if is_dry_run { 0 } else { 13 };
    let left = vec![Left { reason: LeftReason::Session, kind: Kind::Kv, name: "app/lock".into() }];
    Reverted {
        index,
        created: 214,
        changed: 2,
        deleted: 1,
        skipped: 3,
        objects,
        left,
        restore: None,
        returning_tokens: model::ChangedNames { count: tokens.len() as u64, names: tokens },
        fingerprint: is_dry_run.then_some(0xc0ffee),
    }
}

/// Returns the creation of an image, or an update whose images are withheld.
fn change(name: &str) -> Change {
    let author = Author {
        accessor: Some(Uuid::from_u128(0x6f1c_20aa << 96)),
        description: "deploy job".into(),
        address: "10.0.4.17".into(),
    };
    let update = Change {
        index: LAST.index,
        time_ms: LAST.time_ms,
        timeline: TIMELINE,
        operation: "txn".into(),
        author: Some(author),
        kind: Kind::Kv,
        name: name.into(),
        action: Action::Update,
        before: None,
        after: None,
        withheld: None,
    };
    let (kind, after) = match name {
        "unreadable" => return Change { author: None, withheld: Some(Withheld::Acl), ..update },
        "leaked" => {
            let author = Some(Author { address: "leader".into(), ..Author::default() });
            return Change { author, withheld: Some(Withheld::Purged), ..update };
        }
        "token" => (Kind::Token, ShownImage::Token(acl_fixtures::token())),
        _ => (image(name).kind(), ShownImage::Row(image(name))),
    };
    Change { kind, action: Action::Create, after: Some(after), ..update }
}

fn image(name: &str) -> Image {
    let purge = |is_prefix| Purge { index: 12, kind: Kind::Kv, name: "db/".into(), is_prefix };
    match name {
        "node" => Image::Node(fixtures::node("n1")),
        "service" => Image::Service("n1".into(), fixtures::service("web-1")),
        "check" => Image::Check(fixtures::check("web")),
        "session" => Image::Session(fixtures::session("s")),
        "policy" => Image::Policy(acl_fixtures::policy()),
        "role" => Image::Role(acl_fixtures::role()),
        "stored-token" => Image::Token(fixtures::token("t")),
        "query" => Image::Query(fixtures::query("q")),
        "autopilot" => Image::Autopilot(AutopilotConfig::default().into()),
        "limits" => Image::Limits(vec![(Lane::Keys, 500)]),
        "backup" => Image::Backup(model::backup::Settings::default().into()),
        "export" => Image::Export(11),
        "recovered" => {
            let recoveries = vec![recovery_fixtures::record()];
            let cluster = ClusterSettings { recoveries, ..ClusterSettings::default() };
            Image::Trust(Arc::new(TrustRow::Cluster(cluster)))
        }
        "start" => Image::Timeline(timeline()),
        "purge" => Image::Purge(purge(false).into()),
        "purge-prefix" => Image::Purge(purge(true).into()),
        key => Image::Kv(fixtures::key(key).unwrap()),
    }
}
