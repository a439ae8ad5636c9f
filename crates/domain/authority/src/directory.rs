//! The directory `identity` of an agent: its key and certificate, the roots, and its place in the cluster.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use model::trust::{Authority, Membership, Roots, TrustChange};
use model::{Text, TokenId};
use platform::file::{Readers, create_parents, replace};
use serde::{Deserialize, Serialize};

pub use crate::barred::Barred;
use crate::{PrivateKey, earlier, roots};

/// The most bytes that are read from a file.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// What an agent keeps beside its key and certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Identity {
    /// The roots under which it has its certificate.
    pub roots: Roots,
    /// The further names that it has asked for in that certificate.
    pub names: Vec<String>,
    /// `None` with `auto_encrypt`.
    pub membership: Option<Membership>,
    /// The servers of its join token, whose names may lead to new ones.
    pub contacts: Vec<String>,
    /// A server's copy of the authority, with which it renews its certificate without a quorum.
    pub authority: Option<Authority>,
    /// Whether it is the server that has made its datacenter.
    pub is_founder: bool,
    /// The founder's first change, until the log has it. Only so long may it bootstrap.
    pub founding: Option<TrustChange>,
    /// Whether `-restore` has filled the directory.
    pub is_restored: bool,
    /// The hashes of the keys of revoked servers, as of its last certificate from another agent.
    #[serde(default)]
    pub revoked_servers: Vec<Text>,
    /// In which generations those count.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub barred: Barred,
    /// Whether `-clone` has made the restored data another cluster's.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub is_clone: bool,
    /// Whether the servers have said that it is revoked. It then never applies again, even if they forget that.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub is_revoked: bool,
    /// Whether the last join token in a server's settings was a lasting one, whose absence is then a fault.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub has_lasting_token: bool,
}

impl Identity {
    /// Returns the token for the agent's own node and for DNS.
    pub fn node_token(&self) -> Option<&TokenId> {
        self.membership.as_ref().map(|it| &it.token)
    }

    /// Returns the token with which a server of a secondary datacenter replicates the ACLs.
    pub fn replication_token(&self) -> Option<&TokenId> {
        let cluster = &self.membership.as_ref().filter(|it| it.is_server)?.cluster;
        (cluster.datacenter != cluster.primary_datacenter).then_some(&cluster.management_token)
    }
}

/// All that changes in the directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    /// The identity.
    pub identity: Identity,
    /// The agent's chain in PEM; empty if it has none from the cluster.
    pub chain: String,
}

/// The directory. Each file is replaced atomically, and that of the [`Identity`] last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory(PathBuf);

impl Directory {
    /// Returns the directory in a data directory. It need not exist.
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("identity"))
    }

    /// Returns its path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns what an agent has to give up before it joins again. The data of a server is never used without its identity.
    pub fn to_discard(&self, is_server: bool) -> &Path {
        self.0.parent().filter(|_| is_server).unwrap_or(&self.0)
    }

    /// Returns the PEM file with the trusted roots.
    pub fn ca_file(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// Returns the PEM file with the agent's chain.
    pub fn cert_file(&self) -> PathBuf {
        self.0.join("cert.pem")
    }

    /// Returns the PEM file with the agent's key.
    pub fn key_file(&self) -> PathBuf {
        self.0.join("key.pem")
    }

    fn identity_file(&self) -> PathBuf {
        self.0.join("state")
    }

    /// Reads the identity; `None` before the agent has one.
    ///
    /// # Errors
    /// If the file is unreadable or damaged. The text names it.
    pub fn load(&self) -> io::Result<Option<Identity>> {
        let path = self.identity_file();
        let decode = |bytes: Vec<u8>| {
            let bytes = earlier::without_fence(&bytes);
            wire::compact::from_slice_skipping(bytes).map_err(|it| failed(&path, it))
        };
        read(&path)?.map(decode).transpose()
    }

    /// Writes the identity.
    ///
    /// # Errors
    /// If the file can't be written. The text names it.
    pub fn save(&self, identity: &Identity) -> io::Result<()> {
        let mut bytes = Vec::new();
        wire::compact::write_tagged(&mut bytes, identity).map_err(io::Error::other)?;
        write(&self.identity_file(), &bytes)
    }

    /// Returns the agent's key, which the first call makes.
    ///
    /// # Errors
    /// If the file can't be read or written. The text names it.
    pub fn key(&self) -> io::Result<PrivateKey> {
        let path = self.key_file();
        if let Some(pem) = read(&path)? {
            return PrivateKey::from_pem(&pem).map_err(|it| failed(&path, it));
        }
        self.new_key()
    }

    fn new_key(&self) -> io::Result<PrivateKey> {
        let key = PrivateKey::generate();
        write(&self.key_file(), key.pem().as_bytes()).map(|()| key)
    }

    fn claim_file(&self) -> PathBuf {
        self.0.join("applicant")
    }

    /// Returns the key with which an agent of this name applies.
    ///
    /// A key without an identity may come from an image that other machines have too. So it is replaced, unless it is
    /// [claimed](Self::claim_key) for this name.
    ///
    /// # Errors
    /// If a file can't be read or written. The text names it.
    pub fn applicant_key(&self, node: &str) -> io::Result<PrivateKey> {
        let claim = read(&self.claim_file())?;
        if claim.as_deref() == Some(node.as_bytes()) || self.load()?.is_some() {
            return self.key();
        }
        if claim.is_some() {
            write(&self.claim_file(), b"")?;
        }
        self.new_key()
    }

    /// Notes that the key is about to be sent under this name, so that a restart repeats the same application.
    ///
    /// # Errors
    /// If the file can't be written. The text names it.
    pub fn claim_key(&self, node: &str) -> io::Result<()> {
        write(&self.claim_file(), node.as_bytes())
    }

    /// Writes the trusted roots.
    ///
    /// # Errors
    /// If the file can't be written. The text names it.
    pub fn save_roots(&self, roots: &Roots) -> io::Result<()> {
        write(&self.ca_file(), roots::trusted_pem(roots).as_bytes())
    }

    /// Writes a new chain, in PEM, with the identity that it belongs to.
    ///
    /// # Errors
    /// If a file can't be written. The text names it.
    pub fn save_certificate(&self, chain: &str, identity: &Identity) -> io::Result<()> {
        self.save_roots(&identity.roots)?;
        write(&self.cert_file(), chain.as_bytes())?;
        self.save(identity)
    }

    /// Reads the agent's chain; empty if it is missing or unreadable, which a renewal repairs.
    pub fn chain(&self) -> String {
        let bytes = read(&self.cert_file()).ok().flatten();
        bytes.and_then(|it| String::from_utf8(it).ok()).unwrap_or_default()
    }

    /// Writes the credentials. A server with the operator's certificate has only roots.
    ///
    /// # Errors
    /// If a file can't be written. The text names it.
    pub fn save_credentials(
        &self,
        Credentials { identity, chain }: &Credentials,
    ) -> io::Result<()> {
        if !chain.is_empty() {
            return self.save_certificate(chain, identity);
        }
        self.save_roots(&identity.roots)?;
        if identity.membership.is_some() { self.save(identity) } else { Ok(()) }
    }
}

fn failed(path: &Path, cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {cause}", path.display()))
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => Ok(Some(bytes)),
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            Ok(None)
        }
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    create_parents(path)
        .and_then(|()| replace(path, content, Readers::Owner))
        .map_err(|it| failed(path, it))
}
