//! Keeps the address of a client up to date when its QUIC connection moves.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use dunlin_auth::PrincipalDetails;
use dunlin_net::Protocol;
use dunlin_router::Router;
use dunlin_router::ports::Urgency;
use dunlin_session::Failure;

use crate::address_change::AddressChange;
use crate::admission::bans::BanSubject;
use crate::client::Client;
use crate::connection::Connection;

/// Applies the new IP address of a QUIC client, if it has changed. Otherwise, registers the task to be woken when it
/// changes. The QUIC driver runs on the same thread, so the address can't change during the rest of this poll.
///
/// # Errors
/// The client may not use its new address.
#[inline]
pub(crate) fn follow_address(
    connection: &mut Connection,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    if connection.client.protocol == Protocol::Quic
        && let Poll::Ready(to) = connection.socket.stream.poll_address_change(context)
    {
        return move_client(connection, to);
    }
    Ok(())
}

#[cold]
fn move_client(connection: &mut Connection, to: SocketAddr) -> Result<(), Failure> {
    let Connection {
        client,
        admission,
        worker,
        ..
    } = connection;
    let before = client.session.client_info();
    let change = AddressChange {
        client: BanSubject {
            address: Some(to.ip()),
            ..BanSubject::of_session(&client.session.client_id, &before)
        },
        from: before.address(),
        to,
        was_local: before.is_local,
    };
    // The session gets the address before the bans are checked, so that a ban added in between finds the client.
    client.session.update_client_info(|info| {
        (info.address, info.is_local) = (Some((to.ip(), to.port())), change.is_local());
    });
    let outcome = change.apply(admission, &client.listener, worker);
    if !change.is_same_host() {
        update_details(client, to, &worker.router);
    }
    outcome
}

/// Updates the address that plugins see, and discards their decisions for the previous address.
fn update_details(client: &mut Client, address: SocketAddr, router: &Router) {
    let Some(details) = client.permissions.principal.details() else {
        return;
    };
    let details = PrincipalDetails {
        address: Some(address),
        attributes: details.attributes.clone(),
        rules: details.rules.clone(),
        listener: details.listener.clone(),
    };
    if let Some(change) = client.replace_details(details) {
        router.record(&[change], Urgency::Later);
    }
}
