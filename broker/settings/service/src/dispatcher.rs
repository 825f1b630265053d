//! Passes the calls of other nodes to their handlers.
//!
//! A process registers each handler as soon as it can serve the request: those for repairs and uploads first, because
//! two starting nodes may need each other's files. A call without a handler waits for a limited time. Once a process
//! has registered all its handlers, it closes other calls at once.

use std::io;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use dunlin_auth::PasswordVersion;
use dunlin_connection::PreAuthenticated;
use dunlin_net::ByteStream;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{Semaphore, SetOnce};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::call::Call;
use crate::client::{RelayedClient, Serial};
use crate::frames::Confirmation;
use crate::request::{ApiCaller, Request};

/// Time for which a call waits for its handler. No caller waits longer for its first reply without trying again.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Maximum number of calls that wait for the handler of one request.
const MAX_WAITING_CALLS: usize = 16_384;
/// Number of calls that an inbox passes to its handler at once. Further calls wait for room.
const QUEUED_CALLS: usize = 256;

/// One [`Inbox`] for each variant of [`Request`].
///
/// A process registers each handler as soon as it can serve the request, for example those for repairs and uploads
/// before it is ready. A call without a handler waits for one, until [`close_unserved`](Self::close_unserved), for at
/// most 30 seconds, and with at most 16,384 others of its kind. Then its stream is closed, and the caller may try again.
#[derive(Default)]
pub struct Dispatcher {
    /// Served by [`serve_relayed_clients`](Self::serve_relayed_clients). The arguments are the fields of
    /// [`Request::RelayWithDetails`].
    relay: Inbox<(Box<RelayedClient>, Option<String>, Option<u32>)>,
    /// The arguments are the client ID and the serial number.
    pub revocation: Inbox<(String, Serial)>,
    pub api: Inbox<ApiCaller>,
    pub queued_messages: Inbox,
    pub feed: Inbox,
    pub moves: Inbox,
    pub replica: Inbox,
    pub repair: Inbox,
    pub handover: Inbox,
    pub backup: Inbox,
    /// The argument is the digest of the file.
    pub upload: Inbox<[u8; 32]>,
    /// Set once the process registers no further handlers.
    complete: SetOnce<()>,
}

impl Dispatcher {
    /// Reads the request from a stream that another node has opened, and passes the call to its handler. Run it in a task
    /// of its own for each stream. The links limit the number of streams.
    pub async fn dispatch(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let (request, call) = match Call::accept(stream).await {
            Ok(accepted) => accepted,
            Err(error) => {
                return tracing::warn!(%error, "cannot read the request of another node, closing the stream");
            }
        };
        let incoming = Incoming {
            name: request.name(),
            call: call.boxed(),
        };
        match request {
            Request::Relay { client } => {
                self.pass(&self.relay, incoming, (client, None, None)).await
            }
            Request::RelayWithDetails {
                client,
                listener_name,
                password_version,
            } => {
                let arguments = (client, listener_name, password_version);
                self.pass(&self.relay, incoming, arguments).await;
            }
            Request::Revocation { client_id, serial } => {
                let arguments = (client_id, serial);
                self.pass(&self.revocation, incoming, arguments).await;
            }
            Request::Api { caller } => self.pass(&self.api, incoming, caller).await,
            Request::QueuedMessages {} => self.pass(&self.queued_messages, incoming, ()).await,
            Request::Feed {} => self.pass(&self.feed, incoming, ()).await,
            Request::Move {} => self.pass(&self.moves, incoming, ()).await,
            Request::Replica {} => self.pass(&self.replica, incoming, ()).await,
            Request::Repair {} => self.pass(&self.repair, incoming, ()).await,
            Request::Handover {} => self.pass(&self.handover, incoming, ()).await,
            Request::Backup {} => self.pass(&self.backup, incoming, ()).await,
            Request::Upload { digest } => self.pass(&self.upload, incoming, digest).await,
        }
    }

    /// From now on, confirms each relayed client and passes it to `accept`, like [`Inbox::serve`].
    pub fn serve_relayed_clients(
        &self,
        accept: impl Fn(Box<dyn ByteStream>, PreAuthenticated) -> io::Result<()> + 'static,
    ) {
        self.relay.serve(
            async move |mut call, (client, listener_name, password_version)| {
                let mut client = client.into_client(listener_name)?;
                let password_version = password_version.and_then(NonZeroU32::new);
                client.grant.password_version = password_version.map(PasswordVersion);
                // If the client has given up, its connection ends at the first read.
                let _ = call.send(&Confirmation::Done {}).await;
                accept(call.into_stream(), client)
            },
        );
    }

    /// Declares that this process registers no further handlers. Calls without a handler then end at once.
    pub fn close_unserved(&self) {
        // A second call changes nothing.
        let _ = self.complete.set(());
    }

    async fn pass<A>(&self, inbox: &Inbox<A>, incoming: Incoming, arguments: A) {
        let request = incoming.name;
        let handler = match inbox.handler.get() {
            Some(handler) => Some(handler),
            // Boxed, so that the tasks of all other calls stay small.
            None => Box::pin(self.wait_for_handler(inbox, request)).await,
        };
        if let Some(handler) = handler {
            // Sending fails only during shutdown.
            let _ = handler.send((incoming, arguments)).await;
        }
    }

    async fn wait_for_handler<'a, A>(
        &self,
        inbox: &'a Inbox<A>,
        request: &'static str,
    ) -> Option<&'a Sender<(Incoming, A)>> {
        let Ok(_place) = inbox.waiting.try_acquire() else {
            tracing::warn!(
                request,
                limit = MAX_WAITING_CALLS,
                "too many requests of other nodes wait for this node to start, closing the stream"
            );
            return None;
        };
        tokio::select! {
            biased;
            handler = inbox.handler.wait() => return Some(handler),
            _ = self.complete.wait() => {}
            () = sleep(MAX_WAIT) => {}
        }
        tracing::debug!(
            request,
            "this process does not serve the request of another node, closing the stream"
        );
        None
    }
}

/// The calls with one variant of [`Request`]. `A` are the arguments of that variant.
pub struct Inbox<A = ()> {
    handler: SetOnce<Sender<(Incoming, A)>>,
    waiting: Semaphore,
}

impl<A: 'static> Inbox<A> {
    /// From now on, runs `handler` for each call, in a task of its own on this thread. Errors are logged. An inbox has
    /// only one handler.
    pub fn serve(&self, handler: impl AsyncFn(Call, A) -> io::Result<()> + 'static) {
        let (sender, mut calls) = channel(QUEUED_CALLS);
        let is_first = self.handler.set(sender).is_ok();
        debug_assert!(is_first, "the request already has a handler");
        let handler = Rc::new(handler);
        spawn_local(async move {
            while let Some((Incoming { name, call }, arguments)) = calls.recv().await {
                let handler = handler.clone();
                spawn_local(async move {
                    if let Err(error) = handler(call, arguments).await {
                        tracing::warn!(
                            request = name,
                            %error,
                            "cannot serve the request of another node, closing the stream"
                        );
                    }
                });
            }
        });
    }
}

impl<A> Default for Inbox<A> {
    fn default() -> Self {
        Inbox {
            handler: SetOnce::new(),
            waiting: Semaphore::new(MAX_WAITING_CALLS),
        }
    }
}

/// Call of another node, with the name of its request.
struct Incoming {
    name: &'static str,
    call: Call,
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::io::{DuplexStream, duplex};
    use tokio::task::LocalSet;
    use tokio::time::Instant;

    use super::*;
    use crate::frames::FilePiece;

    async fn call(dispatcher: &Rc<Dispatcher>, request: &Request) -> Call<DuplexStream> {
        let (near, far) = duplex(1024);
        let dispatcher = dispatcher.clone();
        spawn_local(async move { dispatcher.dispatch(far).await });
        let call = Call::open(ready(Ok(near)), request, u16::MAX).await;
        call.expect("there is room")
    }

    /// Returns the time until the called node has closed the stream.
    async fn time_until_closed(mut call: Call<DuplexStream>) -> Duration {
        let start = Instant::now();
        let error = call
            .receive_within::<Confirmation>(None)
            .await
            .expect_err("no reply");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_its_own_handler() {
        let test = async {
            let dispatcher = Rc::<Dispatcher>::default();
            let request = Request::Upload { digest: [7; 32] };
            let mut served = call(&dispatcher, &request).await;
            let unserved = call(&dispatcher, &Request::Backup {}).await;
            sleep(MAX_WAIT / 2).await;
            let upload = &dispatcher.upload;
            upload.serve(async |mut call, digest| call.send(&FilePiece(digest.into())).await);
            let piece: FilePiece = served.receive().await.expect("a piece");
            assert_eq!(piece.0, [7; 32]);
            assert_eq!(time_until_closed(unserved).await, MAX_WAIT / 2);
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_with_all_its_handlers_closes_other_calls_at_once() {
        let test = async {
            let dispatcher = Rc::<Dispatcher>::default();
            let early = call(&dispatcher, &Request::Repair {}).await;
            sleep(MAX_WAIT / 2).await;
            dispatcher.serve_relayed_clients(|_, _| Ok(()));
            dispatcher.close_unserved();
            let late = call(&dispatcher, &Request::Repair {}).await;
            assert_eq!(time_until_closed(early).await, Duration::ZERO);
            assert_eq!(time_until_closed(late).await, Duration::ZERO);

            let client = Box::new(RelayedClient::new(&PreAuthenticated::default()));
            let mut relay = call(&dispatcher, &Request::Relay { client }).await;
            relay.receive::<Confirmation>().await.expect("it is served");
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_waiting_calls_of_each_request_are_bounded() {
        let test = async {
            let dispatcher = Rc::<Dispatcher>::default();
            for _ in 0..MAX_WAITING_CALLS {
                call(&dispatcher, &Request::Feed {}).await;
            }
            sleep(MAX_WAIT / 2).await;
            let excess = call(&dispatcher, &Request::Feed {}).await;
            assert_eq!(time_until_closed(excess).await, Duration::ZERO);
            let other = call(&dispatcher, &Request::Move {}).await;
            assert_eq!(time_until_closed(other).await, MAX_WAIT);
        };
        LocalSet::new().run_until(test).await;
    }
}
