//! Decides which records of a later Consul release are restored, and describes what will behave differently.
//!
//! Only the leader filters, before it writes chunks, so servers of all releases load the same records.

use std::collections::BTreeSet;

use acl::templates::Template;
use hashicorp::Reader;
use hashicorp::query::Target;
use model::{Privileges, Text};
use wire::msgpack::{Decoder, Record as RawRecord};

use super::verify::refused;
use super::{InvalidRecord, Record, RecordKind, StateError, enterprise, is_newer};

/// The most messages that [`Warnings`] lists.
const WARNINGS_MAX: usize = 1000;

/// The maximum length of a message, in characters.
const WARNING_LEN_MAX: usize = 300;

/// Fields without which a prepared query would return the wrong instances.
const SELECTING_FIELDS: [&str; 3] = ["Connect", "Peer", "SamenessGroup"];

/// A bounded set of messages for the operator.
#[derive(Debug, Default)]
pub struct Warnings {
    listed: BTreeSet<String>,
    unlisted: u64,
}

impl Warnings {
    /// Adds a message, unless the set has it.
    pub fn add(&mut self, message: &str) {
        let message: String = message.chars().take(WARNING_LEN_MAX).collect();
        if self.listed.len() < WARNINGS_MAX {
            self.listed.insert(message);
        } else if !self.listed.contains(&message) {
            self.unlisted += 1;
        }
    }

    /// Returns the sorted messages, followed by the number of those that didn't fit.
    pub fn into_lines(self) -> impl Iterator<Item = String> {
        let rest = (self.unlisted > 0).then(|| format!("and {} more", self.unlisted));
        self.listed.into_iter().chain(rest)
    }
}

/// Selects the records that a restore loads. It must see all records, in order.
#[derive(Debug, Default)]
pub struct RecordFilter {
    /// The lower-case node and id of each proxy and gateway.
    mesh_services: BTreeSet<(Text, Text)>,
    warnings: Warnings,
}

impl RecordFilter {
    /// Returns the type of a record that a restore loads; `None` if it leaves the record out.
    ///
    /// # Errors
    /// If a restore refuses the record's type, namespace or partition.
    pub(super) fn restores(
        &mut self,
        record: &RawRecord<'_>,
    ) -> Result<Option<RecordKind>, StateError> {
        match RecordKind::from_byte(record.kind) {
            Some(kind) => Ok(self.keeps(record)?.then_some(kind)),
            None if is_newer(record.kind) => {
                enterprise::check_definition(record.kind, record.bytes)
                    .map(|()| None)
                    .map_err(|refusal| refused(record, refusal))
            }
            None => Err(refused(record, InvalidRecord::Unrecognized(record.kind))),
        }
    }

    /// Returns whether the record is restored. Malformed records are kept, so that validation rejects them.
    /// Unknown types are no error, so only [`verify`](super::verify()) says whether a snapshot can be restored.
    ///
    /// # Errors
    /// If it belongs to a namespace or partition, outside of which it could replace another object.
    pub fn keeps(&mut self, record: &RawRecord<'_>) -> Result<bool, StateError> {
        let Some(kind) = RecordKind::from_byte(record.kind) else { return Ok(false) };
        let object = record.bytes;
        // Most records are keys, and every release writes all of their fields.
        if kind == RecordKind::Kvs && super::kv::has_no_further_field(object) {
            return Ok(true);
        }
        enterprise::check_scope(object).map_err(|refusal| refused(record, refusal))?;
        if !may_have_later_fields(kind, object) {
            return Ok(true);
        }
        Ok(match kind {
            RecordKind::Register => self.keeps_registration(object),
            RecordKind::Query => self.keeps_query(object),
            _ => true,
        })
    }

    fn keeps_registration(&mut self, object: &[u8]) -> bool {
        let peer = text(object, "PeerName");
        if !peer.is_empty() {
            self.warnings.add(&format!("the nodes and services of peer {peer:?} are left out"));
            return false;
        }
        let key = |path| (text(object, "Node").to_lowercase(), text(object, path).to_lowercase());
        let (name, kind) = (text(object, "Service.Service"), text(object, "Service.Kind"));
        if !kind.is_empty() {
            self.mesh_services.insert(key("Service.ID"));
            self.warnings
                .add(&format!("service {name:?} of kind {kind:?} is left out, with its checks"));
            return false;
        }
        if is_set(object, "Service.Connect.Native") {
            self.warnings.add(&format!("service {name:?} loses Service.Connect.Native"));
        }
        if text(object, "Check.Type") == "os_service" {
            let id = text(object, "Check.CheckID");
            self.warnings.add(&format!("check {id:?} uses OSService, which agents can't run"));
        }
        !self.mesh_services.contains(&key("Check.ServiceID"))
    }

    fn keeps_query(&mut self, object: &[u8]) -> bool {
        let name = text(object, if is_set(object, "Name") { "Name" } else { "Service.Service" });
        let mut selecting = SELECTING_FIELDS.iter();
        if let Some(field) = selecting.find(|field| is_set(object, &format!("Service.{field}"))) {
            self.warnings.add(&format!("prepared query {name:?} is left out: it uses {field}"));
            return false;
        }
        let targets = field(object, "Service.Failover.Targets")
            .and_then(|value| Reader::part_of_record(value).value::<Vec<Target>>().ok());
        if targets.iter().flatten().any(|target| target.datacenter.is_empty()) {
            self.warnings.add(&format!(
                "prepared query {name:?} loses the Targets that are not datacenters"
            ));
        }
        true
    }

    /// Notes how a restored token, policy, role or query differs from that of the release which saved it.
    pub(super) fn review(&mut self, record: &Record<'_>) {
        match record {
            Record::Acl(token) => {
                let Some(details) = &token.details else { return };
                self.review_templates(&format!("token {}", details.accessor), &details.privileges);
            }
            Record::AuthMethod(method) if method.kind != "jwt" && method.kind != "kubernetes" => {
                let (name, kind) = (&method.name, &method.kind);
                self.warnings.add(&format!(
                    "auth method {name:?} of type {kind:?} allows no logins; its tokens stay valid"
                ));
            }
            Record::Query(query) => {
                if let Err(cause) = crate::check_saved_template(query) {
                    let name = &query.name;
                    self.warnings.add(&format!(
                        "prepared query {name:?} can't be executed until you correct it: {cause}"
                    ));
                }
            }
            Record::AclRole(role) => {
                self.review_templates(&format!("role {:?}", role.name), &role.privileges);
            }
            Record::AclPolicy(policy) if model::AclPolicy::find_built_in(policy.id).is_none() => {
                let problem = match acl::policy::parse(&policy.rules).map(|it| it.unknown) {
                    Ok(None) if policy.is_enforced() => return,
                    Ok(None) => "is not enforced".to_owned(),
                    Ok(Some(cause)) => format!("has a rule without effect: {cause}"),
                    Err(cause) => format!("is invalid, so its tokens are rejected: {cause}"),
                };
                self.warnings.add(&format!("policy {:?} {problem}", policy.name));
            }
            _ => {}
        }
    }

    fn review_templates(&mut self, owner: &str, privileges: &Privileges) {
        for name in privileges.templates.iter().map(|policy| &policy.template) {
            if Template::find(name).is_none() {
                self.warnings.add(&format!("{owner} gets nothing from templated policy {name:?}"));
            }
        }
    }

    /// Returns what was left out or will behave differently, without secrets.
    pub fn into_warnings(self) -> Vec<String> {
        self.warnings.into_lines().collect()
    }
}

/// Avoids searching most records: Consul writes all fields, so a later release writes more than this program.
fn may_have_later_fields(kind: RecordKind, object: &[u8]) -> bool {
    const OWN_FIELDS: u32 = 10;
    if kind != RecordKind::Register {
        return kind == RecordKind::Query;
    }
    matches!(Decoder::new(object).map(), Ok(Some(fields)) if fields > OWN_FIELDS)
}

/// Returns a decoder at the value of a nested field, such as `Service.Kind`.
pub(super) fn field<'a>(object: &'a [u8], path: &str) -> Option<Decoder<'a>> {
    path.split('.').try_fold(Decoder::new(object), |mut decoder, name| {
        for _ in 0..decoder.map().ok()?? {
            if decoder.raw().ok()? == name.as_bytes() {
                return Some(decoder);
            }
            decoder.skip().ok()?;
        }
        None
    })
}

pub(super) fn text(object: &[u8], path: &str) -> Text {
    field(object, path).and_then(|mut value| value.raw().ok()).map(Text::from).unwrap_or_default()
}

fn is_set(object: &[u8], path: &str) -> bool {
    // Nil, false, and an empty map, array or string.
    const UNSET: [u8; 5] = [0xc0, 0xc2, 0x80, 0x90, 0xa0];
    field(object, path).and_then(|value| value.peek()).is_some_and(|byte| !UNSET.contains(&byte))
}
