//! Authenticated connections by address, which are opened on demand.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{clock, metrics};
use kafka_protocol::protocol::Encodable;

use crate::{
    config::{Config, MAX_CALL_TIME, Sasl},
    connection::{Connection, TimeBudget},
    protocol::{
        api::{Api, Response},
        metadata::Address,
    },
    sasl,
};

/// Maximum duration of a call into the plugin, as a multiple of the option `timeout_ms`. With the defaults, a call
/// takes at most 40 s, which is within the 60 s after which Dunlin interrupts a connector (`limits.deadline`).
const TIMEOUTS_PER_CALL: u32 = 4;

/// Maximum number of connections. The host allows 256.
const MAX_CONNECTIONS: usize = 250;

/// Remainder of a throttle time that is ignored, because a pause may end slightly early.
const TIMER_TOLERANCE_MS: u128 = 10;

pub struct Pool {
    tls: bool,
    sasl: Option<Sasl>,
    client_id: String,
    pub budget: TimeBudget,
    connections: BTreeMap<Address, Connection>,
}

impl Pool {
    pub fn new(config: &Config, name: &str) -> Self {
        let client_id = config.client_id.clone();
        Pool {
            tls: config.tls,
            sasl: config.sasl.clone(),
            client_id: client_id.unwrap_or_else(|| format!("dunlin-{name}")),
            budget: TimeBudget {
                timeout: config.timeout(),
                ..TimeBudget::default()
            },
            connections: BTreeMap::new(),
        }
    }

    /// Starts the time limit of a call into the plugin.
    pub fn start_call(&mut self) {
        let limit = MAX_CALL_TIME.min(self.budget.timeout * TIMEOUTS_PER_CALL);
        self.budget.deadline = clock::monotonic() + limit;
    }

    /// Returns whether a broker supports a type of request.
    pub fn supports(&mut self, address: &Address, api: Api) -> Result<bool, String> {
        self.ensure_connection(address)?;
        self.with_connection(address, |it| Ok(it.supports(api)))
    }

    /// Sends a request. If this succeeds, the caller must call [`Pool::receive`] before it sends another request to the
    /// same address.
    pub fn send(
        &mut self,
        address: &Address,
        api: Api,
        request: &impl Encodable,
    ) -> Result<(), String> {
        let budget = self.budget;
        if budget.is_deadline_reached() {
            return Err(broker_error(
                address,
                &format!("cannot send {:?} request: timed out", api.key),
            ));
        }
        if self.throttle_time(address) > Duration::ZERO {
            self.with_connection(address, |it| it.pause(it.throttle_time(), budget))?;
        }
        self.ensure_connection(address)?;
        let throttled_ms = self.throttle_time(address).as_millis();
        if throttled_ms > TIMER_TOLERANCE_MS {
            let reason = format!("a quota is exceeded, waiting for another {throttled_ms} ms");
            return Err(broker_error(address, &reason));
        }
        self.with_connection(address, |it| it.send(api, budget, request))
    }

    /// Waits for the response to the request that was sent to an address.
    pub fn receive(&mut self, address: &Address) -> Result<Response, String> {
        let budget = self.budget;
        self.with_connection(address, |it| it.receive(budget))
    }

    /// Sends a request and waits for its response.
    pub fn call(
        &mut self,
        address: &Address,
        api: Api,
        request: &impl Encodable,
    ) -> Result<Response, String> {
        self.send(address, api, request)?;
        self.receive(address)
    }

    /// Sleeps for `time`. No request may be in progress. A plugin can only sleep by reading from a connection, so this
    /// returns at once if none is open.
    pub fn pause(&mut self, time: Duration) {
        self.connections
            .retain(|_, connection| connection.is_usable());
        if let Some(mut first) = self.connections.first_entry()
            && first.get_mut().pause(time, self.budget).is_err()
        {
            first.remove();
        }
    }

    /// Closes the connections to all addresses for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(&Address) -> bool) {
        self.connections.retain(|address, _| keep(address));
    }

    fn throttle_time(&self, address: &Address) -> Duration {
        let connection = self.connections.get(address);
        connection.map_or(Duration::ZERO, Connection::throttle_time)
    }

    fn ensure_connection(&mut self, address: &Address) -> Result<(), String> {
        let existing = self.connections.get_mut(address);
        if !existing.is_some_and(Connection::is_usable) {
            self.connections.remove(address);
            let connection = self
                .connect(address)
                .map_err(|error| broker_error(address, &error))?;
            self.connections.insert(address.clone(), connection);
        }
        Ok(())
    }

    fn connect(&self, address: &Address) -> Result<Connection, String> {
        if self.connections.len() >= MAX_CONNECTIONS {
            return Err(format!(
                "the plugin supports at most {MAX_CONNECTIONS} brokers"
            ));
        }
        let mut connection = Connection::open(address, self.tls, &self.client_id, self.budget)?;
        if let Some(settings) = &self.sasl {
            sasl::authenticate(&mut connection, settings, self.budget)
                .map_err(|error| format!("cannot authenticate: {error}"))?;
        }
        metrics::add("connections_opened", 1);
        Ok(connection)
    }

    /// Runs an operation on a connection, and closes the connection if it fails.
    fn with_connection<T>(
        &mut self,
        address: &Address,
        operation: impl FnOnce(&mut Connection) -> Result<T, String>,
    ) -> Result<T, String> {
        let connection = self.connections.get_mut(address);
        let result = connection.map_or_else(|| Err("not connected".into()), operation);
        result.map_err(|error| {
            self.connections.remove(address);
            broker_error(address, &error)
        })
    }
}

fn broker_error(address: &Address, error: &str) -> String {
    format!("Kafka broker {address}: {error}")
}
