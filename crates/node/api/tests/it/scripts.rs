//! Transcripts: HTTP requests with the cluster requests that they cause and their responses.
//!
//! A transcript is a list of requests with a blank line between them:
//!
//! ```text
//! # a comment
//! set acl_datacenter dc1      a setting, for the rest of the file
//! set local_state on          the agent keeps services and checks from here on
//! set judged agent:n1=read    the permissions of all tokens, which the agent then enforces
//! given reply true            the next response of the fake cluster; see `fixtures::response`
//! > PUT /v1/kv/a?cas=7
//! > X-Consul-Token: t
//! > | the body
//! < asked Kv(…)               the request to the cluster; this line and the following ones are results
//! < 200
//! < Content-Type: application/json
//! < | true
//! ```
//!
//! `UPDATE_SCRIPTS=1` rewrites the lines that begin with `<`. Review the difference like code.

use std::fmt::Write;
use std::path::Path;

use ::agent::AclResolver;
use api::Config;
use bytes::Bytes;
use futures::StreamExt;
use http_server::Method;
use http_server::{Request, Response, ResponseBody, Service, ServiceResponse};
use model::{Command, Peers, ReadRequest, Text, TokenId};
use rpc::{Consistency, Meta, ReadOptions, WriteOptions};
use testkit::{FakeCluster, ReceivedRequest};

use crate::agent_services::TestAgent;
use crate::fixtures;

#[test]
fn transcripts() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/scripts");
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    for path in paths {
        let script = std::fs::read_to_string(&path).unwrap();
        let actual = run_script(&script);
        if std::env::var_os("UPDATE_SCRIPTS").is_some() {
            std::fs::write(&path, actual).unwrap();
        } else if let Some((line, (expected_line, actual_line))) = script
            .lines()
            .zip(actual.lines())
            .enumerate()
            .find(|(_, (expected_line, actual_line))| expected_line != actual_line)
        {
            panic!("{}:{}\n  was: {expected_line}\n  now: {actual_line}", path.display(), line + 1);
        } else {
            assert_eq!(script.len(), actual.len(), "{}", path.display());
        }
    }
}

/// Sends the requests of a transcript and returns it with the actual results.
fn run_script(script: &str) -> String {
    let mut config = Config { seed: 1, ..Config::default() };
    let mut meta = Meta { index: 12, known_leader: true, ..Meta::default() };
    let mut peers = Peers::default();
    let mut grants = None;
    let mut local = None;
    // Blocking queries need a runtime with a clock when they are called.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let mut out = Vec::new();
    for block in script.trim_end().split("\n\n") {
        let mut actual = String::new();
        let fake = FakeCluster::new();
        let mut request: Option<(Method, &str)> = None;
        let mut headers = Vec::new();
        let mut body: Option<Vec<u8>> = None;
        // Lines of text are joined with a line break.
        let mut was_text = false;
        for line in block.lines().filter(|line| !line.starts_with('<')) {
            writeln!(actual, "{line}").unwrap();
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "" | "#" => {}
                "set" => match rest.split_once(' ') {
                    // The grant of all tokens.
                    Some(("judged", grant)) => grants = Some(fixtures::grant(grant)),
                    Some(("local_state", _)) => {
                        local = Some(runtime.block_on(TestAgent::new()).local)
                    }
                    _ => set(&mut config, &mut meta, &mut peers, rest),
                },
                "given" => fake.push_response(fixtures::response(rest, &meta)),
                ">" if request.is_none() => {
                    let (method, target) = rest.split_once(' ').unwrap();
                    request = Some((method.parse().unwrap(), target));
                }
                ">" => match rest.split_once(' ') {
                    Some(("|", text)) => {
                        let body = body.get_or_insert_default();
                        if was_text {
                            body.push(b'\n');
                        }
                        body.extend_from_slice(text.as_bytes());
                        was_text = true;
                    }
                    // A long body: a count, and the text to repeat.
                    Some(("*", text)) => {
                        let (count, text) = text.split_once(' ').unwrap();
                        let body = body.get_or_insert_default();
                        was_text = false;
                        body.extend_from_slice(text.repeat(count.parse().unwrap()).as_bytes());
                    }
                    _ => headers.push(rest.split_once(": ").unwrap()),
                },
                other => panic!("unknown word {other:?} in {line:?}"),
            }
        }
        if let Some((method, target)) = request {
            fake.set_peers(peers.clone());
            let request =
                Request::new(&method, target, &headers, body.unwrap_or_default().into()).unwrap();
            let tokens = grants.clone().map_or(AclResolver::unenforced(), fixtures::acl_resolver);
            let entered = runtime.enter();
            let agent = match local.clone() {
                Some(local) => fixtures::agent_with_local_state(local, tokens, false),
                None => fixtures::agent_with_acl(tokens),
            };
            let service = api::service(fake.cluster(), agent, config.clone());
            let service_response = service.call(request);
            drop(entered);
            let (mode, response) = resolve(&runtime, service_response);
            for received in fake.take_requests() {
                writeln!(actual, "< asked {}", describe_request(&received)).unwrap();
            }
            actual.push_str(mode);
            assert_eq!(fake.unused_responses(), 0, "unused mock responses in:\n{block}");
            show(response, &mut actual);
        }
        out.push(actual);
    }
    out.join("\n")
}

fn set(config: &mut Config, meta: &mut Meta, peers: &mut Peers, rest: &str) {
    let (name, value) = rest.split_once(' ').unwrap_or((rest, ""));
    match name {
        "acl_datacenter" => config.acl_datacenter = Text::from(value),
        "acl_token" => config.acl_token = value.into(),
        "pretty" => config.pretty = value == "on",
        "disable_coordinates" => config.disable_coordinates = value == "on",
        "translate_wan_addrs" => config.translate_wan_addrs = value == "on",
        "value_bytes_max" => config.value_bytes_max = value.parse().unwrap(),
        "txn_bytes_max" => config.txn_bytes_max = value.parse().ok(),
        "block_endpoint" => config.restrictions.block_endpoints.push(value.to_owned()),
        "allow_write_from" => config.restrictions.allow_write_from.push(value.parse().unwrap()),
        "discovery_max_stale_ms" => {
            config.discovery_max_stale = value.parse().ok().map(std::time::Duration::from_millis)
        }
        "json_bytes_max" => config.json_bytes_max = value.parse().unwrap(),
        "response_header" => {
            let (name, value) = value.split_once(": ").unwrap();
            config.response_headers.push((name.to_owned(), value.to_owned()));
        }
        "meta" => {
            let parts: Vec<_> = value.split(' ').collect();
            meta.index = parts[0].parse().unwrap();
            meta.known_leader = parts[1] == "leader";
            meta.last_contact = std::time::Duration::from_micros(parts[2].parse().unwrap());
        }
        "handover" => config.handover = Some(std::sync::Arc::new(crate::handover::Staged)),
        "finding" => fixtures::set_finding(config, value),
        "filtered" => meta.is_filtered = value == "on",
        "peers" => {
            peers.servers = value.split(' ').map(str::to_owned).collect();
            peers.leader = peers.servers[0].clone();
        }
        "reachable" => {
            let reachable = value.to_owned();
            config.try_connection = Some(std::sync::Arc::new(move |trial| {
                let api::Trial { kind, address, datacenter } = trial;
                let failure = format!("refused: {kind:?} in {datacenter:?}");
                let is_reached = address.to_string() == reachable;
                Box::pin(async move { if is_reached { Ok(()) } else { Err(failure.into()) } })
            }));
        }
        "recovery" => crate::recovery_fixtures::set(config, value),
        "rival" => {
            let rivals = vec![value.to_owned()];
            config.keep_generation = Some(std::sync::Arc::new(move |id| {
                let kept = (id == "5f3a9c01").then(|| rivals.clone());
                Box::pin(async { kept.ok_or_else(|| "this server has generation 5f3a9c01".into()) })
            }));
        }
        other => panic!("unknown setting {other:?}"),
    }
}

/// Waits for the response, and returns it with a line that says which kind of [`ServiceResponse`] it was.
fn resolve(
    runtime: &tokio::runtime::Runtime,
    service_response: ServiceResponse,
) -> (&'static str, Response) {
    match service_response {
        ServiceResponse::Ready(response) => ("", response),
        ServiceResponse::Deferred(response) => ("< carried through\n", runtime.block_on(response)),
        ServiceResponse::LongPoll(response) => {
            // An agent has thousands of these futures at the same time.
            let size = size_of_val(&*response);
            assert!(size <= 1024, "a parked request takes {size} bytes");
            ("< parked\n", runtime.block_on(response))
        }
    }
}

fn show(response: Response, out: &mut String) {
    writeln!(out, "< {}", response.status.as_u16()).unwrap();
    // These have the same value in each response that has them; `read_headers.rs` tests them.
    let constant = ["X-Consul-Query-Backend", "X-Consul-Default-Acl-Policy"];
    for (name, value) in response.headers().filter(|it| !constant.contains(&it.0)) {
        writeln!(out, "< {name}: {value}").unwrap();
    }
    let body = match response.body {
        ResponseBody::Full(bytes) => bytes,
        ResponseBody::Stream(mut chunks) => {
            writeln!(out, "< streamed").unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let mut body = Vec::new();
            while let Some(chunk) = runtime.block_on(chunks.next()) {
                match chunk {
                    Ok(chunk) => body.extend_from_slice(&chunk),
                    Err(error) => body.extend_from_slice(format!("[cut: {error}]").as_bytes()),
                }
            }
            Bytes::from(body)
        }
    };
    if !body.is_empty() {
        let text = String::from_utf8(body.to_vec())
            .unwrap_or_else(|_| format!("(binary) {}", body.escape_ascii()));
        for line in text.split('\n') {
            writeln!(out, "< | {line}").unwrap();
        }
    }
}

fn describe_request(received: &ReceivedRequest) -> String {
    match received {
        ReceivedRequest::Read(read, options) => {
            let ReadOptions { token, datacenter, consistency, index, wait, .. } = options;
            let mut text = match read {
                // Its `Debug` output omits the id.
                ReadRequest::AclInfo(info) => format!("AclInfo(AclInfo {{ id: {:?} }})", info.id),
                read => format!("{read:?}").replace(", client: None", ""),
            };
            if *consistency != Consistency::Default {
                write!(text, " {consistency:?}").unwrap();
            }
            if *index != 0 {
                write!(text, " index={index} wait={wait:?}").unwrap();
            }
            text + &from(token, datacenter)
        }
        ReceivedRequest::Write(command, WriteOptions { token, datacenter, .. }) => {
            let text = match command {
                // Its `Debug` output omits the id, too.
                Command::AclDelete(TokenId(id)) => format!("AclDelete({id:?})"),
                Command::Acl(op) => crate::acl_fixtures::describe(op),
                // Fields that Consul 0.7.1 lacks appear only if they are set.
                command => format!("{command:?}")
                    .replace(", disable_upgrade_migration: false", "")
                    .replace(", is_cleanup_default: false", "")
                    .replace(", details: None", "")
                    .replace(", service_checks: None", "")
                    .replace(", lists: None", ""),
            };
            let text = if text.len() > 2_000 { format!("{}…", &text[..200]) } else { text };
            text + &from(token, datacenter)
        }
        // Their `Debug` output omits the token.
        ReceivedRequest::Save(options) => format!(
            "SaveOptions {{ token: \"{}\", datacenter: \"{}\", stale: {} }}",
            options.token, options.datacenter, options.stale
        ),
        ReceivedRequest::Operate(operation, options) => format!(
            "{operation:?}{}{}",
            if options.stale { " stale" } else { "" },
            from(&options.token, &options.datacenter)
        ),
        ReceivedRequest::Restore(options, archive) => format!(
            "RestoreOptions {{ token: \"{}\", datacenter: \"{}\"{}{}{}{}{}{} }} {archive:?}",
            options.token,
            options.datacenter,
            if options.dry_run { ", dry_run: true" } else { "" },
            if options.foreign { ", foreign: true" } else { "" },
            if options.revives_deleted_tokens { ", revives_deleted_tokens: true" } else { "" },
            if options.no_undo { ", no_undo: true" } else { "" },
            if options.keeps_deleted_tokens { ", keeps_deleted_tokens: true" } else { "" },
            match &options.part {
                None => String::new(),
                Some(part) => format!(", part: {part:?}"),
            }
        ),
    }
}

fn from(token: &Text, datacenter: &Text) -> String {
    let mut text = String::new();
    if !token.is_empty() {
        write!(text, " token={token}").unwrap();
    }
    if !datacenter.is_empty() {
        write!(text, " dc={datacenter}").unwrap();
    }
    text
}
