//! The releases of HashiCorp's agents that need different things of a server.

/// The release of one of HashiCorp's agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashicorpRelease {
    /// An agent before Consul 1.0. It has all checks of a session in one list, knows a server by its address, and
    /// recognizes a denial of the keyring by its text. It also accepts registrations that later releases refuse, and
    /// would retry them for ever.
    Before1_0,
    /// An agent of Consul 1.0 or later.
    Since1_0,
}
