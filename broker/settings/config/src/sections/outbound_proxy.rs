//! Settings of the HTTP proxy for outgoing connections.

use std::path::Path;

use dunlin_net::client::{Authority, DirectHosts, OutboundProxy};

use crate::schema::checker::Checker;
use crate::schema::declare::section;
use crate::schema::scalar::Scalar;
use crate::schema::secret_source::SecretSource;
use crate::schema::text_file::SecretError;
use crate::schema::tree::{Secret, Value};

section! {
    /// HTTP proxy through which bridges, webhooks, connectors, plugins and the sign-in reach other
    /// systems.
    pub struct OutboundProxyConfig {
        /// Host and port of an HTTP proxy that allows the method CONNECT. Without one, all
        /// connections are direct. Environment variables such as `HTTPS_PROXY` have no effect.
        pub address: Option<Authority> = None,
        /// User name for Basic authentication at the proxy.
        pub username: Option<String> = None,
        /// Password for Basic authentication at the proxy.
        pub password: Option<SecretSource> = None,
        /// Hosts that are reached directly. Addresses and ranges only match hosts that are written
        /// as an address.
        pub no_proxy: Vec<DirectHosts> = Vec::new(),
        /// Whether connections to `localhost` and loopback addresses use the proxy, too. They then
        /// end on the proxy's machine.
        pub include_loopback: bool = false,
    }
}

impl OutboundProxyConfig {
    /// Returns the proxy with its password, or `None` if there is no proxy.
    ///
    /// # Errors
    /// The file or environment variable with the password cannot be read.
    pub fn resolve(&self) -> Result<Option<OutboundProxy>, SecretError> {
        let Some(address) = &self.address else {
            return Ok(None);
        };
        let proxy = OutboundProxy::new(address.clone())
            .with_exceptions(self.no_proxy.clone(), self.include_loopback);
        let Some(username) = &self.username else {
            return Ok(Some(proxy));
        };
        let password = self
            .password
            .as_ref()
            .map(SecretSource::resolve)
            .transpose();
        let password = password
            .map_err(|error| SecretError::Key("outbound_proxy.password".into(), error.into()))?;
        Ok(Some(proxy.with_login(
            username,
            password.as_ref().map_or("", Secret::reveal),
        )))
    }

    /// Returns the file with the password, if there is one.
    pub(crate) fn password_file(&self) -> Option<&Path> {
        self.password.as_ref()?.file()
    }

    /// Reports missing and contradicting keys.
    pub(crate) fn check(&self, checker: &mut Checker<'_>) {
        if self.address.is_none() && *self != Self::default() {
            let text =
                "has no `address`, so all connections are direct; set it, or remove the table";
            checker.report_warning("outbound_proxy", text);
        }
        match &self.username {
            None if self.password.is_some() => {
                checker.report_error("outbound_proxy.password", "needs `outbound_proxy.username`");
            }
            Some(name) if name.contains(':') => {
                let text =
                    "must not contain a colon; put the password into `outbound_proxy.password`";
                checker.report_error("outbound_proxy.username", text);
            }
            _ => {}
        }
        checker.check_file("outbound_proxy.password", self.password_file());
    }
}

impl Scalar for Authority {
    const EXPECTED: &'static str = "an address without user name and password, such as \"proxy.example:3128\" or \"http://10.0.0.1:8080\"";
    const WORD_FOR_NONE: Option<&'static str> = Some("");
    // Other programs accept a password in the URL of a proxy.
    const IS_SECRET: bool = true;

    fn from_text(text: &str) -> Option<Self> {
        Authority::of_proxy(text)
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

impl Scalar for DirectHosts {
    const EXPECTED: &'static str = "a host, domain or range without a port, such as \"db.example\", \"*.corp.example\" or \"10.0.0.0/8\"";

    fn from_text(text: &str) -> Option<Self> {
        DirectHosts::parse(text)
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}
