//! Auth methods and binding rules.
//!
//! A current Consul ignores the field `Global`, and doesn't write it: it replicates neither.
//! The RPC has `Config` and `BindVars` before the other fields, so `netrpc` declares those in the structs that embed these rows.

use std::collections::BTreeMap;

use model::{AuthMethod, BindingRule, ConfigValue, Text};

use crate::Form::Snapshot;
use crate::acl::Variables;
use crate::table::{Layout, table};
use crate::{Decode, DecodeError, Encode, Reader, Writer};

table! {
    |method: AuthMethod, input| Layout::Acl(&[]);
    "Name" = name;
    "Type" = kind;
    "DisplayName" = display_name;
    "Description" = description;
    "MaxTokenTTL" = max_token_ttl;
    "TokenLocality" = token_locality;
    "Global" = is_global, only_in(Snapshot);
    "CreateIndex" = create_index;
    "ModifyIndex" = modify_index;
    "Config" = { method.config, method.config = without_nil(input.value()?) }, only_in(Snapshot);
}

table! {
    |rule: BindingRule, input| Layout::Acl(&[]);
    "ID" = id;
    "Description" = description;
    "AuthMethod" = auth_method;
    "Selector" = selector;
    "Global" = is_global, only_in(Snapshot);
    "BindType" = bind_type;
    "BindName" = bind_name;
    "CreateIndex" = create_index;
    "ModifyIndex" = modify_index;
    "BindVars" = { Variables::of(&rule.bind_variable), Variables::read(&mut rule.bind_variable, input)? },
        only_in(Snapshot);
}

/// Returns the configuration of an auth method without the keys whose value is nil.
pub fn without_nil(config: BTreeMap<Text, Option<ConfigValue>>) -> BTreeMap<Text, ConfigValue> {
    config.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

impl Encode for ConfigValue {
    fn encode(&self, out: &mut Writer<'_>) {
        match self {
            Self::Text(it) => it.encode(out),
            Self::Number(it) => it.encode(out),
            Self::Bool(it) => it.encode(out),
            Self::List(it) => it.encode(out),
            Self::Map(it) => it.encode(out),
        }
    }
}

/// The first byte tells the type.
impl Decode for ConfigValue {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.decoder.peek().unwrap_or_default() {
            0x80..=0x8f | 0xde | 0xdf => Self::Map(input.value()?),
            0x90..=0x9f | 0xdc | 0xdd => Self::List(input.value()?),
            0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb => Self::Text(input.value()?),
            0xc2 | 0xc3 => Self::Bool(input.value()?),
            #[allow(
                clippy::cast_possible_truncation,
                reason = "Go reads all numbers of JSON as floats"
            )]
            0xca | 0xcb => Self::Number(f64::decode(input)? as i64),
            _ => Self::Number(input.value()?),
        })
    }
}
