//! Looks up a key in flags, files, environment variables and defaults.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use backup::seal::{InvalidRecipient, Recipient};
use gocompat::GoDuration;

use super::super::document::{Block, Value, Values};
use super::super::keys::{self, EnvReader, StorageKind};
use crate::flags::Value as FlagValue;

/// Values from several sources, in order of precedence.
#[derive(Clone)]
pub(super) struct Layers<'a> {
    pub(super) layers: Vec<&'a Values>,
    pub(super) env: &'a BTreeMap<String, String>,
}

impl<'a> Layers<'a> {
    /// Adds the values of a destination, with the highest precedence.
    pub(super) fn with_block(&self, block: &'a Block) -> Self {
        let mut within = self.clone();
        within.layers.insert(0, &block.values);
        within
    }

    fn value(&self, key: &str) -> Option<&'a Value> {
        self.layers.iter().find_map(|layer| layer.get(key))
    }

    pub(super) fn env_var(&self, key: &str) -> Option<&'a str> {
        let setting = keys::find(key).filter(|setting| setting.env_reader == EnvReader::Command)?;
        let names = setting.env_vars.iter();
        names
            .filter_map(|name| self.env.get(*name))
            .map(String::as_str)
            .find(|text| !text.is_empty())
    }

    /// Returns whether any source sets this key.
    pub(super) fn is_set(&self, key: &str) -> bool {
        self.value(key).is_some() || self.env_var(key).is_some()
    }

    /// Returns the first key of this kind of storage that is set.
    pub(super) fn first_key(&self, kind: StorageKind) -> Option<&'static str> {
        let of_kind = |key: &&'static str| {
            key.strip_prefix(kind.group()).is_some_and(|rest| rest.starts_with('.'))
        };
        let keys = self.layers.iter().flat_map(|layer| layer.keys());
        keys.copied().find(of_kind)
    }

    pub(super) fn default(key: &str) -> FlagValue {
        keys::find(key).expect("the key is in the table of settings").flag.value()
    }

    pub(super) fn text(&self, key: &str) -> String {
        match (self.value(key), self.env_var(key), Self::default(key)) {
            (Some(Value::Text(text)), ..) => text.clone(),
            (_, Some(text), _) => text.to_owned(),
            (_, None, FlagValue::Text(default)) => default.to_owned(),
            (_, None, _) => String::new(),
        }
    }

    pub(super) fn path(&self, key: &str) -> Option<PathBuf> {
        Some(self.text(key)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    pub(super) fn switch(&self, key: &str) -> bool {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Switch(switch)), _) => *switch,
            (_, FlagValue::Switch(default)) => default,
            _ => false,
        }
    }

    pub(super) fn count(&self, key: &str) -> u64 {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Uint(count)), _) => *count,
            (_, FlagValue::Uint(default)) => default,
            _ => 0,
        }
    }

    pub(super) fn time(&self, key: &str) -> Duration {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Duration(time)), _) => *time,
            (_, FlagValue::Duration(default)) => {
                GoDuration::parse(default).expect("defaults are durations").to_std()
            }
            _ => Duration::ZERO,
        }
    }

    fn texts(&self, key: &str) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        if let Some(Value::List(texts)) = self.value(key) {
            for text in texts {
                if !all.contains(text) {
                    all.push(text.clone());
                }
            }
        }
        all
    }

    pub(super) fn recipients(&self) -> Result<Vec<Recipient>, String> {
        let texts = self.texts("snapshot.encrypt_to").into_iter();
        // The errors don't show the value: it could be a secret key in the wrong place.
        let recipients = texts.map(|text| {
            text.parse()
                .map_err(|reason: InvalidRecipient| format!("snapshot.encrypt_to: {reason}"))
        });
        recipients.collect()
    }
}
