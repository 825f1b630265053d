//! Serves connections to the admin address on the main thread, with limits on their lifetime.

use std::cell::Cell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_net::{ByteStream, Stream, with_ipv4_fallback};
use dunlin_process::accept_thread;
use dunlin_service::ApiCaller;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Semaphore, SetOnce, mpsc};
use tokio::task::spawn_local;
use tokio::time::{sleep, sleep_until};

use super::acceptor::{Acceptor, Connection, HEAD_TIMEOUT};
use super::https;
use super::requests::{ConnectionContext, handle};
use super::startup::Startup;
use crate::api::dispatch;
use crate::http::body::Body;
use crate::http::client_stream;
use crate::http::places::Places;
use crate::http::reply::{self, Reply};
use crate::metrics::exposition;
use crate::peers::identity;
use crate::tenant_scope::shares::Slots;

/// Number of connections that the system may queue until they are accepted, so that a burst of requests fits. Systems
/// reduce it to their own maximum.
const BACKLOG: u32 = 16_384;
/// Number of connections in the queue for the main thread. Further ones wait in the [`Acceptor`].
const QUEUED_CONNECTIONS: usize = 32;
/// Maximum number of admin connections that stream events. The remaining [`Places`] stay available for other requests.
const MAX_STREAMS: usize = 64;
/// Time after which an admin connection is closed and its client has to reconnect. Event streams and requests that
/// wait for a reply may last longer.
const LIFETIME: Duration = Duration::from_secs(60);
/// Extra time for completing the last response on a connection whose `LIFETIME` has passed. It exceeds the time limits
/// for request bodies and for replies of other nodes together. Uploads have more time, but involve no other node.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);
/// Time in which a client that has lost its access may read the end of its event stream.
const REVOKED_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

static TENANT_STREAMS: Slots = Slots::new("event streams", MAX_STREAMS);

/// Starts the admin server on `address`, and returns the address that it listens on.
///
/// # Errors
/// The address cannot be bound, or the thread that accepts its connections cannot be started.
pub async fn listen(address: SocketAddr, startup: Rc<Startup>) -> std::io::Result<SocketAddr> {
    let listener = bind(with_ipv4_fallback(address))?;
    let address = listener.local_addr()?;
    let thread = accept_thread::start("accept-admin")?;
    let listener = {
        let _runtime = thread.enter();
        TcpListener::from_std(listener.into_std()?)?
    };
    startup.address.set(Some(address));
    startup.probes.update(startup.health());
    let (main_thread, connections) = mpsc::channel(QUEUED_CONNECTIONS);
    thread.spawn(Acceptor::new(&startup, main_thread).run(listener));
    spawn_local(update_health(startup.clone()));
    spawn_local(receive(connections, startup));
    Ok(address)
}

fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // On Windows, this option would let other processes take over the address.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Runs the health checks whenever the thread that answers them asks. Never returns.
async fn update_health(startup: Rc<Startup>) {
    loop {
        startup.probes.wait_for_request().await;
        startup.probes.update(startup.health());
    }
}

/// Starts a task for each accepted connection.
async fn receive(mut connections: mpsc::Receiver<Connection>, startup: Rc<Startup>) {
    let places = Arc::new(Places::default());
    let streams = Arc::new(Semaphore::new(MAX_STREAMS));
    while let Some(Connection {
        stream,
        address,
        is_encrypted,
    }) = connections.recv().await
    {
        let context = ConnectionContext {
            address,
            startup: startup.clone(),
            place: places.take().await,
            stream_reader: SetOnce::new(),
        };
        let streams = streams.clone();
        spawn_local(async move {
            // When the token of a streaming response is revoked, the response normally ends with an error event. That
            // event cannot be sent if the client has stopped reading, so close the connection after a timeout.
            let revoked = async {
                context.wait_for_revocation().await;
                sleep(REVOKED_STREAM_TIMEOUT).await;
            };
            tokio::select! {
                () = context.place.wait_until_closed() => {}
                () = revoked => {}
                () = serve(stream, is_encrypted, &context, streams) => {}
            }
            context.place.close();
        });
    }
}

async fn serve(
    stream: BufReader<Stream>,
    is_encrypted: bool,
    context: &ConnectionContext,
    streams: Arc<Semaphore>,
) {
    let tls = &context.startup.tls;
    // The connection ends with its stream, which frees the slot.
    let tenant_slot = Cell::new(None);
    let stream_duration = Cell::new(Duration::ZERO);
    let answer = service_fn(|request| async {
        // A reload may have enabled TLS since the connection was opened.
        if !is_encrypted && tls.get().is_some() {
            return Ok(https::refuse_plain_http().map(Body::Buffered));
        }
        let reply = limit_streams(handle(context, request).await, &streams);
        if let Body::Stream(stream) = reply.body() {
            let reader = context.stream_reader.get();
            match TENANT_STREAMS.take(reader.and_then(|(_, caller)| caller.tenant.as_deref())) {
                Ok(slot) => tenant_slot.set(slot),
                Err(refusal) => return Ok(refuse_stream(refusal)),
            }
            // The slots already keep a tenant from occupying all connections with streams.
            context.place.set_authenticated();
            stream_duration.set(stream.max_duration());
        }
        Ok::<_, Infallible>(reply)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(client_stream::wrap(stream)), answer)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let outcome = tokio::select! {
        outcome = connection.as_mut() => outcome,
        () = sleep(LIFETIME) => {
            connection.as_mut().graceful_shutdown();
            let time_is_up = async {
                sleep(stream_duration.get() + LAST_RESPONSE_TIMEOUT).await;
                if let Some(deadline) = context.place.reply_deadline() {
                    sleep_until(deadline + LAST_RESPONSE_TIMEOUT).await;
                }
            };
            tokio::select! {
                outcome = connection => outcome,
                () = time_is_up => Ok(()),
            }
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "a connection to the admin address failed");
    }
}

/// Limits the number of event streams: assigns one of [`MAX_STREAMS`] permits to a response that streams events, or
/// replaces the response with an error if no permit is left.
fn limit_streams(mut reply: Reply, streams: &Arc<Semaphore>) -> Reply {
    if let Body::Stream(events) = reply.body_mut() {
        match streams.clone().try_acquire_owned() {
            Ok(permit) => events.permit = Some(permit),
            Err(_) => {
                let what = format!("limit of {MAX_STREAMS} event streams reached: close one first");
                return refuse_stream(reply::error(ErrorCode::Unavailable, &what));
            }
        }
    }
    reply
}

/// Makes a refusal close its connection, which is already registered as having a stream, and can't start a second one.
fn refuse_stream(mut refusal: Reply) -> Reply {
    let close = HeaderValue::from_static("close");
    refusal.headers_mut().insert(CONNECTION, close);
    refusal
}

/// Handles API requests that another node sends over `stream`. `caller` is an API client of the other node, or the
/// node itself.
pub async fn serve_node(stream: Box<dyn ByteStream>, caller: ApiCaller, startup: Rc<Startup>) {
    let caller = identity::caller(caller);
    let answer = service_fn(|request: Request<Incoming>| async {
        let reply = match (&caller, startup.admin()) {
            // A node asks its failover instance.
            (Ok(caller), Ok(admin))
                if request.uri().path() == "/metrics" && caller.may_read_metrics() =>
            {
                exposition::handle_for_parent(admin).await
            }
            (Ok(caller), Ok(admin)) => {
                dispatch::handle(admin.clone(), caller.clone(), request).await
            }
            (Ok(_), Err(starting)) => reply::error(ErrorCode::Unavailable, &starting),
            (Err(refusal), _) => reply::error(ErrorCode::Forbidden, refusal),
        };
        Ok::<_, Infallible>(reply)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), answer);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection for an API request of another node failed");
    }
}
