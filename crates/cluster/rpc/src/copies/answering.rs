//! Finds the copy for a read, and makes the response that the reader may see.

use model::{
    Endpoint, Error, Filter as _, Index, Instance, ReadRequest, ReadResponse, Row as _,
    ServiceEndpoints, Text,
};
use scheduler::Priority;

use super::living::Knowledge;
use super::samples::{self, Samples, Selection};
use super::subject::{Key, Subject};
use super::table::{Content, Entry, Stamp};
use super::{AGE_MAX, Copies, NoCopy, Question, Rights, age, keys, unix_millis};
use crate::{Meta, TokenHash, WithMeta};

/// The largest copy that is answered from on the event loop.
const INLINE_BYTES_MAX: usize = 1 << 20;

/// The response from a copy, or the denial that a server would give.
pub(super) type Answer = Result<WithMeta<ReadResponse>, Error>;

impl Copies {
    /// Answers from the newest copy whose index is above `newer_than`.
    ///
    /// # Errors
    /// If there is none that the reader may have.
    pub(crate) async fn answer(
        &self,
        question: Question<'_>,
        newer_than: Index,
    ) -> Result<Answer, NoCopy> {
        let Question { request, options, accepted } = question;
        let rights = self.0.host.rights(&options.token).ok_or(NoCopy::UnknownToken)?;
        let Some(entry) = self.newest(question, &rights) else {
            let is_of_keys = keys::path(request).is_some();
            return Err(if is_of_keys { NoCopy::FolderNotKept } else { NoCopy::NotKept });
        };
        let age = age(entry.stamp.time, unix_millis());
        if entry.stamp.index <= newer_than || age >= accepted.age_max.min(AGE_MAX) {
            let is_followed = self.settings().services || keys::path(request).is_some();
            return Err(if is_followed { NoCopy::TooOld } else { NoCopy::NotFollowed });
        }
        let is_one_key = matches!(request, ReadRequest::KvGet(_));
        let is_long = (entry.bytes > INLINE_BYTES_MAX && !is_one_key) || options.criteria.is_some();
        let (this, request, options) = (self.clone(), request.clone(), options.clone());
        let respond = move || {
            let question = Question { request: &request, options: &options, accepted };
            this.respond(question, &entry, &rights)
        };
        let found =
            if is_long { scheduler::offload(Priority::Normal, respond).await } else { respond() };
        Ok(found?.map(|WithMeta { response, meta }| WithMeta {
            response,
            meta: Meta { last_contact: age, is_old: true, ..meta },
        }))
    }

    fn newest(&self, question: Question<'_>, rights: &Rights) -> Option<Entry> {
        let Question { request, options, .. } = question;
        let reader = Some(TokenHash::of(&options.token));
        let datacenter = self.datacenter_key(&options.datacenter);
        let key = |reader, subject| Key { reader, datacenter: datacenter.clone(), subject };
        let subjects = Subject::all_for(request, options.criteria.as_ref());
        let mut keys = Vec::from_iter(subjects.into_iter().map(|subject| key(reader, subject)));
        for folder in self.folders_of(request, options) {
            keys.extend([reader, None].map(|reader| key(reader, Subject::Folder(folder.clone()))));
        }
        let table = self.0.table.lock();
        let usable = keys.iter().filter_map(|key| {
            let entry = table.get(key)?;
            // A part of a folder proves the absence of a key only under the rules that have selected it.
            let is_part = key.subject.is_folder() && key.reader.is_some();
            (!is_part || entry.stamp.rights == Some(rights.version)).then_some(entry)
        });
        usable.max_by_key(|entry| (entry.stamp.time, entry.stamp.index)).cloned()
    }

    fn respond(
        &self,
        question: Question<'_>,
        entry: &Entry,
        rights: &Rights,
    ) -> Result<Answer, NoCopy> {
        let (request, stamp) = (question.request, entry.stamp);
        if let Some(entries) = entry.content.entries() {
            return keys::answer(request, entries, stamp.index, rights);
        }
        // The server has applied the rules of that time. They may allow what those of this datacenter don't, as may the token
        // of a prepared query.
        let new_rules = (stamp.rights != Some(rights.version)).then_some(&rights.permissions);
        let mut meta =
            Meta { index: stamp.index, is_filtered: stamp.is_filtered, ..Meta::default() };
        if Selection::of(request).is_some() {
            let samples = match &entry.content {
                Content::Samples(samples) => samples.clone(),
                list => {
                    let list = list.response().ok_or(NoCopy::NotKept)?;
                    samples_of_list(request, list, stamp).ok_or(NoCopy::NotKept)?
                }
            };
            let is_visible = |row: &Endpoint| new_rules.is_none_or(|rules| row.is_visible(rules));
            let response = self.select(question, &samples, &is_visible).ok_or(NoCopy::NotKept)?;
            return Ok(Ok(WithMeta { response, meta }));
        }
        let knowledge = self.knowledge(&question.options.datacenter);
        let copied = entry.content.response().ok_or(NoCopy::NotKept)?;
        let mut response = narrowed(request, copied, knowledge.as_ref());
        if let Some(rules) = new_rules {
            let had_rows = response.row_count() > 0;
            meta.is_filtered |= response.filter_for(request, rules);
            // Only a server can filter the names that an expression has selected.
            let is_summary = matches!(request, ReadRequest::MatchingServices(_));
            let lacks_node = matches!(
                response,
                ReadResponse::NodeLookup(None) | ReadResponse::CatalogNode(None)
            );
            if is_summary || lacks_node || (had_rows && response.row_count() == 0) {
                return Err(NoCopy::ChangedRights);
            }
        }
        if let Some(knowledge) = knowledge {
            response = knowledge.leave_out_dead(question, response).ok_or(NoCopy::NothingLeft)?;
        }
        Ok(Ok(WithMeta { response, meta }))
    }

    /// Answers a lookup from the visible rows of a name; `None` if none is left, or none is known for its type.
    fn select(
        &self,
        question: Question<'_>,
        samples: &Samples,
        is_visible: &dyn Fn(&Endpoint) -> bool,
    ) -> Option<ReadResponse> {
        let (request, wanted) = (question.request, Selection::of(question.request)?);
        if samples.is_empty() {
            let miss = ServiceEndpoints { has_names_below: Some(true), ..Default::default() };
            return Some(samples.response(miss));
        }
        let visible = samples.select(request, wanted, is_visible);
        if visible.endpoints.is_empty() {
            // The name exists, and has no record of this type.
            let has_rows = samples.select(request, wanted, &|_| true).has_healthy;
            let is_known = visible.has_healthy || (!has_rows && samples.covers(wanted));
            return is_known
                .then(|| samples.response(ServiceEndpoints { has_healthy: true, ..visible }));
        }
        let datacenter = samples.datacenter().unwrap_or(&question.options.datacenter);
        let Some(knowledge) = self.knowledge(datacenter) else {
            return Some(samples.response(visible));
        };
        let is_served = |row: &Endpoint| is_visible(row) && knowledge.serves(request, samples, row);
        let is_living = |row: &Endpoint| is_served(row) && !knowledge.is_gone(&row.node.name);
        let mut selected = samples.select(request, wanted, &is_living);
        if selected.endpoints.is_empty() {
            selected = samples.select(request, wanted, &is_served);
        }
        // Others may have become healthy meanwhile, so the lack of instances is no proof of an absence.
        (!selected.endpoints.is_empty()).then(|| samples.response(selected))
    }

    /// Returns a lookup with rows to spare, if the agent would leave out some of an old server's answer.
    pub(crate) fn wider_lookup(
        &self,
        question: Question<'_>,
        response: &ReadResponse,
    ) -> Option<ReadRequest> {
        let request = question.request;
        let (found, _) = samples::instances(response)?;
        let samples = self.samples_of_answer(question, request, response)?;
        let kept = self.select(question, &samples, &|_| true);
        let kept = kept.as_ref().and_then(samples::instances).map(|(kept, _)| kept);
        let gone = self.knowledge(samples.datacenter().unwrap_or(&question.options.datacenter))?;
        let is_short = kept.is_none_or(|kept| {
            kept.endpoints.len() < found.endpoints.len()
                || kept.endpoints.iter().any(|row| gone.is_gone(&row.node.name))
        });
        if !is_short {
            return None;
        }
        Some(Selection::of(request)?.wider().applied_to(request))
    }

    /// Leaves out the dead from an old server's response to `asked`, which may select more than the question.
    ///
    /// # Errors
    /// If only instances of this agent were left, which have failed.
    pub(crate) fn correct(
        &self,
        question: Question<'_>,
        asked: &ReadRequest,
        response: ReadResponse,
    ) -> Result<ReadResponse, Error> {
        let Some(samples) = self.samples_of_answer(question, asked, &response) else {
            return Ok(response);
        };
        let selected = self.select(question, &samples, &|_| true);
        selected.ok_or_else(|| Error::Unavailable("the known instances have failed".to_owned()))
    }

    /// Returns the rows of one answer, with the conditions that the copy of its prepared query has.
    fn samples_of_answer(
        &self,
        question: Question<'_>,
        asked: &ReadRequest,
        response: &ReadResponse,
    ) -> Option<Samples> {
        let mut samples =
            Samples::after(None, asked, response, Stamp::of(&Meta::default(), 0, None))?;
        let key = self.own_key(question);
        let table = self.0.table.lock();
        if let Some(key) = key
            && let Some(entry) = table.get(&key)
            && let Content::Samples(copy) = &entry.content
        {
            samples.conditions.clone_from(&copy.conditions);
        }
        Some(samples)
    }

    /// Returns what the agent knows better than old rows of this datacenter; nothing for another one.
    fn knowledge(&self, datacenter: &Text) -> Option<Knowledge<'_>> {
        self.is_local(datacenter).then(|| Knowledge {
            host: &*self.0.host,
            node: &self.settings().node,
            gone: self.gone_machines(),
        })
    }
}

/// Returns the instances that a request selects from a longer list, and any other response as it is.
///
/// An instance of this node may match only in its present form.
fn narrowed(
    request: &ReadRequest,
    response: ReadResponse,
    knowledge: Option<&Knowledge<'_>>,
) -> ReadResponse {
    let is_selected = |row: &Instance| {
        selects(request, row) || knowledge.is_some_and(|it| it.selects_now(request, row))
    };
    match (request, response) {
        (
            ReadRequest::HealthService(_) | ReadRequest::ServiceLookup(_),
            ReadResponse::HealthService(mut rows),
        ) => {
            rows.retain(|row| is_selected(row));
            ReadResponse::HealthService(rows)
        }
        (
            ReadRequest::CatalogService(_),
            ReadResponse::HealthService(mut rows) | ReadResponse::CatalogService(mut rows),
        ) => {
            rows.retain(|row| is_selected(row));
            ReadResponse::CatalogService(rows)
        }
        (_, response) => response,
    }
}

/// Whether an instance of a request's service has its tag, and passes its checks if the request asks for that.
pub(super) fn selects(request: &ReadRequest, instance: &Instance) -> bool {
    let (tag, only_passing) = match request {
        ReadRequest::HealthService(read) => (&read.tag, read.passing_only),
        ReadRequest::CatalogService(read) => (&read.tag, false),
        ReadRequest::ServiceLookup(read) => (&read.tag, read.only_passing),
        _ => return true,
    };
    tag.as_ref().is_none_or(|tag| super::living::has_tag(&instance.service, tag))
        && (!only_passing || instance.checks.iter().all(|check| check.is_passing()))
}

/// Returns the healthy instances for a lookup from the list of its service; `None` if there are none.
fn samples_of_list(request: &ReadRequest, list: ReadResponse, stamp: Stamp) -> Option<Samples> {
    let all = Selection::ALL.applied_to(request);
    let (ReadRequest::ServiceLookup(lookup), ReadResponse::HealthService(instances)) =
        (&all, narrowed(request, list, None))
    else {
        return None;
    };
    Samples::after(None, &all, &ReadResponse::ServiceLookup(lookup.among(&instances)), stamp)
}
