//! A single in-memory server for tests.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use consensus::MemoryDisk;
use model::{Command, CommandResponse, Error, Index, KvOp, KvVerb, Text, TypedRead};
use rpc::{
    ByteStream, Cluster, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions, WithMeta,
    WriteOptions, byte_stream,
};
use server::{BootstrapMode, Config, Dependencies, NoPeers, Server, SystemClock, WallClock};

/// A server and its request handle.
pub(crate) struct SingleServer {
    pub(crate) server: Server,
    pub(crate) cluster: Cluster,
}

pub(crate) fn config(node: &str) -> Config {
    let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
    Config {
        datacenter: "dc1".to_owned(),
        node_name: node.to_owned(),
        advertise_address: here,
        advertise_address_wan: here,
        server_port: 8300,
        acl: server::Acl::default(),
        session_ttl_min: Duration::from_secs(10),
        rpc_hold_timeout: Config::RPC_HOLD_TIMEOUT,
        scratch_dir: std::env::temp_dir(),
        history: server::HistoryConfig::default(),
        kv_replication: Vec::new(),
        autopilot: model::AutopilotConfig::default(),
        is_cleanup_explicit: false,
        voters: None,
        zone: String::new(),
        awaited_takeover: None,
        compress_threads: 1,
        in_place: None,
        is_dev: false,
        capacity: server::CapacityConfig::default(),
        snapshot_execution: server::SnapshotExecution::OnAThread,
        trust: server::TrustConfig::default(),
        backup: server::BackupConfig::default(),
        step_rows_max: Config::STEP_ROWS_MAX,
        level: rpc::FeatureLevel::NEWEST,
        seed: Some(7),
    }
}

impl SingleServer {
    pub(crate) async fn start(config: Config) -> Self {
        Self::start_with_clock(config, Arc::new(SystemClock)).await
    }

    /// Starts a server with the given wall clock and waits until it leads.
    pub(crate) async fn start_with_clock(config: Config, clock: Arc<dyn WallClock>) -> Self {
        let single = Self::begin(config, clock).await;
        single.server.wait_for_leader(Duration::from_secs(60)).await.unwrap();
        single
    }

    /// Starts a server without waiting for its election.
    pub(crate) async fn begin(config: Config, clock: Arc<dyn WallClock>) -> Self {
        let log = consensus::Config {
            id: 1,
            address: config.raft_address(),
            ..consensus::Config::default()
        };
        let dependencies = Dependencies {
            disk: Arc::new(MemoryDisk::new()),
            history_disk: None,
            transport: Arc::new(NoPeers),
            calls: Arc::new(rpc::DisconnectedClient),
            clock,
            gossip: None,
            wan: None,
        };
        let server = Box::pin(Server::start(config, log, dependencies, BootstrapMode::Bootstrap))
            .await
            .unwrap();
        let cluster = server.cluster();
        Self { server, cluster }
    }

    pub(crate) async fn read<Q: TypedRead>(&self, request: Q) -> WithMeta<Q::Response> {
        self.cluster.read(request, ReadOptions::default()).await.unwrap()
    }

    pub(crate) async fn wait<Q: TypedRead>(
        &self,
        request: Q,
        index: Index,
        wait: Duration,
    ) -> WithMeta<Q::Response> {
        let options = ReadOptions { index, wait, ..ReadOptions::default() };
        self.cluster.read(request, options).await.unwrap()
    }

    pub(crate) async fn write(&self, command: Command) -> Result<CommandResponse, Error> {
        self.cluster.write(command, WriteOptions::default()).await
    }

    pub(crate) async fn put(&self, key: &str, value: &str) {
        assert_eq!(self.write(set(key, value)).await, Ok(CommandResponse::Applied(true)));
    }

    pub(crate) async fn restore(&self, archive: &[u8]) -> Result<RestoreSummary, Error> {
        self.cluster.restore(RestoreOptions::default(), stream(archive.to_vec())).await
    }

    pub(crate) async fn save(&self) -> (Index, Vec<u8>) {
        let mut save = self.cluster.save(SaveOptions::default()).await.unwrap();
        let mut archive = Vec::new();
        while let Some(piece) = save.archive.next().await {
            archive.extend_from_slice(&piece.unwrap());
        }
        (save.meta.index, archive)
    }
}

pub(crate) fn set(key: &str, value: &str) -> Command {
    Command::Kv(KvOp {
        verb: KvVerb::Set,
        key: Text::from(key),
        value: Text::from(value),
        flags: 0,
    })
}

/// A stream that gives these bytes in small pieces.
pub(crate) fn stream(bytes: Vec<u8>) -> ByteStream {
    let (sender, stream) = byte_stream();
    tokio::spawn(async move {
        for piece in bytes.chunks(4000) {
            if !sender.send(Ok(bytes::Bytes::copy_from_slice(piece))).await {
                break;
            }
        }
    });
    stream
}

/// Reads a snapshot fixture.
pub(crate) fn fixture(name: &str) -> Vec<u8> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fixtures/snapshots/");
    std::fs::read(format!("{path}{name}")).unwrap()
}

/// Builds a snapshot with `keys` keys under `gen/`. Each value repeats the generation number
/// `length` times.
pub(crate) fn generation(generation: usize, keys: usize, length: usize) -> Vec<u8> {
    use wire::msgpack::Encoder;
    let mut state = Vec::new();
    Encoder::new(&mut state).map_len(1).raw(b"LastIndex").uint(50);
    let value = format!("{generation}").repeat(length);
    for number in 0..keys {
        state.push(2);
        Encoder::new(&mut state)
            .map_len(7)
            .raw(b"CreateIndex")
            .uint(40)
            .raw(b"Flags")
            .uint(0)
            .raw(b"Key")
            .raw(format!("gen/{number:06}").as_bytes())
            .raw(b"LockIndex")
            .uint(0)
            .raw(b"ModifyIndex")
            .uint(40)
            .raw(b"Session")
            .raw(b"")
            .raw(b"Value")
            .raw(value.as_bytes());
    }
    archive_of(&state)
}

/// Returns a snapshot with this `state.bin`.
pub(crate) fn archive_of(state: &[u8]) -> Vec<u8> {
    let meta = wire::archive::Meta {
        version: 1,
        id: "1-50-0".to_owned(),
        index: 50,
        term: 1,
        size: i64::try_from(state.len()).unwrap(),
        ..wire::archive::Meta::default()
    };
    let compression =
        wire::archive::Compression { workers: 0, ..wire::archive::Compression::default() };
    let mut writer = wire::archive::Writer::new(Vec::new(), &meta, 0, compression).unwrap();
    std::io::Write::write_all(&mut writer, state).unwrap();
    writer.finish().unwrap()
}
