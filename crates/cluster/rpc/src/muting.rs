//! Keeps arriving data from waking the event loop, while a connection isn't read.

use crate::dialer::MaybeTlsStream;

impl MaybeTlsStream {
    /// Starts or ends ignoring the arrival of little data. Where the system can't do that, this does nothing.
    ///
    /// # Errors
    /// If the socket refuses it. A stream that stays muted may never become readable.
    pub fn set_muted(&mut self, is_muted: bool) -> std::io::Result<()> {
        system::set_muted(self.socket(), is_muted)
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::sync::LazyLock;

    use nix::sys::socket::setsockopt;
    use nix::{libc, setsockopt_impl, sockopt_impl};
    use tokio::net::TcpStream;

    /// The bytes that wake the loop in any case. A larger mark would make the kernel grow the socket's buffer.
    const MUTED_BYTES: usize = 32 << 10;

    // Neither nix, socket2 nor rustix has this option. The macro is nix's way to add one.
    // It expands to an unsafe call of `setsockopt`, which the workspace's lint doesn't see.
    sockopt_impl!(LowWaterMark, SetOnly, libc::SOL_SOCKET, libc::SO_RCVLOWAT, usize);

    /// Since Linux 4.18, lowering the mark signals the data that has arrived (`tcp_set_rcvlowat` in `net/ipv4/tcp.c`).
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
        let system = rustix::system::uname();
        let release = system.release().to_string_lossy();
        let mut numbers = release.split(['.', '-']).map(|it| it.parse::<u32>().ok());
        (numbers.next().flatten(), numbers.next().flatten()) >= (Some(4), Some(18))
    });

    pub(super) fn set_muted(socket: &TcpStream, is_muted: bool) -> std::io::Result<()> {
        if *IS_SUPPORTED {
            setsockopt(socket, LowWaterMark, if is_muted { &MUTED_BYTES } else { &1 })?;
        }
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) fn set_muted(_: &tokio::net::TcpStream, _: bool) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn data_that_has_arrived_meanwhile_is_read_afterwards() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut far = MaybeTlsStream::Plain(listener.accept().await.unwrap().0);
        for byte in 0..3 {
            far.set_muted(true).unwrap();
            near.write_u8(byte).await.unwrap();
            tokio::task::yield_now().await;
            far.set_muted(false).unwrap();
            let mut buffer = [0xff; 8];
            let read = tokio::time::timeout(Duration::from_secs(60), far.read(&mut buffer)).await;
            assert_eq!((read.unwrap().unwrap(), buffer[0]), (1, byte));
        }
    }
}
