//! Filters incoming D-Bus messages. Any client of the system bus can send any message to any other.
//!
//! * Method calls, and signals from senders other than systemd and the bus daemon, are dropped as they are read, so
//!   they cannot fill a queue.
//! * File descriptor passing is off. Otherwise a client could exhaust this process's descriptors and break the
//!   connection.

use crate::clock;
use crate::rate::LogThrottle;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use zbus::Message;
use zbus::connection::socket::{BoxedSplit, ReadHalf, Split, WriteHalf};
use zbus::export::async_trait::async_trait;
use zbus::message::Type;

/// The sender name of the bus daemon.
pub(super) const BUS_DAEMON: &str = "org.freedesktop.DBus";

/// Makes a socket to the bus whose incoming messages are filtered. The caller stores systemd's unique bus name in
/// `systemd_bus_name` once it is known. Until then, systemd's signals cannot be recognised and are dropped.
pub(super) fn filtered_socket(stream: UnixStream, systemd_bus_name: Arc<OnceLock<String>>) -> BoxedSplit {
    let (read, write) = stream.into_split();
    let forgery_log_throttle = LogThrottle::default();
    let reader = FilteringReader { bytes: BytesReader(read), systemd_bus_name, forgery_log_throttle };
    Split::new(Box::new(reader), Box::new(BytesWriter(write)))
}

/// The read half of the socket, which drops unwanted messages.
#[derive(Debug)]
struct FilteringReader {
    bytes: BytesReader,
    systemd_bus_name: Arc<OnceLock<String>>,
    /// Rate limit for warnings about D-Bus signals that imitate systemd's.
    forgery_log_throttle: LogThrottle,
}

impl FilteringReader {
    /// Whether to pass `message` on. Only replies, and signals from the bus daemon or systemd, pass. Other senders'
    /// signals are logged, at a limited rate.
    fn should_accept(&mut self, message: &Message) -> bool {
        let header = message.header();
        let sender = header.sender().map(|name| name.as_str()).unwrap_or_default();
        match message.message_type() {
            // Replies are safe to accept, because the bus daemon does not forward unsolicited replies.
            Type::MethodReturn | Type::Error => true,
            Type::MethodCall => false,
            Type::Signal if sender == BUS_DAEMON => true,
            Type::Signal => {
                let Some(systemd) = self.systemd_bus_name.get() else { return false };
                if systemd == sender {
                    return true;
                }

                if let Some(suppressed) = self.forgery_log_throttle.say(clock::now()) {
                    let member = header.member().map(|name| name.as_str()).unwrap_or_default();
                    tracing::warn!(sender, member, suppressed, "ignoring a D-Bus signal that is not from systemd");
                }
                false
            }
        }
    }
}

#[async_trait]
impl ReadHalf for FilteringReader {
    async fn receive_message(
        &mut self,
        seq: u64,
        bytes: &mut Vec<u8>,
        fds: &mut Vec<OwnedFd>,
    ) -> zbus::Result<Message> {
        loop {
            let message = self.bytes.receive_message(seq, bytes, fds).await?;
            if self.should_accept(&message) {
                return Ok(message);
            }
        }
    }

    async fn recvmsg(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        self.bytes.recvmsg(buffer).await
    }
}

/// A socket reader that accepts only bytes, never file descriptors.
#[derive(Debug)]
struct BytesReader(OwnedReadHalf);

#[async_trait]
impl ReadHalf for BytesReader {
    async fn recvmsg(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        loop {
            self.0.readable().await?;
            match self.0.try_read(buffer) {
                Ok(read) => return Ok((read, Vec::new())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// The write half of the socket. It sends only bytes, never file descriptors.
#[derive(Debug)]
struct BytesWriter(OwnedWriteHalf);

#[async_trait]
impl WriteHalf for BytesWriter {
    async fn sendmsg(&mut self, buffer: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
        if !fds.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "this connection does not pass file descriptors"));
        }
        loop {
            self.0.writable().await?;
            match self.0.try_write(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                done => return done,
            }
        }
    }

    async fn close(&mut self) -> io::Result<()> {
        tokio::io::AsyncWriteExt::shutdown(&mut self.0).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(systemd: Option<&str>) -> FilteringReader {
        let (stream, _) = UnixStream::pair().unwrap();
        let known = Arc::new(OnceLock::new());
        if let Some(name) = systemd {
            known.set(name.to_owned()).unwrap();
        }
        FilteringReader {
            bytes: BytesReader(stream.into_split().0),
            systemd_bus_name: known,
            forgery_log_throttle: LogThrottle::default(),
        }
    }

    fn signal(sender: &str) -> Message {
        let signal = Message::signal("/a", "org.freedesktop.DBus.Properties", "PropertiesChanged");
        signal.sender(sender).build(&()).unwrap()
    }

    #[tokio::test]
    async fn only_replies_and_dbus_signals_from_systemd_or_the_bus_daemon_are_accepted() {
        let mut known = reader(Some(":1.0"));
        assert!(known.should_accept(&signal(":1.0")) && known.should_accept(&signal(BUS_DAEMON)));
        for other in [":1.00", ":1.7"] {
            assert!(!known.should_accept(&signal(other)), "{other}");
        }
        let call = Message::method_call("/a", "Do").sender(":1.0").build(&()).unwrap();
        assert!(!known.should_accept(&call), "method calls are dropped, even from systemd");
        let answer = Message::method_return(&call.header()).build(&()).unwrap();
        assert!(known.should_accept(&answer));
        let mut yet_unknown = reader(None);
        assert!(!yet_unknown.should_accept(&signal(":1.0")) && yet_unknown.should_accept(&signal(BUS_DAEMON)));
    }

    /// Forged D-Bus signals must not fill the message queue while a call waits for its reply, or the reply would never
    /// arrive.
    #[tokio::test]
    async fn a_dbus_reply_is_still_read_after_a_flood_of_forged_dbus_signals() {
        let (near, far) = UnixStream::pair().unwrap();
        let known = Arc::new(OnceLock::from(":1.0".to_owned()));
        let mut reader = filtered_socket(near, known).take().0;
        let call = Message::method_call("/a", "Do").sender(":1.9").build(&()).unwrap();
        let answer = Message::method_return(&call.header()).sender(":1.0").build(&"done").unwrap();
        let mut sent = signal(":1.7").data().to_vec().repeat(10_000);
        sent.extend_from_slice(answer.data());
        let mut far = far;
        let writer = tokio::spawn(async move {
            tokio::io::AsyncWriteExt::write_all(&mut far, &sent).await.unwrap();
            far
        });
        let read = reader.receive_message(1, &mut Vec::new(), &mut Vec::new()).await.unwrap();
        assert_eq!(read.body().deserialize::<&str>().unwrap(), "done");
        drop(writer.await.unwrap());
        assert!(reader.receive_message(2, &mut Vec::new(), &mut Vec::new()).await.is_err(), "the connection is closed");
    }

    #[tokio::test]
    async fn file_descriptor_passing_is_off() {
        let (stream, _) = UnixStream::pair().unwrap();
        let (reader, writer) = filtered_socket(stream, Arc::default()).take();
        assert!(!reader.can_pass_unix_fd() && !writer.can_pass_unix_fd());
    }
}
