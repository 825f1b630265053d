//! Unix sockets with a path. On Windows, each attempt to use one fails.

#[cfg(unix)]
mod file;

use std::io;
use std::path::Path;

#[cfg(unix)]
pub use self::file::UnixFile;
use crate::socket::AsyncLocalStream;

/// Connects to a unix socket.
pub async fn connect(path: &Path) -> io::Result<AsyncLocalStream> {
    cfg_select! {
        unix => AsyncLocalStream::connect(path).await,
        windows => Err(unsupported(path)),
    }
}

/// File of a bound unix socket.
#[cfg(windows)]
pub enum UnixFile {}

#[cfg(windows)]
impl UnixFile {
    pub fn bind(path: &Path, _mode: u32, _backlog: i32) -> io::Result<(socket2::Socket, Self)> {
        Err(unsupported(path))
    }
}

#[cfg(windows)]
fn unsupported(path: &Path) -> io::Error {
    let text = format!(
        "unix sockets are not supported on Windows; use a TCP port instead of {}",
        path.display()
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}
