//! The messages of history.

use std::sync::Arc;

use model::history::*;
use model::{Command, KvVerb, Lane, LogEntry, Operation, ReadRequest, ReadResponse};
use testkit::each_variant;

use super::{Messages, encoded, entry, id, op, replies};
use crate::{Hop, Meta, RestoreOptions, Saved, SnapshotHistory, SnapshotRequest, Source};

const RECORD: RecordId = RecordId { index: 7, time_ms: 1_800_000_000_000 };
const GAP: Gap = Gap { from: 2, to: 3 };
const TERMS: RestoreTerms = RestoreTerms {
    time_ms: 1,
    kept_bytes: Some(2),
    forgets_upto: 3,
    locks: None,
    keeps_losses: false,
};

fn cursor() -> Cursor {
    Cursor { timeline: id(1), record: RECORD, position: 4 }
}

fn timeline() -> Arc<Timeline> {
    let exclude_prefixes = vec!["hot/".into()];
    Arc::new(Timeline { id: id(1), origin: Origin::Enable, first_index: 5, exclude_prefixes })
}

fn purge() -> Purge {
    Purge { index: 6, kind: Kind::Kv, name: "db/".into(), is_prefix: true }
}

fn archive() -> ArchivePosition {
    let first = RecordId { index: 5, time_ms: 6 };
    ArchivePosition { destination: "s3://a".into(), timeline: id(1), first, last: RECORD }
}

fn ops() -> [HistoryOp; 10] {
    let row = RowWrite {
        kind: Kind::Kv,
        name: "a".into(),
        expected: Some(8),
        image: Some(Image::Kv(entry())),
    };
    [
        HistoryOp::Configure(Configure {
            enabled: Some(true),
            exclude_prefixes: Some(vec!["hot/".into()]),
            new_timeline: false,
            timeline: id(1),
            is_bootstrap: true,
        }),
        HistoryOp::Purge(purge()),
        HistoryOp::Recover(id(2)),
        HistoryOp::UndoRestore(UndoRestore {
            id: id(2),
            index: 7,
            omitted_tokens: vec![model::TokenId("t".into())],
            added_token: None,
            terms: TERMS,
            fingerprint: None,
        }),
        HistoryOp::ForgetRestores(7),
        HistoryOp::Acknowledge(Some(7)),
        HistoryOp::SetBackup(model::backup::Settings::default()),
        HistoryOp::Exported(7),
        HistoryOp::ForgetRestore(7),
        HistoryOp::Revert(Revert {
            id: id(2),
            sequence: 3,
            is_last: true,
            cause: RevertCause::Undo,
            timeline: id(1),
            rows: vec![row],
            writes_catalog: false,
            spares_sessions: false,
        }),
    ]
}

pub(super) fn command() -> Command {
    Command::History(Box::new(HistoryOp::Purge(purge())))
}

pub(super) fn requests() -> Vec<ReadRequest> {
    let filter = ChangeFilter {
        kinds: vec![Kind::Service],
        name: Some("n/a".into()),
        prefix: "n/".into(),
        service: Some("api".into()),
        accessor: Some(id(3)),
    };
    let (after, before) = (Position::Cursor(cursor()), Some(Position::Point(Point::Index(9))));
    let (is_descending, omits_values) = (true, false);
    vec![
        HistoryChanges {
            filter,
            after: Some(after),
            before,
            is_descending,
            omits_values,
            limit: 10,
        }
        .into(),
        HistoryKv { key: "a/".into(), recurse: true, at: Point::Age(600) }.into(),
        HistoryKeyCount { index: 7, prefix: "a/".into() }.into(),
        HistoryStatus.into(),
        HistoryExport { after, upto: Some(9), stored: vec![archive()] }.into(),
    ]
}

fn change() -> Change {
    let author = Author { accessor: Some(id(3)), description: "job".into(), address: "::1".into() };
    Change {
        index: 7,
        time_ms: RECORD.time_ms,
        timeline: id(1),
        operation: "kv.set".into(),
        author: Some(author),
        kind: Kind::Kv,
        name: "a".into(),
        action: Action::Update,
        before: None,
        after: Some(ShownImage::Row(Image::Kv(entry()))),
        withheld: Some(Withheld::Acl),
    }
}

pub(super) fn responses() -> Vec<ReadResponse> {
    let status = Status {
        cut_short: None,
        restores: Vec::new(),
        losses: Vec::new(),
        timeline: Some(timeline()),
        first: RecordId::default(),
        last: RECORD,
        bytes: 8,
        gaps: vec![GAP],
        archives: vec![Archive { position: archive(), lag_ms: 9 }],
    };
    let cursor = cursor();
    vec![
        ReadResponse::HistoryChanges(Ok(Changes {
            changes: vec![change()],
            cursor,
            more: true,
            gaps: vec![GAP],
            restores: Vec::new(),
        })),
        ReadResponse::HistoryKv(Ok(vec![entry()])),
        ReadResponse::HistoryKv(Err(Refusal::Disabled)),
        ReadResponse::HistoryKeyCount(Ok(KeyCount {
            created: 1,
            changed: 2,
            deleted: 3,
            first: "a".into(),
        })),
        ReadResponse::HistoryStatus(status),
        ReadResponse::HistoryExport(Ok(Export { records: vec![1, 2], cursor, more: false })),
    ]
}

pub(super) fn operations() -> Vec<Operation> {
    let target = RevertTarget::Record { index: 7, force: false };
    let revert = RevertRequest { target, dry_run: true };
    let undo = UndoRequest { skip_changed: true, ..UndoRequest::new(UndoScope::Record(7)) };
    vec![
        Operation::Revert(Box::new(revert)),
        Operation::Undo(Box::new(undo)),
        Operation::ReportArchives(vec![archive()]),
    ]
}

pub(super) fn reverted() -> Box<Result<Reverted, Refusal>> {
    let objects = vec![(Action::Create, Kind::Kv, "a".into())];
    let left = Vec::new();
    Box::new(Ok(Reverted {
        index: 1,
        created: 2,
        changed: 3,
        deleted: 4,
        skipped: 5,
        objects,
        left,
        ..Reverted::default()
    }))
}

/// The messages that only members with format 2 exchange.
pub(super) fn parts() -> Messages {
    let stamp = Stamp { accessor: Some(id(3)), address: "::1".into(), time_ms: RECORD.time_ms };
    let stamped = LogEntry { at_ms: 1, command: Command::Kv(op(KvVerb::Set)), stamp: Some(stamp) };
    let stamped = encoded(vec![("Entry.Stamped".to_owned(), stamped)]);
    let source = Some(Source::UnixSocket("a.dc1".into()));
    let restore =
        SnapshotRequest::Restore(Hop::First, RestoreOptions { source, ..Default::default() });
    let restore = encoded(vec![("SnapshotRequest.Source".to_owned(), restore)]);
    let history = SnapshotHistory { cursor: cursor(), origin: Origin::Restore };
    let saved = Saved::new(Meta::default(), Some(history));
    let saved = replies(vec![("Saved.History".to_owned(), Ok(saved))]);
    [stamped, restore, enums(), images(), undos(), restores(), living_sessions(), saved].concat()
}

pub(super) fn restored() -> Restored {
    let changes =
        vec![KindChanges { kind: Kind::Kv, added: 1, changed: 2, removed: 300, before: 400 }];
    Restored { index: 7, changes, can_undo: true, ..Restored::default() }
}

/// The fields about restores that level 8 has added.
fn restores() -> Messages {
    let commit = model::RestoreCommit { id: id(1), chunks: 2, hash: [3; 32], terms: Some(TERMS) };
    let restore = RestoreChoices { revives_deleted_tokens: true, no_undo: true };
    let request = UndoRequest { restore, ..UndoRequest::new(UndoScope::Record(7)) };
    let restore = Some(RestoreUndone {
        later_writes: 1,
        warnings: vec!["w".into()],
        can_undo: true,
        ..RestoreUndone::default()
    });
    let restores = vec![KeptRestore { index: 7, time_ms: 1, bytes: 2, later_writes: 3 }];
    let losses = Vec::from_iter(Loss::of(&restored(), 1));
    let summary = crate::RestoreSummary { restored: Some(restored()), ..Default::default() };
    [
        encoded(vec![("RestoreCommit.Terms".to_owned(), commit)]),
        encoded(vec![(
            "RestoreOptions.NoUndo".to_owned(),
            RestoreOptions { no_undo: true, ..RestoreOptions::default() },
        )]),
        encoded(vec![("UndoRequest.Restore".to_owned(), request)]),
        encoded(vec![("Reverted.Restore".to_owned(), Reverted { restore, ..Reverted::default() })]),
        encoded(vec![(
            "HistoryStatus.Restores".to_owned(),
            Status { restores, losses, ..Status::default() },
        )]),
        replies(vec![("RestoreSummary.Restored".to_owned(), Ok(summary))]),
    ]
    .concat()
}

/// The fields about restores and undos that level 9 has added.
fn living_sessions() -> Messages {
    let rule = model::history::LockRule { is_own_snapshot: true, writes_held_keys: true };
    let terms = RestoreTerms { locks: Some(rule), ..TERMS };
    let undo = UndoRestore { terms, fingerprint: Some(5), ..UndoRestore::default() };
    let request = UndoRequest { fingerprint: Some(5), ..UndoRequest::new(UndoScope::Record(7)) };
    let session_keys = model::history::SessionKeys { held: 1, ended: 2 };
    let reverted = Reverted {
        restore: Some(RestoreUndone { session_keys, ..RestoreUndone::default() }),
        returning_tokens: model::ChangedNames { count: 1, names: vec!["a".into()] },
        fingerprint: Some(5),
        ..Reverted::default()
    };
    let restored = Some(Restored { session_keys, ..Restored::default() });
    let summary = crate::RestoreSummary { restored, session_keys, ..Default::default() };
    [
        encoded(vec![("UndoRestore.Locks".to_owned(), undo)]),
        encoded(vec![(
            "RestoreTerms.KeepsLosses".to_owned(),
            RestoreTerms { keeps_losses: true, ..TERMS },
        )]),
        encoded(vec![("UndoRequest.Fingerprint".to_owned(), request)]),
        encoded(vec![("Reverted.Fingerprint".to_owned(), reverted)]),
        replies(vec![("RestoreSummary.SessionKeys".to_owned(), Ok(summary))]),
    ]
    .concat()
}

fn enums() -> Messages {
    let points = [Point::Index(1), Point::Time(2), Point::Age(3)];
    let positions = [Position::Point(Point::Index(1)), Position::Cursor(cursor())];
    let targets = [
        RevertTarget::Record { index: 1, force: true },
        RevertTarget::Keys { key: "a/".into(), recurse: true, at: Point::Index(1), merge: false },
    ];
    let refusals = [
        Refusal::Disabled,
        Refusal::Missing(Missing { reason: MissingReason::Gap, range: GAP, cursor: cursor() }),
        Refusal::AmbiguousTime(1, 2),
        Refusal::NoRecord(3),
        Refusal::Changed(vec![(Kind::Kv, "a".into())], 4),
        Refusal::RevivesTokens(vec!["t".into()]),
    ];
    let shown =
        [ShownImage::Row(Image::Purge(Arc::new(purge()))), ShownImage::Token(Arc::default())];
    [
        encoded(each_variant!(HistoryOp { Configure, Purge, Recover, Revert, UndoRestore, ForgetRestores, Acknowledge, SetBackup, Exported, ForgetRestore } of ops())),
        encoded(each_variant!(Point { Index, Time, Age } of points)),
        encoded(each_variant!(Position { Point, Cursor } of positions)),
        encoded(each_variant!(RevertTarget { Record, Keys } of targets)),
        encoded(each_variant!(RevertCause { Undo, Revert } of [RevertCause::Undo, RevertCause::Revert])),
        encoded(each_variant!(Refusal {
            Disabled, Missing, AmbiguousTime, NoRecord, Changed, RevivesTokens,
        } of refusals)),
        encoded(each_variant!(MissingReason {
            Expired, Gap, Timeline, Diverged, Excluded, Purged,
        } of MissingReason::ALL)),
        encoded(each_variant!(Origin { Bootstrap, Enable, Restore, Diverged } of Origin::ALL)),
        encoded(each_variant!(Kind {
            Kv, Node, Service, Check, Session, Policy, Role, Token, Query, Operator, History,
            AuthMethod, BindingRule, Trust,
        } of Kind::ALL)),
        encoded(each_variant!(Action { Create, Update, Delete } of [Action::Create, Action::Update, Action::Delete])),
        encoded(each_variant!(Withheld { Acl, Purged } of [Withheld::Acl, Withheld::Purged])),
        encoded(each_variant!(ShownImage { Row, Token } of shown)),
    ]
    .concat()
}

/// The enums of an undo, and the fields that level 6 has added.
fn undos() -> Messages {
    let scopes = [
        UndoScope::Record(1),
        UndoScope::Author { accessor: id(3), since: Point::Age(2) },
        UndoScope::Keys { key: "a/".into(), recurse: true, at: Point::Index(1), merge: false },
    ];
    let [.., HistoryOp::Revert(part)] = ops() else { panic!("the last one is a revert") };
    let part = Revert { rows: Vec::new(), writes_catalog: true, ..part };
    let sparing = Revert { spares_sessions: true, ..part.clone() };
    let left = vec![Left { reason: LeftReason::Session, kind: Kind::Kv, name: "a".into() }];
    let (changes, gaps, restores) = (Vec::new(), Vec::new(), vec![change()]);
    let page = Changes { changes, cursor: cursor(), more: false, gaps, restores };
    [
        encoded(each_variant!(UndoScope { Record, Author, Keys } of scopes)),
        encoded(each_variant!(LeftReason {
            Changed, Session, Dependency, Agent, Unsupported,
        } of LeftReason::ALL)),
        encoded(vec![("Revert.writes_catalog".to_owned(), part)]),
        encoded(vec![("Revert.spares_sessions".to_owned(), sparing)]),
        encoded(vec![("Reverted.left".to_owned(), Reverted { left, ..Reverted::default() })]),
        encoded(vec![("Changes.restores".to_owned(), page)]),
    ]
    .concat()
}

fn images() -> Messages {
    let images = [
        Image::Kv(entry()),
        Image::Node(Arc::new(super::node())),
        Image::Service("web1".into(), Arc::new(super::service())),
        Image::Check(Arc::new(super::check())),
        Image::Session(Arc::new(super::session())),
        Image::Policy(Arc::default()),
        Image::Role(Arc::default()),
        Image::Token(Arc::new(super::token())),
        Image::Query(Arc::new(super::query())),
        Image::Autopilot(Arc::new(model::AutopilotConfig {
            cleanup_dead_servers: false,
            server_stabilization_time: std::time::Duration::ZERO,
            ..model::AutopilotConfig::default()
        })),
        Image::Limits(vec![(Lane::Keys, 1)]),
        Image::Timeline(timeline()),
        Image::Purge(Arc::new(purge())),
        Image::AuthMethod(Arc::default()),
        Image::BindingRule(Arc::default()),
        Image::Trust(Arc::new(super::identity::rows()[0].clone())),
        Image::Backup(Arc::default()),
        Image::Export(7),
    ];
    encoded(each_variant!(Image {
        Kv, Node, Service, Check, Session, Policy, Role, Token, Query, Autopilot, Limits, Timeline, Purge,
        AuthMethod, BindingRule, Trust, Backup, Export,
    } of images))
}
