//! Corrects old rows by what the agent knows without a server: its own services and checks, and the machines that are gone.

use std::collections::BTreeSet;
use std::sync::Arc;

use filter::criteria::{self, QueryTags};
use filter::{Budget, Predicate, Schema, catalog};
use model::node_meta::has_all;
use model::{
    CONSUL, Check, CheckList, Criteria, Endpoint, Instance, Node, QueryService, ReadRequest,
    ReadResponse, Service, Text,
};

use super::answering::selects;
use super::samples::Samples;
use super::{Host, Question};

/// What the agent knows better than old rows of its datacenter.
pub(super) struct Knowledge<'a> {
    pub(super) host: &'a dyn Host,
    pub(super) node: &'a Text,
    /// The names of the machines that are gone, in lower case.
    pub(super) gone: Arc<BTreeSet<Text>>,
}

/// How one kind of row is corrected.
struct Correction<'a, T> {
    node: fn(&T) -> &Text,
    /// Returns the present form of a row of this node; `None` if the read would no longer have it.
    present: &'a dyn Fn(&Arc<T>) -> Option<Arc<T>>,
    /// Whether a row stays true when its machine is gone.
    outlasts_machine: fn(&T) -> bool,
    /// The filter that the caller will apply.
    filter: Predicate<T>,
}

impl Knowledge<'_> {
    pub(super) fn is_gone(&self, node: &Text) -> bool {
        !self.gone.is_empty() && self.gone.contains(&node.to_lowercase())
    }

    fn is_own(&self, node: &Text) -> bool {
        node.eq_ignore_ascii_case(self.node)
    }

    /// Whether a lookup would still select an instance. That is known only for those of this node.
    pub(super) fn serves(&self, request: &ReadRequest, samples: &Samples, row: &Endpoint) -> bool {
        if !self.is_own(&row.node.name) {
            return true;
        }
        let (node, service) = (Arc::clone(&row.node), Arc::clone(&row.service));
        let copied = Instance { node, service, checks: Vec::new(), rendered: Default::default() };
        let Some(present) = self.present_instance(&copied) else { return false };
        if let Some(conditions) = &samples.conditions {
            return meets(&present, conditions);
        }
        let is_healthy = !present.checks.iter().any(|check| check.is_critical());
        // Without the conditions of a prepared query, any change may have ended the match.
        let is_unchanged = present.service.tags == copied.service.tags
            && present.service.meta == copied.service.meta;
        let is_query = matches!(request, ReadRequest::QueryExecute(_));
        is_healthy && selects(request, &present) && (is_unchanged || !is_query)
    }

    /// Whether a request selects an instance of this node in its present form.
    pub(super) fn selects_now(&self, request: &ReadRequest, copied: &Instance) -> bool {
        self.is_own(&copied.node.name)
            && self.present_instance(copied).is_some_and(|present| selects(request, &present))
    }

    /// Corrects a list; `None` if only rows of this node were left, which the read would no longer have.
    pub(super) fn leave_out_dead(
        &self,
        question: Question<'_>,
        response: ReadResponse,
    ) -> Option<ReadResponse> {
        use ReadResponse as R;
        let request = question.request;
        let all_rows = Criteria::default();
        let wanted = question.options.criteria.as_deref().unwrap_or(&all_rows);
        let instances = |rows, schema| self.correct_instances(rows, request, wanted, schema);
        let checks = |rows| self.correct_checks(rows, request, wanted);
        Some(match response {
            R::HealthService(rows) => R::HealthService(instances(rows, catalog::instance)?),
            R::CatalogService(rows) => R::CatalogService(instances(rows, catalog::service_node)?),
            R::HealthNode(rows) => R::HealthNode(checks(rows)?),
            R::HealthChecks(rows) => R::HealthChecks(checks(rows)?),
            R::HealthState(rows) => R::HealthState(checks(rows)?),
            R::MatchingChecks(rows) => R::MatchingChecks(checks(rows)?),
            R::CatalogNodes(rows) => R::CatalogNodes(self.correct_nodes(rows, wanted)?),
            other => other,
        })
    }

    fn correct_instances(
        &self,
        copied: Vec<Arc<Instance>>,
        request: &ReadRequest,
        wanted: &Criteria,
        schema: Schema<Instance>,
    ) -> Option<Vec<Arc<Instance>>> {
        let how: Correction<'_, Instance> = Correction {
            node: |row| &row.node.name,
            present: &|row| {
                let present = self.present_instance(row)?;
                selects(request, &present).then(|| Arc::new(present))
            },
            outlasts_machine: |_| false,
            filter: criteria::instances(wanted, schema),
        };
        self.correct(copied, &how)
    }

    fn correct_checks(
        &self,
        copied: Vec<Arc<Check>>,
        request: &ReadRequest,
        wanted: &Criteria,
    ) -> Option<Vec<Arc<Check>>> {
        let how: Correction<'_, Check> = Correction {
            node: |row| &row.node,
            present: &|row| self.present_check(row).filter(|check| has_state(request, check)),
            outlasts_machine: Check::is_critical,
            filter: criteria::rows(wanted, catalog::check),
        };
        self.correct(copied, &how)
    }

    fn correct_nodes(&self, copied: Vec<Arc<Node>>, wanted: &Criteria) -> Option<Vec<Arc<Node>>> {
        let how: Correction<'_, Node> = Correction {
            node: |row| &row.name,
            present: &|row| Some(Arc::clone(row)),
            outlasts_machine: |_| false,
            filter: criteria::nodes(wanted),
        };
        self.correct(copied, &how)
    }

    fn correct<T>(&self, copied: Vec<Arc<T>>, how: &Correction<'_, T>) -> Option<Vec<Arc<T>>> {
        // The caller reports a filter that is too expensive.
        let budget = Budget::background();
        let has_match = |rows: &[Arc<T>]| {
            rows.iter().any(|row| budget.evaluate(&how.filter, &**row).unwrap_or(true))
        };
        let had_match = has_match(&copied);
        let present = Vec::from_iter(copied.into_iter().filter_map(|row| {
            if self.is_own((how.node)(&row)) { (how.present)(&row) } else { Some(row) }
        }));
        if !has_match(&present) {
            // Others may have become healthy meanwhile, so this is no proof of an absence.
            return (!had_match).then_some(present);
        }
        let is_living =
            |row: &&Arc<T>| !self.is_gone((how.node)(row)) || (how.outlasts_machine)(row);
        let living = Vec::from_iter(present.iter().filter(is_living).cloned());
        // Gossip may be wrong, and a doubtful instance is better than none.
        Some(if has_match(&living) { living } else { present })
    }

    /// Returns an instance of this node with its present tags, metadata and checks; `None` if it is no longer at that address.
    fn present_instance(&self, copied: &Instance) -> Option<Instance> {
        let mut present = copied.copy();
        // The leader registers the servers.
        if copied.service.id != CONSUL {
            let own = self.host.own_service(&copied.service.id)?;
            let old = &*copied.service;
            let is_same = own.name.to_lowercase() == old.name.to_lowercase()
                && (&own.address, own.port) == (&old.address, old.port);
            if !is_same {
                return None;
            }
            // With an override, the catalog may have tags of which the agent hasn't heard.
            let has_same_tags = own.tags.iter().flatten().eq(old.tags.iter().flatten());
            let tags = if has_same_tags || own.enable_tag_override { &old.tags } else { &own.tags };
            if (tags, &own.meta) != (&old.tags, &old.meta) {
                let (tags, meta) = (tags.clone(), own.meta.clone());
                present.service = Arc::new(Service { tags, meta, ..old.clone() });
            }
        }
        let of_node = self.host.own_checks(&Text::default());
        for own in of_node.into_iter().chain(self.host.own_checks(&copied.service.id)) {
            match present.checks.iter_mut().find(|check| check.check_id == own.check_id) {
                Some(check) => *check = with_result(check, own),
                // The reader may not be allowed to see its definition.
                None if !own.is_passing() => {
                    let node = copied.node.name.clone();
                    present.checks.push(Arc::new(Check { node, details: None, ..own }));
                }
                None => {}
            }
        }
        Some(present)
    }

    /// Returns a check of this node with its present status; `None` if its service is gone.
    fn present_check(&self, copied: &Arc<Check>) -> Option<Arc<Check>> {
        if !copied.service_id.is_empty() {
            self.host.own_service(&copied.service_id)?;
        }
        let mut checks = self.host.own_checks(&copied.service_id).into_iter();
        let own = checks.find(|own| own.check_id == copied.check_id);
        Some(own.map_or_else(|| Arc::clone(copied), |own| with_result(copied, own)))
    }
}

fn with_result(copied: &Arc<Check>, own: Check) -> Arc<Check> {
    if own.status == copied.status {
        return Arc::clone(copied);
    }
    Arc::new(Check { status: own.status, output: own.output, ..Check::clone(copied) })
}

/// Whether a check has the status that a request asks for, if any.
fn has_state(request: &ReadRequest, check: &Check) -> bool {
    let wanted = match request {
        ReadRequest::HealthState(read) => &read.state,
        ReadRequest::MatchingChecks(read) if let CheckList::State(list) = &read.list => &list.state,
        _ => return true,
    };
    *wanted == "any" || *wanted == check.status
}

pub(super) fn has_tag(service: &Service, tag: &[u8]) -> bool {
    let tag = model::to_lowercase(tag);
    service.tags.iter().flatten().any(|own| own.to_lowercase() == tag)
}

/// Whether a prepared query selects an instance. The metadata of its node doesn't change without a server.
fn meets(instance: &Instance, conditions: &QueryService) -> bool {
    let details = conditions.details();
    let tags = QueryTags::from_iter(conditions.tags.iter().flatten());
    let has_tags = tags.select(&instance.service);
    let counts = |check: &&Arc<Check>| !details.ignore_check_ids.contains(&check.check_id);
    let mut checks = instance.checks.iter().filter(counts);
    let is_healthy = if conditions.only_passing {
        checks.all(|check| check.is_passing())
    } else {
        !checks.any(|check| check.is_critical())
    };
    has_tags && is_healthy && has_all(&instance.service.meta, &details.service_meta)
}
