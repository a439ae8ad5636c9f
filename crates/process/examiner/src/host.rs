//! Measures the disk, and reads the certificates and the recorded datacenter.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use data_dir::datacenter_file;
use doctor::facts::{self, Certificate, Disk, Host, Observed};
use futures::future::OptionFuture;
use tls::{Tls, WarningKind};

use super::timeout::{TIMEOUT, bounded, on_thread};

const SYNCS: usize = 5;

/// No further sync starts after this time.
const SYNCS_DURATION: Duration = Duration::from_millis(200);

/// The most warnings and errors about TLS in a report.
const TLS_WARNINGS_MAX: usize = 32;

/// The most certificates in a report. Those that expire first are kept.
const CERTIFICATES_MAX: usize = 16;

/// Collects the facts about one machine. `datacenter` is given for a server.
pub(super) async fn collect(
    data_dir: Option<&Path>,
    datacenter: Option<&str>,
    tls: Option<tls::Config>,
) -> Host {
    let disk = OptionFuture::from(data_dir.map(Path::to_owned).map(measure_disk));
    let tls = OptionFuture::from(
        tls.map(|config| Box::pin(bounded(on_thread(move || Ok(read_tls(&config)))))),
    );
    let mismatch = OptionFuture::from(data_dir.zip(datacenter).map(|(dir, name)| {
        let dir = dir.to_owned();
        let name = name.to_owned();
        Box::pin(bounded(on_thread(move || Ok(datacenter_file::mismatch(&dir, name)))))
    }));
    let (disk, tls, mismatch) = tokio::join!(disk, tls, mismatch);
    // `disk` already reports a volume that doesn't respond.
    Host { disk, tls, datacenter_mismatch: mismatch.and_then(Result::ok).flatten() }
}

async fn measure_disk(dir: PathBuf) -> Observed<Disk> {
    let path = dir.clone();
    let (space, sync) = tokio::join!(
        bounded(on_thread(move || Ok(rustix::fs::statvfs(&path)?))),
        tokio::time::timeout(TIMEOUT, on_thread(move || median_sync(&dir))),
    );
    let space = space?;
    let sync_us = sync
        .unwrap_or(Ok(TIMEOUT))
        .map(|median| u64::try_from(median.as_micros()).unwrap_or(u64::MAX));
    Ok(Disk { free_bytes: space.f_bavail.saturating_mul(space.f_frsize), sync_us })
}

/// Overwrites and syncs one page, as the log does in its preallocated segments.
fn median_sync(dir: &Path) -> io::Result<Duration> {
    let file = unnamed_file(dir)?;
    let mut times: Vec<Duration> = Vec::new();
    while times.len() < SYNCS && times.iter().sum::<Duration>() < SYNCS_DURATION {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], 0)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[(times.len() - 1) / 2])
}

/// Opens a file on the directory's file system that never appears in the directory.
#[cfg(target_os = "linux")]
fn unnamed_file(dir: &Path) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(dir, flags, Mode::WUSR)?.into())
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file(_: &Path) -> io::Result<File> {
    Err(io::Error::other("only Linux can measure it without changing the directory"))
}

fn read_tls(config: &tls::Config) -> facts::Tls {
    let configs = [config].into_iter().chain(config.https_override.as_deref());
    let paths: BTreeSet<&PathBuf> =
        configs.flat_map(|config| [&config.cert_file, &config.ca_file]).flatten().collect();
    let mut found = match Tls::inspect(config) {
        Ok(found) => found,
        Err(error) => {
            return facts::Tls { errors: vec![error.to_string()], ..facts::Tls::default() };
        }
    };
    found.truncate(TLS_WARNINGS_MAX);
    // `Untrusted` judges the certificate as an RPC server's. One for a client or for HTTPS alone need not pass.
    let serves_rpc = config.server && (config.verify_outgoing || config.verify_server_hostname);
    found.retain(|warning| serves_rpc || warning.kind != WarningKind::Untrusted);
    let (errors, warnings): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|warning| warning.kind != WarningKind::Authority);
    let [errors, warnings] =
        [errors, warnings].map(|all| all.into_iter().map(|warning| warning.text).collect());
    let mut certificates: Vec<_> =
        paths.into_iter().flat_map(|path| read_certificates(path)).collect();
    certificates.sort_by_key(|certificate| (certificate.remaining == 0, certificate.remaining));
    certificates.truncate(CERTIFICATES_MAX);
    facts::Tls { errors, warnings, certificates }
}

/// Reads a file whose size and format [`Tls::load`] has accepted.
fn read_certificates(path: &Path) -> Vec<Certificate> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let chain = wire::pem::certificates(&fs::read(path).unwrap_or_default()).unwrap_or_default();
    let describe = |certificate: tls::Certificate| Certificate {
        name: format!("{} in {}", certificate.subject, path.display()),
        lifetime: certificate.not_after.saturating_sub(certificate.not_before),
        remaining: certificate.not_after.saturating_sub(now),
    };
    chain.iter().filter_map(|der| tls::Certificate::read(der)).map(describe).collect()
}
