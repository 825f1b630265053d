//! The thread on which the instances of a plugin block.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};

use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::plugin::{CallError, Instance, InstanceFactory, Role};

/// Call of an open instance, with a result of type `T`.
pub(super) type Call<T> = Box<dyn FnOnce(&mut dyn Instance) -> Result<T, CallError> + Send>;

pub(super) enum Request<T> {
    /// Opens the instance. Creates one first if there is none.
    Open(Role),
    Call(Call<T>),
}

pub(super) enum Reply<T> {
    Opened(Result<(), CallError>),
    Called(Result<T, CallError>),
}

/// A thread that owns at most one plugin instance. It handles one request at a time.
pub(super) struct InstanceThread<T> {
    factory: Arc<dyn InstanceFactory>,
    requests: mpsc::SyncSender<Request<T>>,
    replies: Receiver<Reply<T>>,
    handle: JoinHandle<()>,
    is_busy: bool,
    grown_bytes: Arc<AtomicUsize>,
}

/// A thread that has been told to end.
pub(super) struct EndingThread<T> {
    factory: Arc<dyn InstanceFactory>,
    replies: Receiver<Reply<T>>,
    handle: JoinHandle<()>,
}

impl<T: Send + 'static> InstanceThread<T> {
    /// Starts a thread. It creates no instance before `previous` has ended, so that only one is active.
    ///
    /// # Errors
    /// The system has no threads left.
    pub fn start(
        factory: Arc<dyn InstanceFactory>,
        previous: Option<EndingThread<T>>,
    ) -> io::Result<Self> {
        let (requests, inbox) = mpsc::sync_channel(1);
        let (outbox, replies) = channel(1);
        let grown_bytes = Arc::new(AtomicUsize::new(0));
        let handle = Builder::new().name("connector".into()).spawn({
            let factory = factory.clone();
            let grown_bytes = grown_bytes.clone();
            move || {
                let _ = previous.map(|it| it.handle.join());
                serve(&*factory, &inbox, &outbox, &grown_bytes);
            }
        })?;
        Ok(InstanceThread {
            factory,
            requests,
            replies,
            handle,
            is_busy: false,
            grown_bytes,
        })
    }

    /// Whether a request has no reply yet.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Returns by how much the memory of the instance has grown between `open` and the last reply.
    pub fn grown_bytes(&self) -> usize {
        self.grown_bytes.load(Ordering::Relaxed)
    }

    pub fn request(&mut self, request: Request<T>) {
        debug_assert!(!self.is_busy, "an instance handles one call at a time");
        self.is_busy = true;
        // Fails only if the thread has panicked, which `reply` reports.
        let _ = self.requests.try_send(request);
    }

    /// Waits for the reply to the open request. Returns `None` if the thread has panicked. Cancel safe.
    pub async fn reply(&mut self) -> Option<Reply<T>> {
        if !self.is_busy {
            return std::future::pending().await;
        }
        let reply = self.replies.recv().await;
        self.is_busy = false;
        reply
    }

    /// Tells the thread to close its instance and to end. Cancels a running call.
    pub fn end(self) -> EndingThread<T> {
        if self.is_busy {
            self.factory.cancel();
        }
        EndingThread {
            factory: self.factory,
            replies: self.replies,
            handle: self.handle,
        }
    }
}

impl<T> EndingThread<T> {
    /// Waits until the instance is closed. Cancel safe.
    pub async fn wait(&mut self) {
        while self.replies.recv().await.is_some() {}
    }

    /// Interrupts an instance that is still closing.
    pub fn cancel(&self) {
        self.factory.cancel();
    }
}

fn serve<T>(
    factory: &dyn InstanceFactory,
    requests: &mpsc::Receiver<Request<T>>,
    replies: &Sender<Reply<T>>,
    grown_bytes: &AtomicUsize,
) {
    let mut instance = None;
    let mut opened_bytes = 0;
    for request in requests {
        let reply = match (request, &mut instance) {
            (Request::Open(role), instance) => Reply::Opened(open(factory, instance, role)),
            (Request::Call(call), Some(instance)) => Reply::Called(call(&mut **instance)),
            (Request::Call(_), None) => {
                Reply::Called(Err(CallError::Aborted("the instance is not open".into())))
            }
        };
        if let Reply::Opened(Err(error)) | Reply::Called(Err(error)) = &reply
            && error.is_fatal()
        {
            instance = None;
        }
        let bytes = instance
            .as_ref()
            .map_or(0, |instance| instance.memory_bytes());
        if matches!(reply, Reply::Opened(_)) {
            opened_bytes = bytes;
        }
        grown_bytes.store(bytes.saturating_sub(opened_bytes), Ordering::Relaxed);
        // Fails only if the reply is no longer needed.
        let _ = replies.try_send(reply);
    }
    if let Some(instance) = instance {
        instance.close();
    }
}

fn open(
    factory: &dyn InstanceFactory,
    instance: &mut Option<Box<dyn Instance>>,
    role: Role,
) -> Result<(), CallError> {
    match instance {
        Some(instance) => instance.open(role),
        None => instance.insert(factory.create()?).open(role),
    }
}
