//! The three lists of checks in the JSON of a session.

use std::collections::BTreeSet;

use model::{BehaviorChange, BehaviorVersion, CheckLists, SERF_HEALTH, Session, Text};

use crate::json::{Encode, Object, object};

/// The lists in the body of a new session; `None` if one is missing or `null`.
#[derive(Default)]
pub(super) struct GivenChecks {
    /// `Checks`.
    pub(super) of_any: Option<Vec<Text>>,
    /// `NodeChecks`.
    pub(super) of_node: Option<Vec<Text>>,
    /// The ids in `ServiceChecks`.
    pub(super) of_services: Vec<Text>,
}

impl GivenChecks {
    /// Returns [`Session::checks`] and [`Session::lists`].
    pub(super) fn join(self, behavior: BehaviorVersion) -> (Vec<Text>, Option<CheckLists>) {
        let Self { of_any, of_node, of_services } = self;
        let serf = Text::from(SERF_HEALTH);
        if !behavior.has(BehaviorChange::SessionChecks) {
            let default = of_node.is_none().then_some(serf);
            let mut checks = of_any.unwrap_or_else(|| Vec::from_iter(default));
            let mut seen = BTreeSet::from_iter(checks.clone());
            let further = of_node.into_iter().flatten().chain(of_services);
            checks.extend(further.filter(|id| seen.insert(id.clone())));
            return (checks, None);
        }
        // An empty `Checks` is how older clients ask for a session without checks.
        let default = (!of_any.as_ref().is_some_and(Vec::is_empty)).then(|| serf.clone());
        let of_node = of_node.unwrap_or_else(|| Vec::from_iter(default));
        let repeats_default = |ids: &Vec<Text>| *ids == [serf.clone()] && of_node.contains(&serf);
        let of_any = of_any.filter(|ids| !repeats_default(ids)).unwrap_or_default();
        // Responses can derive the usual lists, and older releases can read a session without them.
        let is_usual =
            of_any.is_empty() && of_services.is_empty() && of_node.iter().all(|id| *id == serf);
        let lists = CheckLists { checks: of_any.len(), node_checks: of_node.len() };
        ([of_any, of_node, of_services].concat(), (!is_usual).then_some(lists))
    }
}

/// Writes the lists of a session.
pub(super) fn write(
    session: &Session,
    is_legacy: bool,
    behavior: BehaviorVersion,
    o: &mut Object<'_>,
) {
    let is_current = behavior.has(BehaviorChange::SessionShape) && !is_legacy;
    if is_current && let Some(lists) = session.given_lists() {
        write_current(lists, o);
        return;
    }
    let mut session = session.clone();
    session.merge_lists();
    let of_services: BTreeSet<&Text> =
        session.service_checks.as_deref().into_iter().flatten().collect();
    let of_node = session.checks.iter().filter(|id| !of_services.contains(id));
    let of_node = Vec::from_iter(of_node.cloned());
    let of_services = Vec::from_iter(of_services.into_iter().cloned());
    if is_current {
        write_current([&[], &of_node, &of_services], o);
        return;
    }
    o.field("Checks", &session.checks);
    if !is_legacy {
        o.field("NodeChecks", &of_node).field("ServiceChecks", &service_checks(&of_services));
    }
}

fn write_current([of_any, of_node, of_services]: [&[Text]; 3], o: &mut Object<'_>) {
    if !of_any.is_empty() {
        o.field("Checks", of_any);
    }
    o.field("NodeChecks", of_node)
        .field("ServiceChecks", &(!of_services.is_empty()).then(|| service_checks(of_services)));
}

fn service_checks(ids: &[Text]) -> Vec<ServiceCheck<'_>> {
    ids.iter().map(ServiceCheck).collect()
}

struct ServiceCheck<'a>(&'a Text);

impl Encode for ServiceCheck<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("ID", self.0).field("Namespace", "");
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::session::SessionBody;
    use crate::json::{Decode, decode};

    fn read_back(body: &str, reader: BehaviorVersion) -> String {
        let given = decode(body.as_bytes(), SessionBody::read).unwrap().checks;
        let (checks, lists) = given.join(BehaviorVersion::V1_22);
        let session = Session { checks, lists, ..Session::default() };
        let mut out = Vec::new();
        object(&mut out, |o| write(&session, false, reader, o));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_lists_read_back_as_they_were_given() {
        let usual = r#"{"NodeChecks":["serfHealth"],"ServiceChecks":null}"#;
        let none = r#"{"NodeChecks":[],"ServiceChecks":null}"#;
        let all = r#"{"Checks":["a"],"NodeChecks":["b","a"],"ServiceChecks":[{"ID":"c","Namespace":""}]}"#;
        for (body, expected) in [
            ("{}", usual),
            (r#"{"Checks":null,"NodeChecks":null}"#, usual),
            (r#"{"Checks":["serfHealth"]}"#, usual),
            (r#"{"Checks":[]}"#, none),
            (r#"{"NodeChecks":[]}"#, none),
            (all, all),
            (
                r#"{"Checks":["a"]}"#,
                r#"{"Checks":["a"],"NodeChecks":["serfHealth"],"ServiceChecks":null}"#,
            ),
            // A current Consul drops the named check in these.
            (r#"{"Checks":[],"NodeChecks":["a"]}"#, r#"{"NodeChecks":["a"],"ServiceChecks":null}"#),
            (
                r#"{"Checks":["serfHealth"],"NodeChecks":[]}"#,
                r#"{"Checks":["serfHealth"],"NodeChecks":[],"ServiceChecks":null}"#,
            ),
        ] {
            assert_eq!(read_back(body, BehaviorVersion::V1_22), expected, "{body}");
        }
        let earlier = read_back(all, BehaviorVersion::V0_7);
        assert!(earlier.starts_with(r#"{"Checks":["a","b","c"],"#), "{earlier}");
    }
}
