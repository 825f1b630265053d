//! TLS configuration of the admin address, which a reload replaces.

use std::cell::RefCell;
use std::rc::Rc;

use dunlin_net::Tls;

/// Certificate and key for new connections to the admin address. Clones share them.
#[derive(Clone, Default)]
pub struct AdminTls(Rc<RefCell<Option<Rc<Tls>>>>);

impl AdminTls {
    /// Replaces certificate and key. With `None`, new connections use plain HTTP.
    pub fn set(&self, tls: Option<Tls>) {
        self.0.replace(tls.map(Rc::new));
    }

    pub(crate) fn get(&self) -> Option<Rc<Tls>> {
        self.0.borrow().clone()
    }
}
