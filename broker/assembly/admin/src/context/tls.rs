//! TLS configuration of the admin address, which a reload replaces.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use dunlin_net::Tls;

/// Certificate and key for new connections to the admin address. Clones share them.
#[derive(Clone, Default)]
pub struct AdminTls(Arc<ArcSwapOption<Tls>>);

impl AdminTls {
    /// Replaces certificate and key. With `None`, new connections use plain HTTP.
    pub fn set(&self, tls: Option<Tls>) {
        self.0.store(tls.map(Arc::new));
    }

    pub(crate) fn get(&self) -> Option<Arc<Tls>> {
        self.0.load_full()
    }
}
