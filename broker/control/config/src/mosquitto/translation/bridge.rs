//! Bridge that is being read from a mosquitto.conf.

use std::path::Path;
use std::sync::Arc;

use crate::mosquitto::lines::Line;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::tree::{Node, Origin, Value};

/// Bridge that is being read from a mosquitto.conf. Further lines can add settings.
#[derive(Clone, Debug)]
pub struct BridgeDraft {
    /// Table with the keys of the bridge, as in `[[bridges]]`.
    pub node: Node,
    /// Name in the `connection` line. May contain characters that Dunlin does not allow.
    original_name: String,
    /// Configuration file that contains the `connection` line of the bridge.
    pub file: Arc<Path>,
    origin: Origin,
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
            origin: line.origin(),
            addresses: Vec::new(),
            topics: Vec::new(),
            authorities: Vec::new(),
            system_authorities: false,
            clean: None,
        };
        draft.set("name", draft.text_node(&valid_name(original_name)));
        // Mosquitto's bridges use MQTT 3.1.1 by default.
        draft.set("protocol_version", draft.text_node("3.1.1"));
        draft
    }

    /// Sets a key of the bridge.
    pub fn set(&mut self, key: &str, node: Node) {
        self.node.set(key, node);
    }

    fn text_node(&self, text: &str) -> Node {
        self.config_node_at_bridge_origin(Value::Text(text.into()))
    }

    fn config_node_at_bridge_origin(&self, value: Value) -> Node {
        Node {
            value,
            origin: self.origin.clone(),
        }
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
                self.set(key, self.config_node_at_bridge_origin(Value::List(nodes)));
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
            let name = self.text_node(&self.original_name);
            self.set("mosquitto_name", name);
        }
        if self.system_authorities || !self.authorities.is_empty() {
            let authorities = std::mem::take(&mut self.authorities);
            self.set(
                "tls.authorities",
                self.config_node_at_bridge_origin(Value::List(authorities)),
            );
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
