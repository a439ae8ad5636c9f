//! Puts the servers' answers into the table.

use std::sync::Arc;

use model::{Error, QueryService, ReadRequest, ReadResponse, Text};

use super::errands::{COMPLETIONS_MAX, Completion};
use super::samples::{Samples, Selection};
use super::subject::{Key, Subject};
use super::table::{Content, Stamp, Table, duplicate};
use super::{Copies, Interface, Question, lacks_leader, millis, size, unix_millis};
use crate::subscriptions::Followed;
use crate::{Meta, ReadOptions, TokenHash, WithMeta};

impl Copies {
    /// Makes a response the copy of its request, unless the copy is newer.
    pub(crate) fn record(&self, question: Question<'_>, found: &WithMeta<ReadResponse>) {
        let Question { request, options, accepted } = question;
        // A server's own state outlasts the others anyway.
        if accepted.interface == Interface::Dns && self.0.cluster.backend.reads_own_state(options) {
            return;
        }
        let Some(subject) = self.subject_of(request, options) else { return };
        let is_lookup = Selection::of(request).is_some();
        let is_missing = matches!(found.response, ReadResponse::NodeLookup(None));
        let whole = (!is_lookup && !is_missing).then(|| duplicate(&found.response)).flatten();
        let whole = whole.map(|response| (size::of_response(&response), Arc::new(response)));

        let (mut table, now) = (self.0.table.lock(), unix_millis());
        let (key, stamp) = self.place(&mut table, subject, options, &found.meta, now);
        let earlier = table.get(&key);
        if earlier.is_some_and(|entry| entry.is_newer_than(stamp, &found.meta)) {
            return;
        }
        if let Some((bytes, response)) = whole {
            return table.insert(&key, Content::Response(response), bytes, stamp);
        }
        let earlier = match earlier.map(|entry| (&entry.content, entry.stamp.rights)) {
            // Rows that were selected under other rules would pass for those of the new ones.
            Some((Content::Samples(samples), rights)) if rights == stamp.rights => Some(samples),
            _ => None,
        };
        let Some(mut samples) = Samples::after(earlier, request, &found.response, stamp) else {
            return table.remove(&key);
        };
        if table.completions.len() < COMPLETIONS_MAX && samples.begin_completion(now) {
            let request = Selection::COMPLETION.applied_to(request);
            table.completions.push(Completion { request, options: options.clone(), accepted });
            self.0.errand_due.notify_one();
        }
        let bytes = samples.size();
        table.insert(&key, Content::Samples(samples), bytes, stamp);
    }

    /// Adds to the copy of a prepared query what it asks of an instance.
    pub(super) fn record_conditions(&self, question: Question<'_>, conditions: QueryService) {
        let Some(key) = self.own_key(question) else { return };
        let mut table = self.0.table.lock();
        if let Some(entry) = table.get(&key)
            && let Content::Samples(samples) = &entry.content
        {
            let (mut samples, stamp) = (samples.clone(), entry.stamp);
            samples.conditions = Some(Arc::new(conditions));
            let bytes = samples.size();
            table.insert(&key, Content::Samples(samples), bytes, stamp);
        }
    }

    /// Makes the list that a server has just confirmed to a subscription its copy, unless the copy is newer.
    pub(crate) fn record_followed(&self, followed: &Followed) {
        self.note_contact(&followed.options.datacenter, &followed.meta);
        self.record_followed_at(followed, unix_millis(), true);
    }

    /// Does so for a list that was true at this time, and returns the name of its copy. Only with `adds` it makes a new one.
    pub(super) fn record_followed_at(
        &self,
        followed: &Followed,
        time: u64,
        adds: bool,
    ) -> Option<Key> {
        let Followed { options, list, meta, bytes, answered, lost_since } = followed;
        let subject = self.subject_of(&list.query.clone().into(), options)?;
        let is_missing = matches!(subject, Subject::Node(_)) && list.rows.count() == 0;

        let mut table = self.0.table.lock();
        let (key, stamp) = self.place(&mut table, subject, options, meta, time);
        let earlier = table.get(&key);
        let is_new = earlier.is_none();
        // Its server may have been cut off since its answer, so only that can outrank another one.
        let answer =
            Stamp::of(meta, unix_millis().saturating_sub(millis(answered.elapsed())), None);
        if earlier.is_some_and(|entry| entry.is_newer_than(answer, meta)) || (is_new && !adds) {
            return Some(key);
        }
        if is_missing {
            table.remove(&key);
            return Some(key);
        }
        // The agent may have heard of new rules since it has lost this list.
        let stamp = match (earlier, lost_since) {
            (Some(entry), Some(_)) => Stamp { rights: entry.stamp.rights, ..stamp },
            _ => stamp,
        };
        let bytes = size::of_list(&list.rows, *bytes);
        table.insert(&key, Content::List(Arc::clone(list)), bytes, stamp);
        if is_new && key.reader.is_none() {
            // The whole folder replaces the parts that single tokens could see.
            table.remove_all(|other, _| other.subject == key.subject && other.reader.is_some());
        }
        Some(key)
    }

    /// Removes the copy of a list that has become too long for one.
    pub(crate) fn note_long_list(&self, question: Question<'_>, meta: &Meta) {
        if let Some(key) = self.own_key(question).filter(|_| !lacks_leader(meta)) {
            self.0.table.lock().remove(&key);
        }
    }

    /// Removes the copy of a read that the servers have refused.
    pub(crate) fn note_refusal(&self, question: Question<'_>, error: &Error) {
        if let Some(key) = self.own_key(question).filter(|_| !super::is_outage(error)) {
            self.0.table.lock().remove(&key);
        }
    }

    /// Notes that a read was answered. If it is one of keys, the agent may follow their folder with its token.
    pub(crate) fn note_reader(&self, question: Question<'_>, meta: &Meta) {
        let Question { request, options, .. } = question;
        self.note_contact(&options.datacenter, meta);
        for folder in self.folders_of(request, options) {
            let mut table = self.0.table.lock();
            if table.reader(&options.token, unix_millis()).folders.insert(folder.clone()) {
                self.0.errand_due.notify_one();
                self.0.upkeep_due.notify_one();
            }
        }
    }

    /// Notes that the servers have accepted a request. An agent with folders learns the rights of its token in the background.
    ///
    /// Any other copy belongs to the token that has read it, so other agents have no use for those rights.
    pub(crate) fn note_served(&self, token: &Text, datacenter: &Text) {
        let settings = self.settings();
        if settings.key_prefixes.is_empty() || settings.is_off || !self.is_local(datacenter) {
            return;
        }
        let is_new = self.0.table.lock().note_served(token, unix_millis());
        if is_new {
            self.0.errand_due.notify_one();
        }
    }

    /// Removes the copies of a token that the servers of a datacenter don't know. A local token is unknown in other ones.
    pub(crate) fn forget_token(&self, token: &Text, datacenter: &Text) {
        let mut table = self.0.table.lock();
        // Any other token is a guess, or has ended before the start. Without rights it gets no copy.
        let Some(hash) = table.readers.get(token).map(|reader| reader.hash) else { return };
        let is_local = self.is_local(datacenter);
        if is_local {
            table.readers.remove(token);
        }
        table.remove_all(|key, _| {
            key.reader == Some(hash) && (is_local || key.datacenter == *datacenter)
        });
    }

    fn subject_of(&self, request: &ReadRequest, options: &ReadOptions) -> Option<Subject> {
        let settings = self.settings();
        let is_local = self.is_local(&options.datacenter);
        let folders = if is_local { &settings.key_prefixes[..] } else { &[] };
        Subject::of(request, options.criteria.as_ref(), folders).filter(|_| !settings.is_off)
    }

    /// Returns the name of the copy that only the token of this read has.
    pub(super) fn own_key(&self, Question { request, options, .. }: Question<'_>) -> Option<Key> {
        Some(Key {
            subject: self.subject_of(request, options)?,
            reader: Some(TokenHash::of(&options.token)),
            datacenter: self.datacenter_key(&options.datacenter),
        })
    }

    /// Returns the name and the stamp for an answer that was given at this time.
    fn place(
        &self,
        table: &mut Table,
        subject: Subject,
        options: &ReadOptions,
        meta: &Meta,
        time: u64,
    ) -> (Key, Stamp) {
        let reader = table.reader(&options.token, time);
        if !std::mem::replace(&mut reader.has_read, true) {
            self.0.errand_due.notify_one();
        }
        let is_shared = subject.is_folder() && !meta.is_filtered;
        let datacenter = self.datacenter_key(&options.datacenter);
        let key = Key { reader: (!is_shared).then_some(reader.hash), datacenter, subject };
        (key, Stamp::of(meta, time, reader.rights.filter(|_| !is_shared)))
    }
}
