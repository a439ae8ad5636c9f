//! How large the caches and buffers of an agent may become, by the memory of its process.
//!
//! The state of a server may exist twice, which takes four fifths of its memory; see [`capacity`](crate::capacity). The
//! caches and buffers that an application can fill share the last fifth.

const MIB: u64 = 1 << 20;

/// How much larger the shares of a client agent are. It has no state, and less than half of the buffers.
const CLIENT_FACTOR: u64 = 8;

/// A cache or buffer that an application can fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Buffer {
    /// The bodies of HTTP requests.
    HttpBodies,
    /// The streams of HTTP/2.
    Http2Streams,
    /// The running requests of other members. Incomplete ones may take half as much again.
    MemberRequests,
    /// The compiled rules of tokens. Each cache of resolved tokens may take as much again.
    CompiledRules,
    /// The records of history that wait for the disk.
    JournalQueue,
    /// The lists that agents subscribe to.
    Feeds,
    /// The pointers of long lists that wait for their readers. The results of recent filters may take as much again.
    HeldLists,
    /// The JSON of service instances.
    CachedJson,
    /// The copies from which the agent answers without servers.
    Copies,
    /// The services and checks that are registered at this agent.
    Registrations,
}

impl Buffer {
    /// Returns its thousandths of a server's memory, and its largest size.
    const fn share(self) -> (u64, u64) {
        match self {
            // A quarter of the next share, which is what a leader takes from one server that forwards these.
            Self::HttpBodies => (10, 256 * MIB),
            Self::MemberRequests => (40, 512 * MIB),
            Self::Http2Streams => (30, 512 * MIB),
            Self::CompiledRules => (15, 96 * MIB),
            Self::JournalQueue => (35, 64 * MIB),
            Self::Feeds => (15, 256 * MIB),
            Self::HeldLists => (20, 64 * MIB),
            Self::CachedJson => (15, u64::MAX),
            Self::Copies => (5, 64 * MIB),
            Self::Registrations => (25, u64::MAX),
        }
    }
}

/// The sizes of an agent's caches and buffers. By default, each has its largest size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryShares {
    memory_bytes: Option<u64>,
}

impl MemoryShares {
    /// The memory below which the shares stay the same. The largest request still fits into each of them.
    const MEMORY_BYTES_MIN: u64 = 256 * MIB;

    /// Returns the shares of a server with so much memory; `None` if that is unknown.
    pub fn of_server(memory_bytes: Option<u64>) -> Self {
        Self { memory_bytes }
    }

    /// Returns the shares of a client agent with so much memory.
    pub fn of_client(memory_bytes: Option<u64>) -> Self {
        Self { memory_bytes: memory_bytes.map(|bytes| bytes.saturating_mul(CLIENT_FACTOR)) }
    }

    /// Returns the most bytes that a cache or buffer may hold.
    pub fn bytes(self, buffer: Buffer) -> usize {
        let (thousandths, largest) = buffer.share();
        let bytes = match self.memory_bytes {
            Some(memory) => (memory.max(Self::MEMORY_BYTES_MIN) / 1000 * thousandths).min(largest),
            None => largest,
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Buffer::*;
    use super::*;

    const OF_ALL_AGENTS: [Buffer; 5] =
        [CachedJson, HttpBodies, Http2Streams, Copies, Registrations];
    const OF_SERVERS: [Buffer; 5] = [MemberRequests, CompiledRules, JournalQueue, Feeds, HeldLists];

    fn sum(shares: MemoryShares, buffers: &[Buffer]) -> u64 {
        buffers.iter().map(|&buffer| shares.bytes(buffer) as u64).sum()
    }

    #[test]
    fn together_they_take_about_a_fifth_of_a_server_and_fit_into_a_client() {
        for memory in [256 * MIB, 512 * MIB, 1024 * MIB, 2048 * MIB] {
            let server = MemoryShares::of_server(Some(memory));
            let taken = sum(server, &OF_ALL_AGENTS) + sum(server, &OF_SERVERS);
            assert!((19..=21).contains(&(taken * 100 / memory)), "{taken} of {memory}");
            assert!(sum(MemoryShares::of_client(Some(memory)), &OF_ALL_AGENTS) < memory / 10 * 7);
        }
    }

    #[test]
    fn they_end_at_their_largest_sizes_and_hold_the_largest_request_in_any_memory() {
        let large = MemoryShares::of_server(Some(32 << 30));
        for (buffer, mebibytes) in [(HttpBodies, 256), (MemberRequests, 512), (JournalQueue, 64)] {
            assert_eq!(large.bytes(buffer), mebibytes << 20);
            assert_eq!(MemoryShares::default().bytes(buffer), mebibytes << 20);
        }
        // One address may take a quarter, and a JSON body has up to 2 MiB.
        assert!(MemoryShares::of_server(Some(0)).bytes(MemberRequests) / 4 > 2 << 20);
    }
}
