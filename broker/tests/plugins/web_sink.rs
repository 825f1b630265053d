//! Web server that accepts the requests of webhooks and of the connector `influx`.

use std::sync::mpsc;
use std::time::Duration;

use dunlin_testkit::http::{HttpServer, ServerAction, response};

use crate::dist;

pub struct WebSink {
    pub origin: String,
    bodies: mpsc::Receiver<String>,
}

impl WebSink {
    pub fn start() -> Self {
        let (sender, bodies) = mpsc::channel();
        let server = HttpServer::start(move |request| {
            // The test may be over.
            let _ = sender.send(String::from_utf8_lossy(&request.body).into_owned());
            ServerAction::Send(response("204 No Content", "", ""))
        });
        let origin = format!("http://{}", server.detach());
        WebSink { origin, bodies }
    }

    /// Returns the configuration of a webhook with further keys.
    pub fn webhook(&self, name: &str, keys: &str) -> String {
        format!(
            "[[webhooks]]\nname = '{name}'\nurl = '{}'\n{keys}\n",
            self.origin
        )
    }

    /// Returns the configuration of a connector with further keys.
    pub fn connector(&self, keys: &str) -> String {
        let (origin, path) = (&self.origin, dist("influx"));
        format!(
            "[[connectors]]\nname = 'db'\npath = {path:?}\ngrants.http = ['{origin}']\n\
             config.url = '{origin}'\nconfig.database = 'test'\nconfig.measurement = 'm'\n{keys}\n"
        )
    }

    /// Returns the next bodies, once they contain all parts.
    pub fn expect(&self, parts: &[&str]) -> String {
        let mut received = String::new();
        while !parts.iter().all(|it| received.contains(it)) {
            received += &self
                .bodies
                .recv_timeout(Duration::from_secs(60))
                .expect(&received);
        }
        received
    }
}
