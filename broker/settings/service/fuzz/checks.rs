//! Properties that hold for any bytes at the start of a stream. Checked by the fuzz target, and by a test with the seed
//! corpus.

use std::future::ready;

use dunlin_service::{BackupReply, Call, Request};
use tokio::io::{empty, join, sink};
use tokio::runtime::Builder;

/// Checks that no request or reply causes a panic, and that an accepted request survives being sent again.
pub fn request(input: &[u8]) {
    let runtime = Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        let Ok((request, mut call)) = Call::accept(join(input, sink())).await else {
            return;
        };
        let _ = call.receive::<BackupReply>().await;

        let stream = ready(Ok(join(empty(), Vec::new())));
        let sent = Call::open(stream, &request, u16::MAX).await;
        let (_, bytes) = sent.expect("a vector has room").into_stream().into_inner();
        let received = Call::accept(join(&bytes[..], sink())).await;
        assert_eq!(received.expect("a request").0, request);

        if let Request::Relay { client } | Request::RelayWithDetails { client, .. } = request {
            let _ = client.into_client(None);
        }
    });
}
