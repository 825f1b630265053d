use std::net::TcpStream;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use dunlin_runtime::EmbeddedBroker;
use dunlin_testkit::{Dial, dial};
use tempfile::TempDir;

/// Access rules for a broker with the setting `access.acl_file = "acl"`.
const ACL: &str = "topic readwrite allowed\ntopic readwrite allowed/#\ntopic read readable\n";

/// A broker in this process, with one local listener and a store on disk.
pub struct Broker {
    embedded: EmbeddedBroker,
    _directory: TempDir,
}

impl Broker {
    /// Returns a broker without additional settings, shared by several tests. They must use unique client IDs and
    /// topics. The broker stops when the last test drops it.
    pub fn shared() -> Arc<Broker> {
        static SHARED: Mutex<Weak<Broker>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let broker = Arc::new(Broker::start("", ""));
            *shared = Arc::downgrade(&broker);
            broker
        })
    }

    /// Starts a broker with additional settings, and with additional settings of its listener.
    pub fn start(settings: &str, listener: &str) -> Broker {
        let directory = TempDir::new().expect("a directory");
        let workers = if settings.contains("workers") {
            ""
        } else {
            "workers = 2\n"
        };
        let (acl, data) = (directory.path().join("acl"), directory.path().join("data"));
        std::fs::write(&acl, ACL).expect("a file");
        let settings = settings.replace("\"acl\"", &format!("{acl:?}"));
        let config = format!(
            "{workers}data_dir = {data:?}\n{settings}\n[[listeners]]\naddress = \"127.0.0.1:0\"\n{listener}\n"
        );
        Broker {
            embedded: EmbeddedBroker::start(&config).expect("the broker starts"),
            _directory: directory,
        }
    }
}

impl Dial for Broker {
    fn dial(&self) -> TcpStream {
        dial(self.embedded.address())
    }
}
