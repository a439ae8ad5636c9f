//! Checks and their definitions.

use model::{Check, DEFINITION_FIELDS, DefinitionType, DefinitionValue, StoredDefinition, Text};

use crate::Form::Rpc;
use crate::table::{Layout, table};
use crate::{DecodeError, Encode, Reader, Writer};

table! {
    |check: Check, input| Layout::Sorted(&[
        "Node", "CheckID", "Name", "Status", "Notes", "Output", "ServiceID", "ServiceName", "CreateIndex", "ModifyIndex",
    ]);
    "Node" = node;
    "CheckID" = check_id;
    "Name" = name;
    "Status" = status;
    "Notes" = notes;
    "Output" = output;
    "ServiceID" = service_id;
    "ServiceName" = service_name;
    "ServiceTags" = { check.service_tags(), check.set_service_tags(&input.value::<Vec<Text>>()?) },
        only_in(Rpc), nil_if_empty(Rpc);
    "Type" = { check.kind().name(), check.set_kind(input.value::<Text>()?.into()) }, omit_unset;
    "Definition" = { check.definition(), check.set_definition(definition(input)?) }, omit_unset;
    "CreateIndex" = create_index;
    "ModifyIndex" = modify_index;
}

impl Encode for DefinitionValue {
    fn encode(&self, out: &mut Writer<'_>) {
        match self {
            Self::Text(it) => it.encode(out),
            Self::Flag(it) => it.encode(out),
            Self::Size(it) => it.encode(out),
            Self::Duration(it) => it.encode(out),
            Self::List(it) => it.encode(out),
            Self::Header(it) => it.encode(out),
        }
    }
}

/// Reads the fields of a definition that are set.
fn definition(input: &mut Reader<'_>) -> Result<StoredDefinition, DecodeError> {
    let mut definition = StoredDefinition::new();
    let keys = DEFINITION_FIELDS.map(|(key, _)| key);
    let mut fields = input.fields(&keys)?;
    while let Some(index) = fields.next_index(input)? {
        let (key, kind) = DEFINITION_FIELDS[index];
        let value = match kind {
            DefinitionType::Text => DefinitionValue::Text(input.value()?),
            DefinitionType::Flag => DefinitionValue::Flag(input.value()?),
            DefinitionType::Size => DefinitionValue::Size(input.value()?),
            DefinitionType::Duration => DefinitionValue::Duration(input.value()?),
            DefinitionType::List => DefinitionValue::List(input.value()?),
            DefinitionType::Header => DefinitionValue::Header(input.value()?),
        };
        // Most checks have a definition in which nothing is set.
        if value.is_set() {
            definition.insert(key.into(), value);
        }
    }
    Ok(definition)
}
