//! An HTTP server and an S3 server in the test's process, with fault injection.

pub(crate) mod pages;
pub(crate) mod rules;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backup::stores::{S3, Store, StoreError, StoreSettings, Timeouts};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use locks::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::service::S3ServiceBuilder;
use s3s::{Body, S3Result, s3_error};
use tempfile::TempDir;
use tokio::sync::Notify;

pub(crate) use self::rules::REGION;

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct SeenRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) headers: HeaderMap,
}

impl SeenRequest {
    pub(crate) fn is(&self, method: &str, query: &str) -> bool {
        self.method == method && self.query.contains(query)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        parameter(&self.query, name)
    }

    /// Returns whether it is an upload in one request, or starts one in parts.
    pub(crate) fn begins_object(&self) -> bool {
        (self.method == "PUT" && self.query.is_empty()) || self.is("POST", "uploads")
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    let url = reqwest::Url::parse(&format!("http://x/?{query}")).unwrap();
    url.query_pairs().find(|it| it.0 == name).map(|it| it.1.into_owned())
}

pub(crate) fn decoded(path: &str) -> String {
    percent_encoding::percent_decode_str(path).decode_utf8().unwrap().into_owned()
}

/// A fault for a request.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// Responds with this status and body, without handling the request.
    Answer(StatusCode, String),
    /// Never responds.
    Hang,
    /// Handles the request after a notification.
    Hold(Arc<Notify>),
    /// Handles the request, and closes the connection instead of responding.
    Lose,
    /// Closes the connection after this many bytes of the response body.
    Cut(usize),
    /// Stalls after this many bytes of the response body.
    Stall(usize),
    /// Replaces a response header.
    WrongHeader(&'static str, String),
}

pub(crate) fn refusal(status: u16, code: &str, message: &str) -> Fault {
    Fault::Answer(StatusCode::from_u16(status).unwrap(), error_text(code, message))
}

fn error_text(code: &str, message: &str) -> String {
    format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>")
}

type Rule = Box<dyn FnMut(&SeenRequest) -> Option<Fault> + Send>;
type Handler =
    Arc<dyn Fn(SeenRequest, Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// An HTTP server that ends with the test.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) url: String,
    rule: Arc<Mutex<Rule>>,
    seen: Arc<Mutex<Vec<SeenRequest>>>,
}

impl Server {
    pub(crate) async fn start(handler: Handler) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            rule: Arc::new(Mutex::new(Box::new(|_| None))),
            seen: Arc::default(),
        };
        let ours = server.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                socket.set_nodelay(true).unwrap();
                let ours = ours.clone();
                let handler = Arc::clone(&handler);
                let service = service_fn(move |request| {
                    let ours = ours.clone();
                    let handler = Arc::clone(&handler);
                    async move { ours.answer(request, handler).await }
                });
                let connection =
                    http1::Builder::new().serve_connection(TokioIo::new(socket), service);
                tokio::spawn(async move {
                    // Connection errors are part of the tests.
                    let _ = connection.await;
                });
            }
        });
        server
    }

    /// Replaces the rule that selects faults.
    pub(crate) fn fault(&self, rule: impl FnMut(&SeenRequest) -> Option<Fault> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }

    /// Returns the number of requests with this method and this text in the query.
    pub(crate) fn count(&self, method: &str, query: &str) -> usize {
        let seen = self.seen.lock();
        seen.iter().filter(|seen| seen.is(method, query)).count()
    }

    pub(crate) fn seen(&self) -> Vec<SeenRequest> {
        self.seen.lock().clone()
    }

    async fn answer(
        &self,
        request: Request<Incoming>,
        handler: Handler,
    ) -> Result<Response<Body>, !> {
        let seen = SeenRequest {
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            query: request.uri().query().unwrap_or_default().to_owned(),
            headers: request.headers().clone(),
        };
        self.seen.lock().push(seen.clone());
        let fault = (self.rule.lock())(&seen);
        let request = request.map(Body::from);
        let answer = match fault {
            Some(Fault::Answer(status, body)) => {
                // Reads the body, so that the client can finish sending.
                drop(all(request.into_body()).await);
                return Ok(answer(status, body));
            }
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::Hold(release)) => {
                release.notified().await;
                return Ok(handler(seen, request).await);
            }
            None => return Ok(handler(seen, request).await),
            Some(_) => handler(seen, request).await,
        };
        let (mut parts, body) = answer.into_parts();
        let body = all(body).await;
        Ok(match fault {
            Some(Fault::WrongHeader(name, value)) => {
                parts.headers.insert(name, value.parse().unwrap());
                // The length of a streamed body isn't compared with the header.
                let is_head = body.is_empty();
                let body = stream::iter([Ok(body)]).boxed();
                let body = Body::http_body_unsync(Pieces(body));
                Response::from_parts(parts, if is_head { Body::empty() } else { body })
            }
            Some(Fault::Cut(after)) => Response::from_parts(parts, broken(body, after, true)),
            Some(Fault::Stall(after)) => Response::from_parts(parts, broken(body, after, false)),
            _ => {
                // A response head without the announced body.
                parts.headers.insert("content-length", "1000".parse().unwrap());
                Response::from_parts(parts, broken(Bytes::new(), 0, true))
            }
        })
    }
}

async fn all(body: Body) -> Bytes {
    let pieces: Vec<Bytes> = body.map(|piece| piece.unwrap_or_default()).collect().await;
    pieces.concat().into()
}

/// Returns a truncated body, which ends with an error or stalls.
fn broken(body: Bytes, after: usize, is_cut: bool) -> Body {
    let first = body.slice(..after.min(body.len()));
    let rest = stream::once(async move {
        match is_cut {
            true => Err(std::io::Error::other("cut")),
            false => std::future::pending().await,
        }
    });
    let pieces = stream::iter([Ok(first)]).chain(rest);
    Body::http_body_unsync(Pieces(pieces.boxed()))
}

struct Pieces(stream::BoxStream<'static, std::io::Result<Bytes>>);

impl hyper::body::Body for Pieces {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::io::Result<hyper::body::Frame<Bytes>>>> {
        let piece = self.0.poll_next_unpin(context);
        piece.map(|piece| piece.map(|piece| piece.map(hyper::body::Frame::data)))
    }
}

pub(crate) fn answer(status: StatusCode, body: impl Into<Body>) -> Response<Body> {
    let mut answer = Response::new(body.into());
    *answer.status_mut() = status;
    answer
}

/// The access key that the S3 server accepts.
pub(crate) const ID: &str = "AKIATEST";
pub(crate) const SECRET: &str = "secret/of+the=test";

/// The temporary access key of a role.
pub(crate) const TEMPORARY_KEYS: (&str, &str) = ("ASIALENT", "lent");

struct Keys;

#[async_trait::async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        match id {
            ID => Ok(SECRET.into()),
            id if id == TEMPORARY_KEYS.0 => Ok(TEMPORARY_KEYS.1.into()),
            _ => Err(s3_error!(InvalidAccessKeyId, "no such key")),
        }
    }
}

/// How a server differs from Amazon S3.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    /// Whether it follows the XML API of Google Cloud Storage, without authentication.
    pub(crate) is_google: bool,
    /// Whether it has Google's retention policy. Object Lock keeps versions instead, and so refuses neither `PUT` nor `DELETE`.
    pub(crate) is_immutable: bool,
    /// Whether it lists keys in the order of their hashes.
    pub(crate) is_unsorted: bool,
    /// Whether it ignores Google's precondition, as some emulators do.
    pub(crate) ignores_condition: bool,
}

/// An S3 server with one bucket, which follows the [`rules`].
pub(crate) struct S3Server {
    pub(crate) server: Server,
    folder: TempDir,
}

pub(crate) const BUCKET: &str = "backups";

impl S3Server {
    pub(crate) async fn start() -> Self {
        Self::with(Options::default(), |_| {}).await
    }

    /// Starts a server with additional settings.
    pub(crate) async fn with(options: Options, set: impl FnOnce(&mut S3ServiceBuilder)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_owned();
        std::fs::create_dir(root.join(BUCKET)).unwrap();
        let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(&root).unwrap());
        builder.set_route(pages::Listing {
            folder: root.join(BUCKET),
            is_unsorted: options.is_unsorted,
        });
        if !options.is_google {
            builder.set_auth(Keys);
        }
        set(&mut builder);
        let service = builder.build();
        // `s3s_fs` checks the condition before it writes the object, so conditional requests must not overlap.
        let creating = Arc::new(tokio::sync::Mutex::new(()));
        let server = Server::start(Arc::new(move |seen, mut request| {
            let refusal = if options.is_google {
                request.headers_mut().remove("authorization");
                if rules::is_googles_create(&seen) && !options.ignores_condition {
                    request.headers_mut().insert("if-none-match", "*".parse().unwrap());
                }
                rules::google(
                    &seen,
                    options.is_immutable && root.join(decoded(&seen.path[1..])).is_file(),
                )
            } else {
                // Requests to the root are for STS.
                rules::amazon(&seen).filter(|_| seen.path != "/")
            };
            let service = service.clone();
            let creating = Arc::clone(&creating);
            let is_conditional = request.headers().contains_key("if-none-match");
            Box::pin(async move {
                let meets_another = is_conditional && creating.try_lock().is_err();
                let conflict = (meets_another && !options.is_google).then(rules::conflict);
                if let Some(refusal) = refusal.or(conflict) {
                    drop(all(request.into_body()).await);
                    return refusal;
                }
                let _only = if is_conditional { Some(creating.lock().await) } else { None };
                match service.call(request).await {
                    Ok(answered) => rules::digest(&seen, answered.headers()).unwrap_or(answered),
                    Err(error) => answer(StatusCode::INTERNAL_SERVER_ERROR, format!("{error:?}")),
                }
            })
        }))
        .await;
        Self { server, folder }
    }

    pub(crate) fn settings(&self) -> S3 {
        S3 {
            region: REGION.into(),
            bucket: BUCKET.into(),
            key_prefix: "dc1/consul".into(),
            access_key_id: ID.into(),
            secret_access_key: SECRET.into(),
            endpoint: self.server.url.clone(),
            ..S3::default()
        }
    }

    pub(crate) fn open(&self) -> Store {
        open(&StoreSettings::S3(self.settings())).unwrap()
    }

    /// Returns the directory with the objects under the usual prefix.
    pub(crate) fn objects(&self) -> PathBuf {
        self.folder.path().join(BUCKET).join("dc1/consul")
    }

    /// Returns the keys of all objects in the bucket.
    pub(crate) fn keys(&self) -> Vec<String> {
        pages::keys(&self.folder.path().join(BUCKET))
    }

    /// Returns the objects in the bucket, and the files of incomplete uploads.
    pub(crate) fn files(&self) -> (Vec<String>, Vec<String>) {
        let names = |folder: PathBuf| {
            let Ok(entries) = std::fs::read_dir(folder) else {
                return Vec::new();
            };
            let mut names: Vec<String> =
                entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
            names.sort();
            names
        };
        let mut around = names(self.folder.path().to_owned());
        around.retain(|name| name.contains("upload"));
        (names(self.objects()), around)
    }
}

/// Timeouts for a busy machine, which outlast each fault that ends.
pub(crate) fn timeouts() -> Timeouts {
    let idle = Duration::from_secs(30);
    Timeouts { idle, response: idle, ..Timeouts::default() }
}

/// Timeouts for faults that never end: a request is repeated once.
pub(crate) fn impatient() -> Timeouts {
    Timeouts { retry_period: Duration::from_millis(1), ..timeouts() }
}

/// Short timeouts, for stores that never respond.
pub(crate) fn short_timeouts() -> Timeouts {
    Timeouts { idle: Duration::from_millis(500), retry_period: Duration::ZERO, ..timeouts() }
}

pub(crate) fn open(destination: &StoreSettings) -> Result<Store, StoreError> {
    Store::open(destination, &|_| None, timeouts())
}
