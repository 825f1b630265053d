//! Return of a relayed client to the node that it has connected to.

use crate::connect::connecting::ConnectingClient;
use crate::output::socket::close;

impl ConnectingClient {
    /// Closes the relay without a CONNACK, so that the relaying node looks for the session again. The client doesn't
    /// notice that, so it is not a refusal.
    pub async fn send_back(self) {
        close(self.stream, self.peer.protocol, std::iter::empty::<&[u8]>()).await;
    }
}
