//! Checks: the methods of `Health`.

use std::sync::Arc;

use model::{
    Check, DEFINITION_FIELDS, DefinitionType, DefinitionValue, Instance, Service, StoredDefinition,
    Text, TextMap,
};
use rpc::Meta;
use wire::msgpack::Encoder;

use super::catalog::Node;
use super::{DecodeError, QueryOptions, Reader, Source, Value, non_empty};

records! {
    /// A check.
    HealthCheck {
        node: Text = "Node",
        check_id: Text = "CheckID",
        name: Text = "Name",
        status: Text = "Status",
        notes: Text = "Notes",
        output: Text = "Output",
        service_id: Text = "ServiceID",
        service_name: Text = "ServiceName",
        service_tags: Option<Vec<Text>> = "ServiceTags",
        kind: Text = "Type",
        definition: Definition = "Definition",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// An instance with its node and checks.
    CheckServiceNode {
        node: Node = "Node",
        service: Arc<Service> = "Service",
        checks: Vec<HealthCheck> = "Checks",
    }

    /// The request of `Health.ChecksInState`.
    StateRequest {
        state: Text = "State",
        node_meta: TextMap = "NodeMetaFilters",
        source: Source = "Source",
        peer: Text = "PeerName",
        ..options: QueryOptions,
    }

    /// The response to the reads of checks.
    HealthChecks {
        checks: Vec<Arc<Check>> = "HealthChecks",
        ..meta: Meta,
    }

    /// The response of `Health.ServiceNodes` and `Internal.ServiceDump`.
    Instances {
        instances: Vec<CheckServiceNode> = "Nodes",
        ..meta: Meta,
    }
}

converted! {
    Check => HealthCheck,
}

/// The fields of a check's definition that are set.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Definition(pub StoredDefinition);

impl Value for Definition {
    fn encode(&self, out: &mut Encoder<'_>) {
        out.map_len(self.0.len());
        for (key, value) in &self.0 {
            out.raw(key);
            match value {
                DefinitionValue::Text(it) => it.encode(out),
                DefinitionValue::Flag(it) => it.encode(out),
                DefinitionValue::Size(it) => it.encode(out),
                DefinitionValue::Duration(it) => it.encode(out),
                DefinitionValue::List(it) => it.encode(out),
                DefinitionValue::Header(it) => it.encode(out),
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut definition = StoredDefinition::new();
        for _ in 0..input.decoder.map()?.unwrap_or(0) {
            let key = input.decoder.bytes()?;
            let Some((_, kind)) = DEFINITION_FIELDS.iter().find(|it| it.0.as_bytes() == key) else {
                input.decoder.skip()?;
                continue;
            };
            let value = match kind {
                DefinitionType::Text => DefinitionValue::Text(Value::decode(input)?),
                DefinitionType::Flag => DefinitionValue::Flag(Value::decode(input)?),
                DefinitionType::Size => DefinitionValue::Size(Value::decode(input)?),
                DefinitionType::Duration => DefinitionValue::Duration(Value::decode(input)?),
                DefinitionType::List => DefinitionValue::List(Value::decode(input)?),
                DefinitionType::Header => DefinitionValue::Header(Value::decode(input)?),
            };
            if value.is_set() {
                definition.insert(key.into(), value);
            }
        }
        Ok(Self(definition))
    }
}

impl From<&Check> for HealthCheck {
    fn from(check: &Check) -> Self {
        Self {
            node: check.node.clone(),
            check_id: check.check_id.clone(),
            name: check.name.clone(),
            status: check.status.clone(),
            notes: check.notes.clone(),
            output: check.output.clone(),
            service_id: check.service_id.clone(),
            service_name: check.service_name.clone(),
            service_tags: non_empty(check.service_tags().to_vec()),
            kind: check.kind().name().into(),
            definition: Definition(check.definition().clone()),
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }
}

impl From<HealthCheck> for Check {
    fn from(row: HealthCheck) -> Self {
        let mut check = Self {
            node: row.node,
            check_id: row.check_id,
            name: row.name,
            status: row.status,
            notes: row.notes,
            output: row.output,
            service_id: row.service_id,
            service_name: row.service_name,
            create_index: row.create_index,
            modify_index: row.modify_index,
            details: None,
        };
        check.set_kind(row.kind.into());
        check.set_definition(row.definition.0);
        check.set_service_tags(&row.service_tags.unwrap_or_default());
        check
    }
}

/// Returns a check as it is stored: without the tags of its service.
pub(super) fn registered_check(mut check: Check) -> Check {
    check.set_service_tags(&[]);
    check
}

impl CheckServiceNode {
    /// Converts an instance of this datacenter.
    pub fn new(instance: &Instance, datacenter: &Text) -> Self {
        let check = |check: &Arc<Check>| HealthCheck {
            service_tags: non_empty(instance.tags_of(check).to_vec()),
            ..HealthCheck::from(&**check)
        };
        Self {
            node: Node::new(&instance.node, datacenter),
            service: instance.service.shown_on(&instance.node),
            checks: instance.checks.iter().map(check).collect(),
        }
    }
}

impl From<CheckServiceNode> for Instance {
    fn from(row: CheckServiceNode) -> Self {
        let check = |check| Arc::new(HealthCheck { service_tags: None, ..check }.into());
        Self {
            node: Arc::new(row.node.into()),
            service: row.service,
            checks: row.checks.into_iter().map(check).collect(),
            rendered: Default::default(),
        }
    }
}
