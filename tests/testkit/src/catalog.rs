//! Services and checks with the fields of a current Consul.

use model::{Check, DefinitionValue, Locality, Service, ServiceAddress, ServicePort, Weights};

/// Adds the weights 10 and 3, and the WAN address `198.51.100.7:443`.
pub fn weighted_service(mut service: Service) -> Service {
    let wan = ServiceAddress { address: "198.51.100.7".into(), port: 443 };
    service.set_weights(Weights { passing: 10, warning: 3 });
    service.set_tagged_addresses([("wan".into(), wan)].into());
    service
}

/// Adds a socket, the ports `http` (8080, the default) and `grpc` (9090), and the zone `eu-a` in the region `eu`.
pub fn placed_service(mut service: Service) -> Service {
    let port = |name: &str, port| ServicePort { name: name.into(), port, is_default: port == 8080 };
    service.set_socket_path("/run/web.sock".into());
    service.set_ports(vec![port("http", 8080), port("grpc", 9090)]);
    service.set_locality(Locality { region: "eu".into(), zone: "eu-a".into() });
    service
}

/// Adds the type `http` and a definition with a value of every type.
pub fn defined_check(mut check: Check) -> Check {
    let fields = [
        ("HTTP", DefinitionValue::Text("https://db.example/health".into())),
        ("Header", DefinitionValue::Header([("X-Key".into(), vec!["s3cret".into()])].into())),
        ("TLSSkipVerify", DefinitionValue::Flag(true)),
        ("Interval", DefinitionValue::Duration(90_000_000_000)),
        ("OutputMaxSize", DefinitionValue::Size(512)),
        ("ScriptArgs", DefinitionValue::List(vec!["ping".into()])),
    ];
    check.set_kind("http".into());
    check.set_definition(fields.map(|(name, value)| (name.into(), value)).into());
    check
}
