//! `/v1/operator/top`: who loads the servers.

use http_server::Response;
use model::operation::top::{self, Caller, Load, Sample, Server, Subject, Table};
use model::{Text, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::agent::profile::sample_duration_within;
use crate::endpoints::operator::operate;
use crate::json::{Encode, Object, object};

/// The name of the row with the sum of all that has none.
const OTHERS: &str = "(others)";

/// Samples all servers.
pub(crate) fn sample(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let max_text = format!("{}s", top::DURATION_MAX.as_secs());
    let duration = sample_duration_within(&call, top::DURATION_MAX, &max_text)?;
    let duration = duration.unwrap_or(top::DURATION_DEFAULT);
    let (request, pretty) = (top::Request { duration, is_part: false }, call.pretty());
    Ok(operate(&call, operation::Top(request), move |sample| json(&*sample, pretty)))
}

impl Encode for Sample {
    fn encode(&self, out: &mut Vec<u8>) {
        let empty = Text::default();
        let tokens = rows(&self.tokens, |caller, o| {
            let (name, description) = match caller {
                Some(Caller::Token(id)) => (id.to_string(), self.descriptions.get(id)),
                Some(Caller::Unknown) => ("(unknown)".to_owned(), None),
                Some(Caller::Nobody) => ("(none)".to_owned(), None),
                None => (OTHERS.to_owned(), None),
            };
            o.field("AccessorID", &name).field("Description", description.unwrap_or(&empty));
        });
        let machines = rows(&self.machines, |address, o| {
            o.field("Address", &address.map_or(OTHERS, String::as_str));
        });
        let endpoints = rows(&self.endpoints, |endpoint, o| {
            let subject = endpoint.map_or(&Subject::Other, |endpoint| &endpoint.subject);
            let (folder, service) = match subject {
                Subject::Folder(folder) => (folder, &empty),
                Subject::Service(service) => (&empty, service),
                Subject::Other | Subject::Hidden => (&empty, &empty),
            };
            o.field("Request", &endpoint.map_or(OTHERS, |endpoint| &endpoint.request))
                .field("Folder", folder)
                .field("Service", service)
                .field("Hidden", &(*subject == Subject::Hidden));
        });
        object(out, |o| {
            o.field("Seconds", &self.duration.as_secs_f64())
                .field("Complete", &self.servers.iter().all(|server| server.error.is_none()))
                .field("Servers", &self.servers)
                .field("Tokens", &tokens)
                .field("Machines", &machines)
                .field("Endpoints", &endpoints);
        });
    }
}

impl Encode for Server {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", &self.name).field("Error", &self.error.as_deref().unwrap_or_default());
        });
    }
}

/// A row of a table. The row of the others has no key.
struct Row<'a, K, F> {
    key: Option<&'a K>,
    load: &'a Load,
    write_key: F,
}

fn rows<K, F>(table: &Table<K>, write_key: F) -> Vec<Row<'_, K, F>>
where
    F: Fn(Option<&K>, &mut Object<'_>) + Copy,
{
    let named = table.rows.iter().map(|(key, load)| (Some(key), load));
    let others = (table.others != Load::default()).then_some((None, &table.others));
    named.chain(others).map(|(key, load)| Row { key, load, write_key }).collect()
}

impl<K, F: Fn(Option<&K>, &mut Object<'_>)> Encode for Row<'_, K, F> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Load { requests, denied, refused, cpu, growth_bytes } = self.load;
        object(out, |o| {
            (self.write_key)(self.key, o);
            o.field("Requests", requests)
                .field("Denied", denied)
                .field("Refused", refused)
                .field("CPUMicroseconds", &u64::try_from(cpu.as_micros()).unwrap_or(u64::MAX))
                .field("GrowthBytes", growth_bytes);
        });
    }
}
