//! The three lists of checks in the JSON of a session.

use std::collections::BTreeSet;

use model::{CheckLists, SERF_HEALTH, Session, Text};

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
    pub(super) fn join(self) -> (Vec<Text>, Option<CheckLists>) {
        let Self { of_any, of_node, of_services } = self;
        let serf = Text::from(SERF_HEALTH);
        // An empty `Checks` is how older clients ask for a session without checks.
        let default = (!of_any.as_ref().is_some_and(Vec::is_empty)).then(|| serf.clone());
        let of_node = of_node.unwrap_or_else(|| Vec::from_iter(default));
        let repeats_default = |ids: &Vec<Text>| *ids == [serf.clone()] && of_node.contains(&serf);
        let of_any = of_any.filter(|ids| !repeats_default(ids)).unwrap_or_default();
        // Responses can derive the usual lists, so those are not stored.
        let is_usual =
            of_any.is_empty() && of_services.is_empty() && of_node.iter().all(|id| *id == serf);
        let lists = CheckLists { checks: of_any.len(), node_checks: of_node.len() };
        ([of_any, of_node, of_services].concat(), (!is_usual).then_some(lists))
    }
}

/// Writes the lists of a session. `Checks` has all checks, since it is the only list that clients for Consul 0.7 know.
pub(super) fn write(session: &Session, o: &mut Object<'_>) {
    let (of_node, of_services) = match session.given_lists() {
        Some([_, of_node, of_services]) => (Vec::from_iter(of_node), Vec::from_iter(of_services)),
        None => {
            let of_services: BTreeSet<&Text> =
                session.service_checks.as_deref().into_iter().flatten().collect();
            let of_node = session.checks.iter().filter(|id| !of_services.contains(id)).collect();
            (of_node, Vec::from_iter(of_services))
        }
    };
    let mut seen = BTreeSet::new();
    let all = Vec::from_iter(session.checks.iter().filter(|id| seen.insert(*id)));
    let of_services = Vec::from_iter(of_services.into_iter().map(ServiceCheck));
    o.field("Checks", &all)
        .field("NodeChecks", &of_node)
        .field("ServiceChecks", &(!of_services.is_empty()).then_some(of_services));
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

    fn read_back(body: &str) -> String {
        let given = decode(body.as_bytes(), SessionBody::read).unwrap().checks;
        let (checks, lists) = given.join();
        let session = Session { checks, lists, ..Session::default() };
        let mut out = Vec::new();
        object(&mut out, |o| write(&session, o));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn checks_has_all_and_the_other_lists_read_back_as_they_were_given() {
        let usual = r#"{"Checks":["serfHealth"],"NodeChecks":["serfHealth"],"ServiceChecks":null}"#;
        let none = r#"{"Checks":[],"NodeChecks":[],"ServiceChecks":null}"#;
        for (body, expected) in [
            ("{}", usual),
            (r#"{"Checks":null,"NodeChecks":null}"#, usual),
            (r#"{"Checks":["serfHealth"]}"#, usual),
            (usual, usual),
            (r#"{"Checks":[]}"#, none),
            (r#"{"NodeChecks":[]}"#, none),
            (
                r#"{"Checks":["a"],"NodeChecks":["b","a"],"ServiceChecks":[{"ID":"c"}]}"#,
                r#"{"Checks":["a","b","c"],"NodeChecks":["b","a"],"ServiceChecks":[{"ID":"c","Namespace":""}]}"#,
            ),
            (
                r#"{"Checks":["a"]}"#,
                r#"{"Checks":["a","serfHealth"],"NodeChecks":["serfHealth"],"ServiceChecks":null}"#,
            ),
            // A current Consul drops the named check in these.
            (
                r#"{"Checks":[],"NodeChecks":["a"]}"#,
                r#"{"Checks":["a"],"NodeChecks":["a"],"ServiceChecks":null}"#,
            ),
            (
                r#"{"Checks":["serfHealth"],"NodeChecks":[]}"#,
                r#"{"Checks":["serfHealth"],"NodeChecks":[],"ServiceChecks":null}"#,
            ),
        ] {
            assert_eq!(read_back(body), expected, "{body}");
        }
    }
}
