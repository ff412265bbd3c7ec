//! A Unix stream that wakes its process only for incoming data.
//!
//! Tokio's own stream also waits for free space, which Linux reports whenever the peer has read a message. On an idle
//! node, those reports would be a fifth of all wake-ups.

use std::io::{self, IoSlice, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;

/// A Unix stream that wakes its process only for incoming data, and not whenever the peer has read a message.
pub(super) struct LowWakeupStream {
    socket: AsyncFd<net::UnixStream>,
    /// A second descriptor, which waits for free space. It exists only while the socket's buffer is full.
    blocked: Option<AsyncFd<net::UnixStream>>,
}

#[allow(deprecated, reason = "the replacement is unsafe, and an owned stream meets its conditions")]
fn register_with_runtime(socket: net::UnixStream, interest: Interest) -> io::Result<AsyncFd<net::UnixStream>> {
    AsyncFd::with_interest(socket, interest)
}

impl LowWakeupStream {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        Ok(Self { socket: register_with_runtime(stream.into_std()?, Interest::READABLE)?, blocked: None })
    }
}

impl AsyncRead for LowWakeupStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut readable = ready!(self.socket.poll_read_ready(cx))?;
            let Ok(read) = readable.try_io(|socket| socket.get_ref().read(buf.initialize_unfilled())) else { continue };

            let count = read?;
            // A short read has emptied the socket, so the next read would only fail with `WouldBlock`.
            if (1..buf.remaining()).contains(&count) {
                readable.clear_ready();
            }
            buf.advance(count);
            return Poll::Ready(Ok(()));
        }
    }
}

impl AsyncWrite for LowWakeupStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.socket.get_ref().write_vectored(parts) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => {
                    self.blocked = None;
                    return Poll::Ready(written);
                }
            }

            match &self.blocked {
                Some(blocked) => ready!(blocked.poll_write_ready(cx))?.clear_ready(),
                None => {
                    self.blocked = Some(register_with_runtime(self.socket.get_ref().try_clone()?, Interest::WRITABLE)?)
                }
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.get_ref().shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn more_than_the_sockets_buffer_arrives_whole_and_is_followed_by_the_end() {
        let (near, far) = UnixStream::pair().unwrap();
        let mut writer = LowWakeupStream::new(near).unwrap();
        let mut reader = LowWakeupStream::new(far).unwrap();
        let sent: Vec<u8> = (0..=250).cycle().take(4_000_000).collect();

        let mut received = Vec::new();
        let write = async {
            writer.write_all(&sent).await?;
            writer.shutdown().await
        };
        tokio::try_join!(write, reader.read_to_end(&mut received)).unwrap();

        assert!(received == sent);
        assert!(writer.blocked.is_none());
    }
}
