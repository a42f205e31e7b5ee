//! Probes the port of a lost peer, as input to the failure detector. A live process listens on its
//! port.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long a connection must stay open to show that a live process serves it.
const SERVED: Duration = Duration::from_millis(150);
/// The interval between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Whether the address refuses connections, which suggests that its process is gone.
///
/// The kernel may close a dying process's connections before its listener. A new connection then
/// opens and breaks. So we retry until the port refuses us, or a connection stays open.
pub(super) async fn is_refused(addr: &str) -> bool {
    loop {
        match TcpStream::connect(addr).await {
            Err(e) => return e.kind() == io::ErrorKind::ConnectionRefused,
            // A TCP self-connection: the kernel chose the dialled port for our end, too, so nothing
            // else listens there.
            Ok(stream) if is_self_connection(&stream) => return true,
            Ok(mut stream) => {
                if timeout(SERVED, stream.read_u8()).await.is_err() {
                    return false;
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Whether this is a TCP self-connection. That happens when the kernel chooses the dialled port for
/// our end as well.
pub(crate) fn is_self_connection(stream: &TcpStream) -> bool {
    let ends: (io::Result<SocketAddr>, io::Result<SocketAddr>) =
        (stream.local_addr(), stream.peer_addr());
    matches!(ends, (Ok(local), Ok(peer)) if local == peer)
}
