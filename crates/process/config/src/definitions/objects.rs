//! The fields of definitions whose values are objects.

use std::collections::BTreeMap;

use model::{Locality, ServiceAddress, ServiceAddresses, ServicePort, TextMap, Weights, node_meta};
use serde_json::Value;

use super::{Definition, problem, type_error};
use crate::document::unwrapped;
use crate::location::{Problem, Step};

impl Definition<'_> {
    pub(super) fn meta(self, name: &str) -> Result<TextMap, Problem> {
        let meta = self.map(name, |key, value| match value {
            Value::String(text) => Ok(text.as_str().into()),
            Value::Number(_) | Value::Bool(_) => Ok(value.to_string().into()),
            Value::Null => Ok("".into()),
            Value::Array(_) | Value::Object(_) => Err(type_error(key, value)),
        })?;
        node_meta::validate_service(&meta).map_err(|reason| problem(name, reason))?;
        Ok(meta)
    }

    /// Decodes `weights`. Unlike over HTTP, a missing weight is 1.
    pub(super) fn weights(self, name: &str) -> Result<Weights, Problem> {
        let Some(value) = self.single(name) else { return Ok(Weights::default()) };
        nested(name, value, |weights| {
            let weight = |name| weights.member(name).map_or(Ok(1), |_| weights.lenient_int(name));
            Weights::new(weight("passing")?, weight("warning")?)
                .map_err(|reason| format!("invalid weights: {reason}").into())
        })
    }

    pub(super) fn addresses(self, name: &str) -> Result<ServiceAddresses, Problem> {
        self.map(name, |tag, value| {
            nested(tag, value, |entry| {
                let address = entry.text("address")?.into();
                Ok(ServiceAddress { address, port: entry.lenient_int("port")? })
            })
        })
    }

    pub(super) fn ports(self, name: &str) -> Result<Vec<ServicePort>, Problem> {
        let port = |value| {
            nested(name, value, |entry| {
                let (port, is_default) = (entry.lenient_int("port")?, entry.boolean("default")?);
                Ok(ServicePort { name: entry.text("name")?.into(), port, is_default })
            })
        };
        let entries = match self.member(name) {
            Some(block @ Value::Object(_)) => std::slice::from_ref(block),
            _ => self.list(name)?,
        };
        let ports: Vec<_> = entries.iter().map(port).collect::<Result<_, _>>()?;
        ServicePort::validate_all(&ports, self.int("port").unwrap_or(0))
            .map_err(|reason| problem(name, format!("invalid ports: {reason}")))?;
        Ok(ports)
    }

    pub(super) fn locality(self, name: &str) -> Result<Locality, Problem> {
        let Some(value) = self.member(name) else { return Ok(Locality::default()) };
        nested(name, value, |it| {
            let locality =
                Locality { region: it.text("region")?.into(), zone: it.text("zone")?.into() };
            locality.validate().map_err(|reason| format!("invalid locality: {reason}"))?;
            Ok(locality)
        })
    }

    /// Decodes `header`. Errors omit the values, which may be secret.
    pub(super) fn header(self, name: &str) -> Result<BTreeMap<String, Vec<String>>, Problem> {
        self.map(name, |name, value| {
            let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            let texts: Option<_> = values.iter().map(|it| it.as_str().map(str::to_owned)).collect();
            texts.ok_or_else(|| problem(name, format!("header '{name}' must be a list of strings")))
        })
    }

    /// Decodes an object whose keys the user chooses.
    fn map<K: Ord + From<String>, V>(
        self,
        name: &str,
        decode: impl Fn(&str, &Value) -> Result<V, Problem>,
    ) -> Result<BTreeMap<K, V>, Problem> {
        let Some(value) = self.single(name) else { return Ok(BTreeMap::new()) };
        nested(name, value, |Definition(members)| {
            members.iter().map(|(key, it)| Ok((K::from(key.clone()), decode(key, it)?))).collect()
        })
    }
}

/// Decodes the object that is the value of the field `name`.
fn nested<T>(
    name: &str,
    value: &Value,
    decode: impl FnOnce(Definition<'_>) -> Result<T, Problem>,
) -> Result<T, Problem> {
    let Value::Object(fields) = unwrapped(value) else {
        return Err(problem(name, format!("a definition's '{name}' must be an object")));
    };
    decode(Definition(fields)).map_err(|problem| problem.below([Step::Member(name.to_owned())]))
}
