//! Discovers agents by the SRV records of `_<service>._<proto>.<domain>` (RFC 2782).
//!
//! The C library has no portable call for SRV records, so this asks the name servers of `/etc/resolv.conf` itself.

mod resolv_conf;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::future::BoxFuture;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use self::resolv_conf::ResolvConf;
use super::{Discover, DiscoverError, Found, Options, OptionsError, search};
use crate::join::JoinHost;

/// The options of `provider=srv`.
pub(super) const OPTIONS: &[&str] = &["domain", "proto", "service"];

/// The size of the buffer for a datagram. Some servers exceed the 512 bytes of a query without EDNS.
const DATAGRAM_MAX: usize = 4096;

/// The name to look up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    name: String,
}

impl Config {
    /// Parses the configured options.
    pub(super) fn read(options: &Options<'_>) -> Result<Option<super::Config>, OptionsError> {
        let option = |name| options.get(name).copied().filter(|text| !text.is_empty());
        let (Some(service), Some(domain)) = (option("service"), option("domain")) else {
            return Err(OptionsError::Missing("srv", "service and domain"));
        };
        let name = format!("_{service}._{}.{domain}", option("proto").unwrap_or("tcp"));
        if Name::from_ascii(&name).is_err() {
            let reason = format!("{name:?} is not a valid DNS name");
            return Err(OptionsError::Value { group: "srv", option: "domain", reason });
        }
        Ok(Some(super::Config::Srv(Self { name })))
    }
}

impl Discover for Config {
    fn name(&self) -> &'static str {
        "SRV"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<Found>, DiscoverError>> {
        Box::pin(search(self.name(), async { look_up(&self.name, &ResolvConf::read()).await }))
    }
}

/// Returns the targets of the first name of the search list that has records.
async fn look_up(name: &str, resolver: &ResolvConf) -> Result<Vec<Found>, DiscoverError> {
    let mut failure = None;
    for candidate in resolver.candidates(name) {
        match ask_servers(candidate, resolver).await.map(|response| targets(&response)) {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(reason) => failure = Some(reason),
        }
    }
    let reason = failure.unwrap_or_else(|| "there are no SRV records".to_owned());
    Err(DiscoverError::Lookup { name: name.to_owned(), reason })
}

/// Returns the first definite response, or why the last server gave none.
async fn ask_servers(name: Name, resolver: &ResolvConf) -> Result<Message, String> {
    let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name, RecordType::SRV));
    let mut failure = String::new();
    for server in std::iter::repeat_n(&resolver.servers, resolver.attempts).flatten() {
        failure = match tokio::time::timeout(resolver.timeout, ask(&query, *server)).await {
            Ok(Ok(response)) => match response.metadata.response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => return Ok(response),
                code => format!("{server} responded: {code}"),
            },
            Ok(Err(error)) => format!("{server}: {error}"),
            Err(_) => format!("{server} did not respond"),
        };
    }
    Err(failure)
}

/// Sends a query over UDP, and again over TCP if the response is truncated.
async fn ask(query: &Message, server: SocketAddr) -> io::Result<Message> {
    let request = query.to_vec().map_err(io::Error::other)?;
    let decode = |bytes: &[u8]| {
        Message::from_vec(bytes).ok().filter(|it| {
            (it.metadata.id, it.metadata.message_type) == (query.metadata.id, MessageType::Response)
                && (it.queries == query.queries || it.queries.is_empty() && it.answers.is_empty())
        })
    };
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(&request).await?;
    let mut buffer = vec![0; DATAGRAM_MAX];
    // The caller's timeout ends the wait. A truncated message may not be decodable, so its flag is read from the header.
    loop {
        let length = socket.recv(&mut buffer).await?;
        if length == DATAGRAM_MAX || buffer[..2] == request[..2] && buffer[2] & 0b10 != 0 {
            break;
        }
        if let Some(response) = decode(&buffer[..length]) {
            return Ok(response);
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &request].concat()).await?;
    buffer.resize(stream.read_u16().await?.into(), 0);
    stream.read_exact(&mut buffer).await?;
    decode(&buffer).ok_or_else(|| io::Error::other("invalid response"))
}

/// Returns the targets by priority: their addresses if the response has them, or else their names.
fn targets(response: &Message) -> Vec<Found> {
    let mut records = Vec::from_iter(response.answers.iter().filter_map(|it| match &it.data {
        // The target `.` says that the service is not available.
        RData::SRV(record) if !record.target.is_root() && record.port != 0 => Some(record),
        _ => None,
    }));
    records.sort_by_key(|record| record.priority);
    let mut found = Vec::new();
    for record in records {
        let additional = response.additionals.iter().filter(|it| it.name == record.target);
        let mut hosts =
            Vec::from_iter(additional.filter_map(|it| it.data.ip_addr()).map(JoinHost::Ip));
        if hosts.is_empty() {
            // With the final dot, the C library would not find the name in `/etc/hosts`.
            hosts.push(JoinHost::Name(record.target.to_ascii().trim_end_matches('.').to_owned()));
        }
        found.extend(hosts.into_iter().map(|host| Found { host, port: Some(record.port) }));
    }
    found
}
