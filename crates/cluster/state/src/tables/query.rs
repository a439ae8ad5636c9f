//! The table of prepared queries.

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use model::{
    ApplyResult, CommandResponse, Error, PreparedQuery, QueryService, QuerySet, RestoreMode, Text,
    Uuid,
};

use crate::apply::Applier;
use crate::budget::RowBudget;
use crate::changes::ChangeKind;
use crate::digest::{RowSum, hash_row};
use crate::history::RowKey;
use crate::restore::deletes_missing;
use crate::size::rows::query_bytes;
use crate::tables::Table;
use crate::tables::reversed_name::ReversedName;
use crate::template::{Template, TemplateError, check_template};

/// The queries by id, by name and by session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queries {
    rows: OrdMap<Uuid, Arc<Row>>,
    /// The queries by lower-case name. Queries without a name are left out, unless they are templates, which match every name.
    by_name: OrdMap<Text, Uuid>,
    /// The templates in `by_name`. Each matches all names that start with its own.
    templates: OrdMap<Text, Uuid>,
    /// The queries in `by_name` whose names have a dot.
    dotted: OrdMap<ReversedName, Uuid>,
    /// The queries that are bound to a session, as (session, query).
    by_session: OrdSet<(Uuid, Uuid)>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

/// A query with its compiled template.
#[derive(Debug)]
struct Row {
    query: Arc<PreparedQuery>,
    /// Compiled on first use, so that loading a state with many templates stays fast.
    template: OnceLock<Result<Template, Error>>,
}

/// A query that was resolved for a name.
#[derive(Debug)]
pub(crate) struct ResolvedQuery<'a> {
    /// The definition.
    pub(crate) query: &'a Arc<PreparedQuery>,
    /// The service part, with template expressions evaluated.
    pub(crate) service: Cow<'a, QueryService>,
}

/// Returns the lower-case name under which the query can be found.
fn name_lower(query: &PreparedQuery) -> Option<Text> {
    query.is_acl_protected().then(|| query.name.to_lowercase())
}

fn is_template(query: &PreparedQuery) -> bool {
    !query.template.kind.is_empty()
}

impl Queries {
    /// Inserts or replaces a query. Its name must be unused.
    pub(crate) fn insert(&mut self, query: PreparedQuery) {
        self.remove(query.id);
        self.sum.add(hash_row(&query));
        self.bytes += query_bytes(&query);
        if let Some(name) = name_lower(&query) {
            if is_template(&query) {
                self.templates.insert(name.clone(), query.id);
            }
            if name.contains(&b'.') {
                self.dotted.insert(ReversedName::new(&name), query.id);
            }
            self.by_name.insert(name, query.id);
        }
        if let Some(session) = query.session {
            self.by_session.insert((session, query.id));
        }
        let row = Row { query: Arc::new(query), template: OnceLock::new() };
        self.rows.insert(row.query.id, Arc::new(row));
    }

    /// Removes a query.
    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Arc<PreparedQuery>> {
        let query = Arc::clone(&self.rows.remove(&id)?.query);
        self.sum.subtract(hash_row(&*query));
        self.bytes -= query_bytes(&query);
        if let Some(name) = name_lower(&query)
            && self.by_name.get(&name) == Some(&id)
        {
            self.by_name.remove(&name);
            self.templates.remove(&name);
            self.dotted.remove(&ReversedName::new(&name));
        }
        if let Some(session) = query.session {
            self.by_session.remove(&(session, id));
        }
        Some(query)
    }

    /// Returns the query with this id.
    pub(crate) fn get(&self, id: Uuid) -> Option<&Arc<PreparedQuery>> {
        self.rows.get(&id).map(|row| &row.query)
    }

    /// Returns the query with this name, ignoring case. The empty name belongs to the template that matches all names.
    pub(crate) fn by_name(&self, name: &Text) -> Option<&Arc<PreparedQuery>> {
        self.get(*self.by_name.get(&name.to_lowercase())?)
    }

    /// Returns the queries whose names end with a dot and `name`, ignoring case.
    pub(crate) fn below(&self, name: &Text) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.dotted.range(ReversedName::below(name)).filter_map(|(_, id)| self.get(*id))
    }

    /// Returns all queries, sorted by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.rows.values().map(|row| &row.query)
    }

    /// Returns the definition of the query for an id or a name.
    pub(crate) fn find(&self, asked: &Text) -> Option<&Arc<PreparedQuery>> {
        self.row(asked).map(|row| &row.query)
    }

    /// Returns the query for an id or a name, with template expressions evaluated.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such query, and [`Error::Invalid`] if a template can't be evaluated for the name.
    pub(crate) fn resolve(
        &self,
        asked: &Text,
        budget: &RowBudget,
    ) -> Result<ResolvedQuery<'_>, Error> {
        let row = (self.row(asked)).ok_or_else(|| Error::NotFound("Query not found".to_owned()))?;
        let query = &row.query;
        if !is_template(query) {
            let service = Cow::Borrowed(&query.service);
            return Ok(ResolvedQuery { query, service });
        }
        if self.by_id(asked).is_some() {
            return Err(Error::invalid(
                "prepared query templates can only be resolved up by name, not by ID",
            ));
        }
        // Only a background thread compiles, so the event loop never waits for `get_or_init`.
        if row.template.get().is_none() && !budget.spend(usize::MAX) {
            return Err(TemplateError::OverBudget.into());
        }
        let compile = || Template::compile(query).map_err(Error::from);
        let template = row.template.get_or_init(compile).as_ref();
        let template = template.map_err(Error::clone)?;
        let service = Cow::Owned(template.render(asked, budget)?);
        Ok(ResolvedQuery { query, service })
    }

    /// Finds a query by id, then by name, then the template whose name is the longest prefix of the requested one.
    fn row(&self, asked: &Text) -> Option<&Arc<Row>> {
        // The template with an empty name matches all names except the empty one.
        if asked.is_empty() {
            return None;
        }
        if let Some(row) = self.by_id(asked) {
            return Some(row);
        }
        let name = asked.to_lowercase();
        let named = self.by_name.get(&name);
        self.rows.get(named.or_else(|| self.template_for(&name))?)
    }

    fn by_id(&self, asked: &Text) -> Option<&Arc<Row>> {
        self.rows.get(&model::parse_uuid(asked)?)
    }

    /// Finds the template whose name is the longest prefix of `name_lower`, with one lookup per candidate length.
    fn template_for(&self, name_lower: &Text) -> Option<&Uuid> {
        let mut beginning: &[u8] = name_lower;
        loop {
            let until = (Bound::Unbounded, Bound::Included(beginning));
            let (last, id) = self.templates.range::<_, [u8]>(until).next_back()?;
            if beginning.starts_with(last) {
                return Some(id);
            }
            // `last` sorts before the name but isn't a prefix of it. So a matching template is at most as long as their common prefix.
            let alike = beginning.iter().zip(last.iter());
            let shared = alike.take_while(|(one, other)| one == other).count();
            beginning = &beginning[..shared];
        }
    }

    /// Returns the ids of the queries that are bound to a session, sorted.
    pub(crate) fn of_session(&self, session: Uuid) -> impl Iterator<Item = Uuid> {
        self.by_session
            .range((session, Uuid::nil())..)
            .take_while(move |(id, _)| *id == session)
            .map(|(_, query)| *query)
    }
}

impl Applier<'_> {
    /// Creates or updates a query.
    pub(crate) fn set_query(&mut self, set: QuerySet) -> ApplyResult {
        let QuerySet { mut query, create } = set;
        if query.id.is_nil() {
            return Err(Error::invalid("missing query id"));
        }
        let existing = self.state.queries.get(query.id);
        if existing.is_none() && !create {
            return Err(no_such_query(query.id));
        }
        query.create_index = existing.map_or(self.index, |query| query.create_index);
        self.check_query(&query)?;
        check_template(&query)?;
        let id = query.id;
        self.put_query(query);
        Ok(CommandResponse::Id(Text::from(id.to_string())))
    }

    /// Writes the queries of a snapshot. With [`RestoreMode::Replace`], deletes the others.
    ///
    /// Queries that are bound to a session that doesn't exist are left out.
    pub(crate) fn restore_queries(
        &mut self,
        loaded: &Queries,
        mode: RestoreMode,
    ) -> Result<(), Error> {
        if deletes_missing(mode) {
            let rows = self.state.queries.iter().map(|query| query.id);
            let removed: Vec<Uuid> = rows.filter(|id| loaded.get(*id).is_none()).collect();
            for id in removed {
                self.remove_query(id);
            }
        }
        let mut changed: Vec<PreparedQuery> = Vec::new();
        for query in loaded.iter() {
            let sessions = &self.state.sessions;
            if query.session.is_some_and(|id| sessions.get(id).is_none()) {
                continue;
            }
            let before = self.state.queries.get(query.id);
            let wanted = PreparedQuery {
                create_index: before.map_or(self.index, |before| before.create_index),
                modify_index: before.map_or(self.index, |before| before.modify_index),
                ..(**query).clone()
            };
            if before.is_none_or(|before| **before != wanted) {
                changed.push(wanted);
            }
        }
        self.replace_queries(changed)
    }

    /// Writes earlier versions of queries. After an error the state is inconsistent.
    pub(crate) fn replace_queries(&mut self, changed: Vec<PreparedQuery>) -> Result<(), Error> {
        // Remove all changed queries first, since they may have exchanged names.
        for query in &changed {
            self.will_write(RowKey::Query(query.id));
            self.state.queries.remove(query.id);
        }
        for query in changed {
            let id = query.id;
            self.check_query(&query).map_err(|error| {
                Error::Invalid(format!(
                    "query {id} can't be restored: {error}; nothing was changed"
                ))
            })?;
            self.put_query(query);
        }
        Ok(())
    }

    fn put_query(&mut self, mut query: PreparedQuery) {
        query.modify_index = self.index;
        let id = query.id;
        self.will_write(RowKey::Query(id));
        self.state.queries.insert(query);
        self.touch_table(Table::Queries);
        self.notify(ChangeKind::Query, id.as_bytes());
    }

    /// Checks that the name is unused and the session exists. A restored template may be invalid, and fails when it is executed.
    fn check_query(&self, query: &PreparedQuery) -> Result<(), Error> {
        let queries = &self.state.queries;
        let named = queries.by_name(&query.name).filter(|other| other.id != query.id);
        if named.is_some() && !query.name.is_empty() {
            return Err(Error::invalid(format!(
                "name '{}' aliases an existing query name",
                query.name
            )));
        }
        if named.is_some() && is_template(query) {
            return Err(Error::invalid("a query template with an empty name already exists"));
        }
        if model::parse_uuid(&query.name).is_some_and(|id| queries.get(id).is_some()) {
            return Err(Error::invalid(format!(
                "name '{}' aliases an existing query ID",
                query.name
            )));
        }
        if let Some(session) = query.session
            && self.state.sessions.get(session).is_none()
        {
            return Err(Error::invalid(format!("invalid session \"{session}\"")));
        }
        crate::earlier::check_template_like_previous(self.state, query)
    }

    /// Deletes a query, which must exist.
    pub(crate) fn delete_query(&mut self, id: Uuid) -> ApplyResult {
        if !self.remove_query(id) {
            return Err(no_such_query(id));
        }
        Ok(CommandResponse::Nothing)
    }

    /// Deletes a query. Returns whether it existed.
    pub(crate) fn remove_query(&mut self, id: Uuid) -> bool {
        self.will_write(RowKey::Query(id));
        if self.state.queries.remove(id).is_none() {
            return false;
        }
        self.touch_table(Table::Queries);
        self.record_change(ChangeKind::Query, id.as_bytes());
        self.record_deletion();
        true
    }
}

fn no_such_query(id: Uuid) -> Error {
    Error::invalid(format!("Cannot modify non-existent prepared query: '{id}'"))
}
