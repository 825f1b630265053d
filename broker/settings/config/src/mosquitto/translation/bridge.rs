//! Bridge that is being read from a mosquitto.conf.

use std::path::Path;
use std::sync::Arc;

use crate::mosquitto::lines::Line;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::tree::{Node, Value};

/// Bridge that is being read from a mosquitto.conf. Further lines can add settings.
#[derive(Clone, Debug)]
pub struct BridgeDraft {
    /// Table with the keys of the bridge, as in `[[bridges]]`.
    pub node: Node,
    /// Name in the `connection` line. May contain characters that Dunlin does not allow.
    original_name: String,
    /// Configuration file that contains the `connection` line of the bridge.
    pub file: Arc<Path>,
    /// Addresses of the remote broker.
    pub addresses: Vec<Node>,
    /// Topics to forward.
    pub topics: Vec<Node>,
    /// Files and directories with certificate authorities.
    pub authorities: Vec<Node>,
    /// Whether the certificate authorities of the operating system are trusted.
    pub system_authorities: bool,
    /// Value of `cleansession`, which is also the default of `local_cleansession`.
    pub clean: Option<Node>,
}

impl BridgeDraft {
    /// Creates a bridge with Mosquitto's default settings.
    pub fn new(original_name: &str, line: &Line) -> BridgeDraft {
        let mut draft = BridgeDraft {
            node: line.node(Value::Table(Vec::new())),
            original_name: original_name.into(),
            file: line.file.clone(),
            addresses: Vec::new(),
            topics: Vec::new(),
            authorities: Vec::new(),
            system_authorities: false,
            clean: None,
        };
        draft.set_value("name", Value::Text(valid_name(original_name)));
        // Mosquitto's bridges use MQTT 3.1.1 by default.
        draft.set_value("protocol_version", Value::Text("3.1.1".into()));
        draft
    }

    /// Sets a key of the bridge.
    pub fn set(&mut self, key: &str, node: Node) {
        self.node.set(key, node);
    }

    /// Sets a key of the bridge, with the `connection` line as its origin.
    fn set_value(&mut self, key: &str, value: Value) {
        let origin = self.node.origin.clone();
        self.set(key, Node { value, origin });
    }

    /// Returns the table with all settings of the bridge.
    ///
    /// # Errors
    /// The bridge has TLS settings but no certificate authorities. Mosquitto would connect without
    /// encryption.
    pub fn finish(mut self) -> Result<Node, Diagnostic> {
        for (key, nodes) in [
            ("addresses", std::mem::take(&mut self.addresses)),
            ("topics", std::mem::take(&mut self.topics)),
        ] {
            if !nodes.is_empty() {
                self.set_value(key, Value::List(nodes));
            }
        }
        if let Some(clean) = self.clean.take() {
            if self.node.get("local_clean_session").is_none() {
                self.set("local_clean_session", clean.clone());
            }
            self.set("clean_session", clean);
        }
        if self.node.get("remote_clientid").is_none() {
            // Uses the same client ID as Mosquitto. With a new one, the old session would remain on
            // the remote broker and queue messages that no client ever receives.
            let name = Value::Text(self.original_name.clone());
            self.set_value("mosquitto_name", name);
        }
        if self.system_authorities || !self.authorities.is_empty() {
            let authorities = std::mem::take(&mut self.authorities);
            self.set_value("tls.authorities", Value::List(authorities));
        } else if let Some(tls) = self.node.get("tls") {
            let text = "needs bridge_cafile or bridge_capath, the authorities that sign the remote \
                        broker's certificate; without them the connection would not be encrypted";
            return Err(Diagnostic::at(tls.origin.clone(), text));
        }
        Ok(self.node)
    }
}

/// Returns Mosquitto's default `remote_clientid` for the bridge with this name.
pub fn default_client_id(name: &str) -> String {
    format!("{}.{name}", dunlin_os::machine::hostname())
}

/// Replaces characters that Dunlin does not allow in bridge names, because the names are part of
/// client IDs and topics.
pub fn valid_name(name: &str) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    name.replace(|c| !fits(c), "_")
}
