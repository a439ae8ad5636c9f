//! The published members, with indexes that keep lookups independent of the size of the pool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::id::Id;
use crate::member::{Member, Status};
use crate::published::PublishedMember;

/// The name and the value of a tag. They are constants of the program, which bounds the number of indexes.
type Tag = (&'static str, &'static str);

/// The published members of a pool.
#[derive(Debug, Default)]
pub(crate) struct MemberTable {
    by_id: BTreeMap<Id, PublishedMember>,
    /// The members with each tag that has been queried, sorted by name.
    by_tag: BTreeMap<Tag, Arc<Vec<Member>>>,
    /// The members with upper-case letters in their names, by the id of the lower-case name.
    mixed_case: BTreeMap<Id, BTreeSet<Id>>,
    /// The number of members in each status.
    counts: BTreeMap<Status, usize>,
    /// The number of HashiCorp's agents that are alive or leaving.
    hashicorp: usize,
}

impl MemberTable {
    pub(crate) fn get(&self, id: Id) -> Option<Member> {
        self.by_id.get(&id).map(PublishedMember::member)
    }

    pub(crate) fn published(&self, id: Id) -> Option<&PublishedMember> {
        self.by_id.get(&id)
    }

    /// Returns the ids of the members that are alive or leaving.
    pub(crate) fn up(&self) -> impl Iterator<Item = Id> {
        self.by_id.iter().filter(|(_, member)| member.is_up()).map(|(id, _)| *id)
    }

    pub(crate) const fn has_hashicorp(&self) -> bool {
        self.hashicorp > 0
    }

    pub(crate) fn count(&self, status: Status) -> usize {
        self.counts.get(&status).copied().unwrap_or_default()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn snapshot(&self) -> MemberSnapshot {
        MemberSnapshot(self.by_id.values().cloned().collect())
    }

    /// Adds or replaces a member.
    pub(crate) fn insert(&mut self, id: Id, member: PublishedMember) {
        self.remove(id);
        let name = &member.record.name;
        for (_, tagged) in self.by_tag.iter_mut().filter(|(tag, _)| has_tag(&member, **tag)) {
            let at = tagged.partition_point(|other| other.name < *name);
            Arc::make_mut(tagged).insert(at, member.member());
        }
        let lowercase = lowercase_id(name);
        if lowercase != id {
            self.mixed_case.entry(lowercase).or_default().insert(id);
        }
        *self.counts.entry(member.status).or_default() += 1;
        self.hashicorp += usize::from(member.record.is_hashicorp && member.is_up());
        self.by_id.insert(id, member);
    }

    pub(crate) fn remove(&mut self, id: Id) {
        let Some(member) = self.by_id.remove(&id) else { return };
        *self.counts.entry(member.status).or_default() -= 1;
        self.hashicorp -= usize::from(member.record.is_hashicorp && member.is_up());
        let name = &member.record.name;
        for (_, tagged) in self.by_tag.iter_mut().filter(|(tag, _)| has_tag(&member, **tag)) {
            Arc::make_mut(tagged).retain(|other| other.name != *name);
        }
        let lowercase = lowercase_id(name);
        if let Some(ids) = self.mixed_case.get_mut(&lowercase) {
            ids.remove(&id);
            if ids.is_empty() {
                self.mixed_case.remove(&lowercase);
            }
        }
    }

    /// Returns the members with this tag. The first call for a tag builds its index.
    pub(crate) fn tagged(&mut self, tag: Tag) -> Arc<Vec<Member>> {
        Arc::clone(self.by_tag.entry(tag).or_insert_with(|| {
            let tagged = self.by_id.values().filter(|member| has_tag(member, tag));
            Arc::new(MemberSnapshot(tagged.cloned().collect()).into_members())
        }))
    }

    /// Returns the members with this name, ignoring case.
    pub(crate) fn named(&self, name: &str) -> Vec<Member> {
        let lowercase = lowercase_id(name);
        let others = self.mixed_case.get(&lowercase).into_iter().flatten().copied();
        others.chain([lowercase]).filter_map(|id| self.get(id)).collect()
    }
}

fn has_tag(member: &PublishedMember, (name, value): Tag) -> bool {
    member.record.tags.get(name).is_some_and(|actual| actual == value)
}

/// Converts each character by itself, because `str::to_lowercase` treats a final sigma differently.
fn lowercase_id(name: &str) -> Id {
    Id::of(&name.chars().flat_map(char::to_lowercase).collect::<String>())
}

/// All members at one moment. It shares names and tags with the pool, so another thread can do the copying and
/// sorting without holding a lock.
#[derive(Debug)]
pub struct MemberSnapshot(Vec<PublishedMember>);

impl MemberSnapshot {
    /// Returns the members, sorted by name.
    pub fn into_members(self) -> Vec<Member> {
        self.sorted().map(|member| member.member()).collect()
    }

    /// Passes the name, tags and status of each member to `visit`, sorted by name.
    pub fn visit(self, mut visit: impl FnMut(&str, &BTreeMap<String, String>, Status)) {
        self.sorted().for_each(|it| visit(&it.record.name, &it.record.tags, it.status));
    }

    /// Returns the sorted names.
    pub fn into_names(self) -> Vec<String> {
        self.sorted().map(|member| member.record.name.clone()).collect()
    }

    fn sorted(mut self) -> impl Iterator<Item = PublishedMember> {
        self.0.sort_unstable_by(|one, other| one.record.name.cmp(&other.record.name));
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Versions;
    use crate::published::Profile;

    const SERVER: Tag = ("role", "server");

    fn publish(table: &mut MemberTable, name: &str, role: &str, status: Status) {
        let record = Arc::new(Profile {
            is_hashicorp: false,
            name: name.to_owned(),
            tags: [("role".to_owned(), role.to_owned())].into(),
            protocol: Versions::PROTOCOL,
            delegate: Versions::DELEGATE,
        });
        let (address, since) = ("10.0.0.1:8301".parse().unwrap(), tokio::time::Instant::now());
        table.insert(Id::of(name), PublishedMember { record, address, status, since });
    }

    fn describe(members: &[Member]) -> Vec<String> {
        members.iter().map(|member| format!("{} {}", member.name, member.status)).collect()
    }

    #[test]
    fn the_tag_index_follows_only_its_members() {
        let mut table = MemberTable::default();
        publish(&mut table, "b", "server", Status::Alive);
        let first = table.tagged(SERVER);
        publish(&mut table, "a", "client", Status::Alive);
        assert!(Arc::ptr_eq(&first, &table.tagged(SERVER)));
        publish(&mut table, "b", "server", Status::Failed);
        publish(&mut table, "a", "server", Status::Alive);
        assert_eq!(describe(&table.tagged(SERVER)), ["a alive", "b failed"]);
        publish(&mut table, "a", "client", Status::Alive);
        table.remove(Id::of("b"));
        assert!(table.tagged(SERVER).is_empty());
        assert_eq!(describe(&first), ["b alive"]);
    }

    #[test]
    fn names_are_found_in_any_case() {
        let mut table = MemberTable::default();
        for name in ["Wéb", "wéb", "other"] {
            publish(&mut table, name, "client", Status::Alive);
        }
        assert_eq!(describe(&table.named("WÉB")), ["Wéb alive", "wéb alive"]);
        table.remove(Id::of("Wéb"));
        assert_eq!(describe(&table.named("Wéb")), ["wéb alive"]);
        assert!(table.mixed_case.is_empty());
    }
}
