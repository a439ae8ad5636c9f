//! As much of S3 as a backup of less than a page of objects needs.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use fakes::http::{Ending, MockServer, Request, Response};
use locks::Mutex;
use percent_encoding::percent_decode_str;

type Objects = BTreeMap<String, Vec<u8>>;

/// Starts a server with the empty bucket `bucket`.
pub(super) fn start(ip: Ipv4Addr) -> MockServer {
    let objects = Mutex::new(Objects::new());
    MockServer::start_at(ip, move |request| respond(&mut objects.lock(), request))
}

fn respond(objects: &mut Objects, request: &Request) -> Response {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
    let pairs = query.split('&').filter_map(|it| it.split_once('='));
    let query: BTreeMap<_, _> = pairs.map(|(name, value)| (name, decode(value))).collect();
    let key = decode(path.trim_start_matches("/bucket").trim_start_matches('/'));
    let headers = [("ETag", "\"1\""), ("Last-Modified", "Fri, 01 Jan 2027 00:00:00 GMT")];
    let body = match &*request.method {
        "GET" if query.contains_key("list-type") => Some(list(objects, &query).into_bytes()),
        "GET" | "HEAD" => objects.get(&key).cloned(),
        "PUT" if request.header("if-none-match") == "*" && objects.contains_key(&key) => {
            return Response::status(412, "<Error><Code>PreconditionFailed</Code></Error>");
        }
        "PUT" => {
            objects.insert(key, request.body.clone());
            Some(Vec::new())
        }
        "DELETE" => objects.remove(&key).map(|_| Vec::new()),
        other => panic!("{other} {}", request.target),
    };
    match body {
        Some(body) if request.method == "HEAD" => {
            Response::with_headers(200, &headers, &body).cut_off(body.len()).then(Ending::KeepAlive)
        }
        Some(body) => Response::with_headers(200, &headers, &body),
        None => Response::status(404, "<Error><Code>NoSuchKey</Code></Error>"),
    }
}

fn list(objects: &Objects, query: &BTreeMap<&str, String>) -> String {
    let [prefix, after, delimiter] =
        ["prefix", "start-after", "delimiter"].map(|name| query.get(name).map_or("", |it| it));
    let mut text = "<ListBucketResult>".to_owned();
    for (key, body) in objects.iter().filter(|(key, _)| key.as_str() > after) {
        if key.strip_prefix(prefix).is_some_and(|it| delimiter.is_empty() || !it.contains('/')) {
            let size = body.len();
            write!(text, "<Contents><Key>{key}</Key><Size>{size}</Size>").unwrap();
            text += "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>";
        }
    }
    text + "</ListBucketResult>"
}
