//! Plans the undo of one record, under the rules of each object's own route.

use std::sync::Arc;

use journal::{Item, Order, Place};
use model::history::{
    ChangeFilter, Image, Kind, MissingReason, Refusal, Reverted, RowChange, Slot,
};
use model::{
    ANONYMOUS, Access, AclPolicy, Error, Index, Permissions, PreparedQuery, Resource, Text,
    parse_uuid,
};

use super::plan::{Plan, is_alike};
use crate::Acl;
use crate::history::access::Viewer;
use crate::history::lookup::{Lookup, Stop};
use crate::history::past::{VERSION_OVERHEAD, require_within_memory};

/// The sender of an undo, and the settings that decide what it may write.
pub(super) struct Caller {
    pub(super) permissions: Permissions,
    pub(super) token: Text,
    pub(super) acl: Acl,
    /// Whether another datacenter manages the ACLs.
    pub(super) is_secondary: bool,
}

/// A change that the caller may reverse, and the object as it is.
struct Reversal {
    change: RowChange,
    live: Option<Image>,
}

/// Plans the undo of the record at `index`. With `force`, it overwrites later changes and revives tokens.
pub(super) fn plan(
    lookup: &Lookup,
    index: Index,
    force: bool,
    caller: &Caller,
) -> Result<Plan, Stop> {
    let mut plan = Plan::new(lookup);
    let reversals = read_record(lookup, index, caller, &mut plan.summary.skipped)?;
    if reversals.iter().any(|it| it.change.before == Slot::Purged) {
        return Err(lookup.missing(MissingReason::Purged, index, index));
    }
    // A lock that was acquired or released has changed nothing that an undo writes.
    let is_needed = |Reversal { change, .. }: &Reversal| {
        change.after == Slot::Purged || !is_alike(change.before.image(), change.after.image())
    };
    let reversals: Vec<Reversal> = reversals.into_iter().filter(is_needed).collect();
    for reversal in &reversals {
        check_acl_rules(reversal, caller)?;
    }
    if !force {
        check_conflicts(&reversals).map_err(Stop::Refused)?;
    }
    for Reversal { change: RowChange { kind, name, before, .. }, live } in reversals {
        let wanted = before.image().cloned().or_else(|| built_in(kind, &name));
        plan.add(kind, name, live.as_ref(), wanted);
    }
    Ok(plan)
}

/// Returns the changes of a record that an undo covers, if the caller may write all of them. Counts the visible others.
fn read_record(
    lookup: &Lookup,
    index: Index,
    caller: &Caller,
    skipped: &mut u64,
) -> Result<Vec<Reversal>, Stop> {
    if index == 0 || !lookup.has_reached(index)? {
        return Err(Stop::Refused(Refusal::NoRecord(index)));
    }
    lookup.require_current_timeline(index)?;
    let (view, all) = (lookup.reader.view(), ChangeFilter::default());
    let viewer = Viewer::new(view, &caller.permissions, None);
    let (mut reversals, mut size, mut exists) = (Vec::new(), 0, false);
    for item in
        lookup.reader.scan(Place::before(index), Place::after(index), Order::Ascending, &all)
    {
        let part = match item {
            Item::Part(part) => part,
            Item::Passed(_) => continue,
            Item::Hole(hole) => return Err(lookup.hole(hole)),
        };
        exists = true;
        for change in part.changes {
            if !change.kind.can_undo() {
                *skipped += u64::from(viewer.visible(&change).is_some());
                continue;
            }
            size += VERSION_OVERHEAD + store::history::weight(&change);
            let reversal = Reversal { live: view.row(change.kind, &change.name), change };
            authorize(&reversal, caller, index)?;
            require_within_memory(size)?;
            reversals.push(reversal);
        }
    }
    match (exists, reversals.is_empty(), *skipped) {
        (false, ..) => Err(Stop::Refused(Refusal::NoRecord(index))),
        (true, true, 0) => Err(denial(index).into()),
        (true, true, _) => Err(Stop::Failed(Error::Invalid(format!(
            "index {index} has changed no key, policy, role, token or query; other objects cannot be undone"
        )))),
        (true, false, _) => Ok(reversals),
    }
}

/// Returns a denial that names no object.
fn denial(index: Index) -> Error {
    Error::PermissionDeniedBecause(format!("requires write on all objects of index {index}"))
}

fn authorize(reversal: &Reversal, caller: &Caller, index: Index) -> Result<(), Error> {
    let (Reversal { change, live }, permissions) = (reversal, &caller.permissions);
    // The request has only an index, so a denial names only what the caller could list.
    let require = |resource, name: &Text| {
        permissions.require(resource, name, Access::Write).map_err(|named| {
            let lists = resource == Resource::Key && caller.acl.enable_key_list_policy;
            let access = if lists { Access::List } else { Access::Read };
            if permissions.unobserved().allows(resource, name, access) {
                named
            } else {
                denial(index)
            }
        })
    };
    let require_management = || permissions.require_management().map_err(|_| denial(index));
    match change.kind {
        Kind::Kv => require(Resource::Key, &change.name),
        Kind::Query => {
            let versions =
                [change.before.image(), change.after.image(), live.as_ref()].map(as_query);
            for query in versions.into_iter().flatten() {
                if query.is_acl_protected() {
                    require(Resource::Query, &query.name)?;
                } else {
                    require_management()?;
                }
            }
            // A query runs with its token, which the caller may never have known.
            let [wanted, _, live] = versions.map(|query| query.map(|query| &query.token));
            let is_known =
                |token: &Text| token.is_empty() || *token == caller.token || Some(token) == live;
            if wanted.is_none_or(is_known) && versions.iter().any(Option::is_some) {
                return Ok(());
            }
            require_management()
        }
        _ => require_management(),
    }
}

fn as_query(image: Option<&Image>) -> Option<&PreparedQuery> {
    let Image::Query(query) = image? else { return None };
    Some(query)
}

/// Refuses what the routes of tokens, policies and roles refuse.
fn check_acl_rules(Reversal { change, live }: &Reversal, caller: &Caller) -> Result<(), Error> {
    if !matches!(
        change.kind,
        Kind::Policy | Kind::Role | Kind::Token | Kind::AuthMethod | Kind::BindingRule
    ) {
        return Ok(());
    }
    if !caller.acl.is_enabled() {
        return Err(Error::AclsDisabled);
    }
    let is_local = |image: &Image| match image {
        Image::Token(token) => token.is_local(),
        Image::AuthMethod(method) => !method.is_global,
        Image::BindingRule(rule) => !rule.is_global,
        _ => false,
    };
    if caller.is_secondary && !change.before.image().into_iter().chain(live).all(is_local) {
        return Err(Error::Invalid(format!(
            "policies, roles and global tokens are copies here; undo their change in datacenter {:?}",
            caller.acl.datacenter
        )));
    }
    let Some(Image::Token(live)) = live else { return Ok(()) };
    if change.before != Slot::Absent {
        Ok(())
    } else if live.id == ANONYMOUS {
        Err(Error::invalid("Delete operation not permitted on the anonymous token"))
    } else if live.id == caller.token {
        Err(Error::invalid("Deletion of the request's authorization token is not permitted"))
    } else {
        Ok(())
    }
}

/// Refuses what needs `force`.
fn check_conflicts(reversals: &[Reversal]) -> Result<(), Refusal> {
    let revives = |Reversal { change, live }: &&Reversal| {
        live.is_none() && matches!(change.before.image(), Some(Image::Token(_)))
    };
    let revived = reversals.iter().filter(revives).map(|it| it.change.name.clone());
    let revived: Vec<Text> = revived.take(Reverted::OBJECTS_MAX).collect();
    if !revived.is_empty() {
        return Err(Refusal::RevivesTokens(revived));
    }
    let has_changed = |Reversal { change, live }: &&Reversal| match (&change.after, live) {
        (Slot::Absent, None) => false,
        (Slot::Present(after), Some(live)) => !after.is_same_version(live),
        _ => true,
    };
    let changed = || reversals.iter().filter(has_changed);
    let named =
        changed().take(Reverted::OBJECTS_MAX).map(|it| (it.change.kind, it.change.name.clone()));
    match changed().count() {
        0 => Ok(()),
        count => Err(Refusal::Changed(named.collect(), count as u64)),
    }
}

/// Returns the policy that exists under this id without being stored. It is never deleted.
fn built_in(kind: Kind, name: &Text) -> Option<Image> {
    let id = parse_uuid(name).filter(|_| kind == Kind::Policy)?;
    Some(Image::Policy(Arc::clone(AclPolicy::find_built_in(id)?)))
}
