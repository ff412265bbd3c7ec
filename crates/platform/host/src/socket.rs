//! Unix sockets that carry one JSON message per line. The caller sets the time limits and checks the peer.

use crate::files;
use serde::{Deserialize, Serialize};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// Longest line that either end reads, in bytes.
pub const LINE_MAX: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("line exceeds {LINE_MAX} bytes")]
    TooLong,
    /// The line is not JSON, or not a message of this protocol.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid value in field `{0}`")]
    Field(&'static str),
}

/// Binds a socket and sets its mode. It replaces whatever is at `path`, so the caller must be the only server.
pub fn listen(path: &Path, mode: u32) -> io::Result<UnixListener> {
    files::remove(path)?;
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(listener)
}

/// Connects and sends `request`. Returns the connection, for [`read_line`].
pub async fn connect_and_send(path: &Path, request: &impl Serialize) -> Result<BufReader<UnixStream>, LineError> {
    let mut stream = UnixStream::connect(path).await?;
    write_line(&mut stream, request).await?;
    Ok(BufReader::new(stream))
}

/// Reads one message. Returns `None` if the peer has closed the connection.
pub async fn read_line<T, R>(reader: &mut R) -> Result<Option<T>, LineError>
where
    T: for<'de> Deserialize<'de>,
    R: AsyncBufRead + Unpin,
{
    let mut line = Vec::new();
    if reader.take(LINE_MAX as u64 + 1).read_until(b'\n', &mut line).await? > LINE_MAX {
        return Err(LineError::TooLong);
    }
    if line.ends_with(b"\n") { Ok(Some(serde_json::from_slice(&line)?)) } else { Ok(None) }
}

pub async fn write_line<T, W>(writer: &mut W, message: &T) -> Result<(), LineError>
where
    T: Serialize,
    W: AsyncWrite + Unpin,
{
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    writer.write_all(&line).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_replaces_a_stale_socket_and_has_the_given_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("test.sock");

        for mode in [0o666, 0o600] {
            let _listener = listen(&path, mode).unwrap();
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o7777, mode);
        }
    }

    #[tokio::test]
    async fn each_message_is_one_line_and_an_unfinished_line_counts_as_a_disconnect() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("test.sock");
        let listener = listen(&path, 0o600).unwrap();

        let mut client = connect_and_send(&path, &["a\nb"]).await.unwrap();
        let mut server = BufReader::new(listener.accept().await.unwrap().0);
        let mut request = String::new();
        server.read_line(&mut request).await.unwrap();
        assert_eq!(request, "[\"a\\nb\"]\n");

        server.write_all(b"1\nx\n3").await.unwrap();
        drop(server);
        assert_eq!(read_line(&mut client).await.unwrap(), Some(1));
        assert!(matches!(read_line::<u8, _>(&mut client).await, Err(LineError::Json(_))));
        assert_eq!(read_line::<u8, _>(&mut client).await.unwrap(), None);
    }

    #[tokio::test]
    async fn an_unterminated_line_is_rejected_at_the_size_limit() {
        let endless = vec![b'x'; LINE_MAX + 1];
        let read = read_line::<u8, _>(&mut endless.as_slice()).await;
        assert!(matches!(read, Err(LineError::TooLong)), "{read:?}");
    }
}
