//! Protocol versions of older brokers, which current Kafka still accepts.

use std::{io::Read, net::TcpStream, time::Duration};

use dunlin_sdk::{
    mock::{self, Peer},
    tcp,
};
use serde_json::json;

use crate::{
    client::{Client, message, payloads},
    server::Server,
};

/// API keys with the oldest version that the plugin supports.
const OLDEST: [(u8, u8); 9] = [
    (0, 3),
    (1, 4),
    (2, 2),
    (3, 4),
    (8, 3),
    (9, 3),
    (10, 1),
    (22, 0),
    (36, 0),
];

/// Connection that lowers the newest versions in the ApiVersions response to `step` above the oldest ones.
struct Downgrade {
    stream: TcpStream,
    step: u8,
    response: Vec<u8>,
}

impl Peer for Downgrade {
    fn write(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), tcp::Error> {
        self.stream.write(bytes, timeout)?;
        if bytes[4..6] == [0, 18] {
            let mut header = [0; 14];
            self.stream.read_exact(&mut header)?;
            let mut ranges = vec![[0; 6]; header[13].into()];
            self.stream.read_exact(ranges.as_flattened_mut())?;
            for range in &mut ranges {
                if let Some((_, oldest)) = OLDEST.iter().find(|api| api.0 == range[1]) {
                    range[5] = range[5].min(oldest + self.step);
                }
            }
            self.response = [&header, ranges.as_flattened()].concat();
        }
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        if self.response.is_empty() {
            return Peer::read(&mut self.stream, max_bytes, timeout);
        }
        Ok(self
            .response
            .drain(..max_bytes.min(self.response.len()))
            .collect())
    }
}

pub fn each_supported_version_works(server: &Server) {
    // Fetch has the most versions, from 4 to 11.
    for step in 0..8 {
        mock::tcp(move |host, port| {
            let (stream, response) = (TcpStream::connect((host, port))?, Vec::new());
            Ok(Box::new(Downgrade {
                stream,
                step,
                response,
            }))
        });
        let topic = format!("versions-{step}");
        server.create_topic(&topic, &[&[1], &[1]], &[]);
        drop(Client::consumer(server, &topic, json!({})));
        let sasl = json!({"mechanism": "PLAIN", "username": "dunlin", "password": "secret"});
        let config = json!({"brokers": [server.sasl_address()], "sasl": sasl, "topic": topic});
        Client::producer(server, config).send([message("a", "1"), message("a", "2")]);
        for expected in ["1", "2"] {
            let messages = Client::consumer(server, &topic, json!({})).receive(1);
            assert_eq!(payloads(&messages), [expected], "step {step}");
        }
    }
}
