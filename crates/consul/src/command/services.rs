//! `consul services`: register, deregister.

mod check;
mod external;
mod report;

use std::path::PathBuf;

use agent::definition::{CheckFields, ServiceDefinition, ServiceFields, Slot};
use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::{Map, Value as Json, json};

use self::check::CheckFlags;
use self::external::ExternalFlags;
use crate::console::Console;
use crate::flags::{Argument, Pairs, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags that define a service.
    struct RegisterFlags {
        /// Name of the service.
        name: String as "name",
        /// ID of the instance, if it differs from the name.
        id: String as "id",
        /// Address of the instance, if it differs from the node's.
        address: String as "address",
        /// Port of the instance.
        port: u64 as "port",
        /// Path of the instance's Unix socket, instead of an address and port.
        socket: String as "path",
        /// Add a tag.
        tag: Vec<String> as "tag",
        /// Add metadata.
        meta: Pairs as "key=value",
        /// Add an address such as lan or wan.
        tagged_address: Pairs as "key=host:port",
    }
}

pub(super) const REGISTER: Syntax = Syntax {
    name: "services register",
    arguments: &[Argument::name("[FILE...]")],
    summary: "Register services with the agent",
    about: "Register the service and the check that the flags define, or the services of configuration files in HCL or \
            JSON with their checks. The agent keeps them across restarts. A token in a definition takes precedence over \
            -token. A check of the flags that gets another target is critical until its first result.\n\n\
            It fails if the servers reject the change. While no server answers, it warns, and the agent keeps trying.",
    example: "consul services register -name=web -port=8080 -meta=v=2\n\
              consul services register -name=web -port=8080 -check-http=http://localhost:8080/health\n\
              consul services register -external -name=db -address=db.example.com -port=5432 -check-tcp=db.example.com:5432\n\
              consul services register web.hcl",
    flags: &[
        RegisterFlags::TABLE,
        CheckFlags::TABLE,
        ExternalFlags::TABLE,
        output::FORMAT,
        http::AGENT,
    ],
};

flags! {
    /// Flags of `services deregister`.
    struct DeregisterFlags {
        /// ID of the instance.
        id: String as "id",
    }
}

pub(super) const DEREGISTER: Syntax = Syntax {
    name: "services deregister",
    arguments: &[Argument::name("[FILE...]")],
    summary: "Deregister services from the agent",
    about: "Deregister the service with -id, or the services of configuration files, with their checks. A service of the \
            agent's own configuration returns at its next reload.\n\n\
            It fails if the servers reject the change. While no server answers, it warns, and the agent keeps trying.",
    example: "consul services deregister -id=web\nconsul services deregister -external -id=db\nconsul services deregister web.hcl",
    flags: &[DeregisterFlags::TABLE, ExternalFlags::TABLE, output::FORMAT, http::AGENT],
};

/// A service from a file or from flags.
#[derive(Default)]
struct Service {
    id: String,
    name: String,
    /// Empty for the token of the command.
    token: String,
    body: Json,
}

pub(super) fn register(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = RegisterFlags::read(parsed);
    let has_flags = parsed.has_any(RegisterFlags::TABLE) || parsed.has_any(CheckFlags::TABLE);
    let check = CheckFlags::read(parsed).definition()?;
    let has_check_flags = check.is_some();
    let is_external = ExternalFlags::read(parsed).external;
    if is_external {
        external::validate(&flags.address, check.as_ref())?;
    }
    let services = match parsed.arguments.as_slice() {
        [] if !flags.name.is_empty() => from_flags(flags, check).map(|service| vec![service]),
        [_, ..] if !has_flags => from_files(&parsed.arguments, console),
        _ => {
            return Err(Failure::usage(
                "Service registration requires either files or flags with -name",
            ));
        }
    };
    http::with_client(parsed, console, async |client, console| {
        let services = services?;
        if services.iter().any(|service| check::has_expectations(&service.body)) {
            check::require_expectations(client).await?;
        }
        let names = Vec::from_iter(services.iter().map(|service| &service.name));
        let registered = json!({"Registered": names});
        for Service { name, token, body, .. } in services {
            let result = if is_external {
                external::register(client, console, &name, body).await
            } else {
                let sent =
                    client.agent_service_register_with_report(&body, &token, has_check_flags).await;
                sent.map_err(Into::into)
                    .and_then(|it| report::of_registration(it, &name, has_check_flags, console))
            };
            result.with_context(|| format!("Error registering service {name:?}"))?;
            output::say(parsed, console, format!("Registered service: {name}"));
        }
        output::conclude(parsed, console, &registered);
        Ok(())
    })
}

pub(super) fn deregister(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let is_external = ExternalFlags::read(parsed).external;
    let services = match (parsed.arguments.as_slice(), DeregisterFlags::read(parsed).id.as_str()) {
        ([], id) if !id.is_empty() => Ok(vec![Service { id: id.to_owned(), ..Service::default() }]),
        _ if is_external => return Err(Failure::usage("-external needs -id, and takes no files")),
        ([_, ..], "") => from_files(&parsed.arguments, console),
        _ => {
            return Err(Failure::usage("Service deregistration requires either files or -id"));
        }
    };
    http::with_client(parsed, console, async |client, console| {
        let mut ids = Vec::new();
        for Service { id, token, .. } in services? {
            let result = if is_external {
                external::deregister(client, &id).await
            } else {
                let sent = client.agent_service_deregister_with_report(&id, &token).await;
                sent.map_err(external::suggest)
                    .and_then(|it| report::of_deregistration(it, &id, console))
            };
            result.with_context(|| format!("Error deregistering service {id:?}"))?;
            output::say(parsed, console, format!("Deregistered service: {id}"));
            ids.push(id);
        }
        output::conclude(parsed, console, &json!({"Deregistered": ids}));
        Ok(())
    })
}

fn from_flags(flags: RegisterFlags, check: Option<Json>) -> Result<Service> {
    if u16::try_from(flags.port).is_err() {
        bail!("Invalid -port {}: a port is at most 65535", flags.port);
    }
    let addresses = flags.tagged_address?.into_iter();
    let addresses: Result<Map<_, _>> =
        addresses.map(|(key, text)| Ok((key, tagged_address(&text)?))).collect();
    let mut body = json!({
        "ID": flags.id,
        "Name": flags.name,
        "Address": flags.address,
        "Port": flags.port,
        "Tags": flags.tag,
        "Meta": flags.meta?,
        "TaggedAddresses": addresses?,
    });
    // HashiCorp's older agents refuse the field.
    if !flags.socket.is_empty() {
        body["SocketPath"] = flags.socket.into();
    }
    if let Some(check) = check {
        body["Check"] = check;
    }
    Ok(Service { name: flags.name, body, ..Service::default() })
}

/// Parses a host with an optional port.
fn tagged_address(text: &str) -> Result<Json> {
    let split =
        text.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
    let (host, port) = split.unwrap_or((text, "0"));
    let port: u16 =
        port.parse().map_err(|_| anyhow!("Invalid port in -tagged-address: {text:?}"))?;
    Ok(json!({"Address": host.trim_matches(['[', ']']), "Port": port}))
}

fn from_files(files: &[String], console: &mut Console<'_>) -> Result<Vec<Service>> {
    let paths: Vec<_> = files.iter().map(PathBuf::from).collect();
    let mut warnings = Vec::new();
    let (written, decoded) =
        config::read_services(&paths, &mut warnings).map_err(|error| anyhow!("{error}"))?;
    for warning in warnings {
        console.eprintln(format_args!("Warning: {warning}"));
    }
    if decoded.is_empty() {
        bail!("No service is defined in {}", files.join(", "));
    }
    Ok(written.iter().filter_map(Json::as_object).zip(&decoded).map(from_definition).collect())
}

fn from_definition((written, decoded): (&Map<String, Json>, &ServiceDefinition)) -> Service {
    let service = &decoded.service;
    let mut body = api_fields(written);
    // Only files have the legacy field `tag`.
    if body.remove("tag").is_some() {
        body.insert(
            "tags".to_owned(),
            service.tags.iter().flatten().map(ToString::to_string).collect(),
        );
    }
    // The others are those of files alone, or of missing features.
    body.retain(|name, _| {
        let mut fields = ServiceFields::default();
        let is_field = fields.slots().any(|(field, _)| field.has_key(name.as_bytes()));
        is_field || name == "check" || name == "checks"
    });
    // Files have other defaults than the API, and looser types.
    let weights = service.weights();
    body.entry("weights")
        .and_modify(|it| *it = json!({"passing": weights.passing, "warning": weights.warning}));
    let meta = service.meta.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    body.entry("meta").and_modify(|it| *it = meta.collect());
    let addresses = service.tagged_addresses().iter();
    let addresses = addresses.map(|(tag, it)| {
        (tag.to_string(), json!({"address": it.address.to_string(), "port": it.port}))
    });
    body.entry("taggedaddresses").and_modify(|it| *it = addresses.collect());
    let ports = service.ports().iter();
    let ports = ports
        .map(|it| json!({"name": it.name.to_string(), "port": it.port, "default": it.is_default}));
    body.entry("ports").and_modify(|it| *it = ports.collect());
    let locality = service.locality();
    let locality =
        locality.map(|it| json!({"region": it.region.to_string(), "zone": it.zone.to_string()}));
    body.entry("locality").and_modify(|it| *it = locality.into());
    body.entry("check").and_modify(convert_checks);
    body.entry("checks").and_modify(convert_checks);
    let id = if service.id.is_empty() { &service.name } else { &service.id };
    Service {
        id: id.to_string(),
        name: service.name.to_string(),
        token: decoded.token.to_string(),
        body: body.into(),
    }
}

fn convert_checks(checks: &mut Json) {
    if let Json::Array(list) = checks {
        list.iter_mut().for_each(convert_checks);
    } else if let Json::Object(fields) = checks {
        *fields = api_fields(fields);
        if let Some(id) = fields.remove("id") {
            fields.insert("checkid".to_owned(), id);
        }
    }
}

/// Spells the fields of a definition for the API, which ignores case but not underscores. Tokens go into a header.
fn api_fields(fields: &Map<String, Json>) -> Map<String, Json> {
    let renamed = fields.iter().map(|(name, value)| {
        let name = name.replace('_', "").to_lowercase();
        let quoted = value.as_str().filter(|_| is_number(&name));
        let number = quoted.and_then(|text| text.parse::<i64>().ok());
        (name, number.map_or_else(|| value.clone(), Json::from))
    });
    renamed.filter(|(name, _)| name != "token").collect()
}

/// Whether the field is a number, which a file may quote.
fn is_number(name: &str) -> bool {
    let (mut service, mut check) = (ServiceFields::default(), CheckFields::default());
    service.slots().chain(check.slots()).any(|(field, slot)| {
        field.has_key(name.as_bytes()) && matches!(slot, Slot::Count(_) | Slot::Integer(_))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn registers_from_flags() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flags = "-name=web -port=80 -tag=a -tag=b -meta=v=x=2 -tagged-address=wan=[::1]:443";
        assert_eq!(mock.run("services register", flags), (0, "Registered service: web\n".into()));
        let expected = json!({
            "ID": "", "Name": "web", "Address": "", "Port": 80, "Tags": ["a", "b"],
            "Meta": {"v": "x=2"}, "TaggedAddresses": {"wan": {"Address": "::1", "Port": 443}},
        });
        assert_eq!(serde_json::from_slice::<Value>(&mock.requests()[0].body).unwrap(), expected);
        mock.run("services register", "-name=web -socket=/run/web.sock");
        let sent: Value = serde_json::from_slice(&mock.requests()[0].body).unwrap();
        assert_eq!(sent["SocketPath"], "/run/web.sock");
        for flags in [
            "",
            "-port=1",
            "-name=a -port=80800",
            "-port=1 web.hcl",
            "-name=a -meta=v",
            "-name=a -tagged-address=wan=h:x",
        ] {
            assert_eq!(mock.run("services register", flags).0, 1, "{flags}");
        }
        assert_eq!(mock.requests(), []);
    }

    #[test]
    fn fields_that_a_warning_names_are_not_sent() {
        let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
        let definition =
            r#"{"service": {"name": "z", "namespace": "team", "tagged_addresses": []}}"#;
        std::fs::write(&file, definition).unwrap();
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let (address, path) =
            (format!("-http-addr={}", mock.address), file.path().to_str().unwrap());
        let printed = crate::testing::consul(&["services", "register", &address, path], b"", &[]);
        let warning = "ignoring a field: a definition's 'namespace' can only";
        assert!(printed.status == 0 && printed.stderr.contains(warning), "{}", printed.stderr);
        let sent: Value = serde_json::from_slice(&mock.requests()[0].body).unwrap();
        assert_eq!(sent, json!({"name": "z", "taggedaddresses": {}}));
    }

    #[test]
    fn registers_and_deregisters_from_a_file() {
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        let definition = r#"service {
            name = "web"
            token = "t"
            enable_tag_override = true
            meta { Git_Ref = "x", v = 2 }
            weights { passing = 5 }
            checks = [{ id = "c", ttl = "5s", output_max_size = "9" }]
        }"#;
        std::fs::write(&file, definition).unwrap();
        let (mock, path) =
            (MockAgent::tcp(|_| MockResponse::ok("")), file.path().to_str().unwrap());
        assert_eq!(mock.run("services register", path), (0, "Registered service: web\n".into()));
        assert_eq!(
            mock.run("services deregister", path),
            (0, "Deregistered service: web\n".into())
        );
        let requests = mock.requests();
        let expected = json!({
            "name": "web", "enabletagoverride": true, "meta": {"Git_Ref": "x", "v": "2"},
            "weights": {"passing": 5, "warning": 1},
            "checks": [{"checkid": "c", "ttl": "5s", "outputmaxsize": 9}],
        });
        assert_eq!(serde_json::from_slice::<Value>(&requests[0].body).unwrap(), expected);
        assert_eq!(requests[1].line, "PUT /v1/agent/service/deregister/web?report=");
        assert!(requests.iter().all(|request| request.headers["x-consul-token"] == "t"));
    }
}
