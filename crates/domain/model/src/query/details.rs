//! The settings of prepared queries that Consul added after 0.7.3.

use serde::{Deserialize, Serialize};

use crate::{QueryService, Text, TextMap};

/// The settings of a query that most queries lack.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueryDetails {
    /// Required service metadata.
    pub service_meta: TextMap,
    /// The ids of checks that don't count for the health of an instance.
    pub ignore_check_ids: Vec<Text>,
    /// The datacenters of `Failover.Targets`, which excludes the other failover settings.
    pub targets: Vec<Text>,
    /// Whether a template omits the tags that evaluate to an empty string.
    pub remove_empty_tags: bool,
}

static NO_DETAILS: QueryDetails = QueryDetails {
    service_meta: TextMap::new(),
    ignore_check_ids: Vec::new(),
    targets: Vec::new(),
    remove_empty_tags: false,
};

impl QueryDetails {
    /// Returns the value for [`QueryService::details`]: `None` if nothing is set.
    pub fn if_set(self) -> Option<Box<Self>> {
        (self != NO_DETAILS).then(|| Box::new(self))
    }
}

impl QueryService {
    /// Returns the later settings, which are empty if the query has none.
    pub fn details(&self) -> &QueryDetails {
        self.details.as_deref().unwrap_or(&NO_DETAILS)
    }

    /// Returns the failover datacenters that the query names, in order.
    pub fn named_datacenters(&self) -> impl Iterator<Item = &Text> {
        self.datacenters.iter().flatten().chain(&self.details().targets)
    }

    /// Returns a copy for a failover. It has only the details that select instances, so that older datacenters can
    /// execute it whenever possible.
    pub fn for_failover(&self) -> Self {
        let details = QueryDetails {
            targets: Vec::new(),
            remove_empty_tags: false,
            ..self.details().clone()
        };
        Self { details: details.if_set(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_has_only_details_that_select_instances() {
        let none = QueryDetails::default;
        for (details, is_set, is_sent_in_failover) in [
            (none(), false, false),
            (QueryDetails { targets: vec!["dc2".into()], ..none() }, true, false),
            (QueryDetails { ignore_check_ids: vec!["c".into()], ..none() }, true, true),
        ] {
            let service = QueryService { details: details.if_set(), ..QueryService::default() };
            assert_eq!(service.details.is_some(), is_set);
            assert_eq!(service.for_failover().details.is_some(), is_sent_in_failover);
        }
    }
}
