//! Plugin classes.

use strum::{Display, IntoStaticStr, VariantArray};

/// Class of a plugin. Determines when and how it is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum PluginClass {
    /// Authenticates clients. Runs on blocking threads and may wait for the network.
    Auth,
    /// Authorizes publishing, subscribing and receiving. Runs inline on worker threads.
    Acl,
    /// Passes, changes or drops published messages. Runs inline on worker threads.
    Filter,
    /// Maps messages that pass through a bridge. Runs inline on the thread of the bridge.
    Bridge,
    /// Exchanges messages with a remote system. Each instance has its own thread and may wait for
    /// the network.
    Connector,
}

impl PluginClass {
    /// All plugin classes.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name for logs and metrics, which is also the name of the exported interface.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the name of the plugin class's WIT world in `sdk/wit`.
    pub fn world(self) -> &'static str {
        match self {
            Self::Auth => "auth-plugin",
            Self::Acl => "acl-plugin",
            Self::Filter => "filter-plugin",
            Self::Bridge => "bridge-plugin",
            Self::Connector => "connector-plugin",
        }
    }

    /// Returns whether plugins of this class run inline, which means on the calling thread.
    pub(crate) fn runs_on_calling_thread(self) -> bool {
        !matches!(self, Self::Auth | Self::Connector)
    }

    /// Returns whether plugins of this class may import an interface of the plugin API.
    pub(crate) fn may_import(self, interface: &str) -> bool {
        match interface {
            "types" | "log" | "metrics" | "clock" | "random" | "crypto" => true,
            "broker" => self != Self::Connector,
            "http" | "tcp" => matches!(self, Self::Auth | Self::Connector),
            "client-certificate" => self == Self::Auth,
            "metadata" => self == Self::Connector,
            "sparkplug" => matches!(self, Self::Filter | Self::Bridge | Self::Connector),
            _ => false,
        }
    }
}
