//! The incoming messages of one D-Bus connection.
//!
//! zbus stops reading the socket while its queue is full, and no reply arrives then. So every wait for a reply must
//! either apply the messages that come first, or [set them aside](BusInbox::await_deferring_signals).

use crate::systemd::bus::BusError;
use std::collections::VecDeque;
use tokio_stream::{Stream, StreamExt as _};
use zbus::message::Type;
use zbus::{Message, MessageStream};

/// The most D-Bus signals that are set aside, and the capacity of zbus's queue.
pub(super) const SIGNAL_QUEUE_SIZE: usize = 4096;

pub(super) struct BusInbox<S = MessageStream> {
    stream: S,
    set_aside: VecDeque<Message>,
}

impl<S: Stream<Item = zbus::Result<Message>> + Unpin> BusInbox<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, set_aside: VecDeque::new() }
    }

    /// Waits for the oldest message that has not been handled. No message is lost if this future is dropped.
    pub(super) async fn next(&mut self) -> Result<Message, BusError> {
        match self.set_aside.pop_front() {
            Some(message) => Ok(message),
            None => Ok(self.stream.next().await.ok_or(BusError::Closed)??),
        }
    }

    /// Waits for `call`, and keeps the signals that arrive meanwhile for [`Self::next`].
    pub(super) async fn await_deferring_signals<T>(&mut self, call: impl Future<Output = T>) -> Result<T, BusError> {
        tokio::pin!(call);
        loop {
            let message = tokio::select! {
                biased;
                reply = &mut call => return Ok(reply),
                message = self.stream.next() => message.ok_or(BusError::Closed)??,
            };
            if message.message_type() == Type::Signal {
                self.set_aside.push_back(message);
            }
            if self.set_aside.len() > SIGNAL_QUEUE_SIZE {
                return Err(BusError::Overrun);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    /// Waits for a reply that comes behind `signals` signals, through a queue of one message.
    async fn signals_before_a_reply(signals: usize) -> Result<Vec<String>, BusError> {
        let (sender, receiver) = mpsc::channel(1);
        let mut inbox = BusInbox::new(ReceiverStream::new(receiver));

        let call = async move {
            for number in 0..signals {
                let signal = Message::signal("/", "org.example", format!("N{number}")).build(&());
                sender.send(signal).await.unwrap();
            }
        };
        inbox.await_deferring_signals(call).await?;

        let mut members = Vec::new();
        while let Ok(message) = inbox.next().await {
            members.push(message.header().member().unwrap().to_string());
        }
        Ok(members)
    }

    #[tokio::test]
    async fn signals_do_not_hold_up_a_reply_and_keep_their_order() {
        assert_eq!(signals_before_a_reply(3).await.unwrap(), ["N0", "N1", "N2"]);
        assert!(matches!(signals_before_a_reply(2 * SIGNAL_QUEUE_SIZE).await, Err(BusError::Overrun)));
    }
}
