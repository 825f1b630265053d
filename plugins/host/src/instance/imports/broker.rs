//! Import `broker`: publishes messages, disconnects clients and invalidates cached answers.

use std::{sync::atomic::Ordering, time::Instant};

use dunlin_topic::TopicName;

use crate::{
    bindings::dunlin::plugin::{broker::Host, types::Qos as ContractQos},
    instance::state::InstanceState,
    qos::codec_qos,
};

impl Host for InstanceState {
    fn publish(
        &mut self,
        topic: String,
        payload: Vec<u8>,
        qos: ContractQos,
        retain: bool,
    ) -> wasmtime::Result<Result<(), String>> {
        self.call.check_serving()?;
        // Derived messages need no rate limit: the publisher of the original message waits for
        // them, which provides backpressure.
        let is_derived = self.effects.derived.is_some();
        if !is_derived && !self.try_pass_broker_limit() {
            return Ok(Err("limit of 100 calls per second exceeded".into()));
        }
        match TopicName::new(&topic) {
            Err(error) => return Ok(Err(error.to_string())),
            Ok(_) if is_derived && topic.starts_with("$sparkplug/") => {}
            Ok(name) if name.is_system() => {
                return Ok(Err(
                    "topics that start with $ are reserved for the broker".into()
                ));
            }
            Ok(_) => {}
        }
        let qos = codec_qos(qos);
        Ok(self.effects.publish(topic, payload, qos, retain))
    }

    fn disconnect(&mut self, client_id: String) -> wasmtime::Result<()> {
        self.call.check_serving()?;
        if self.try_pass_broker_limit() {
            self.effects.disconnect(client_id);
        }
        Ok(())
    }

    fn invalidate(&mut self) -> wasmtime::Result<()> {
        self.call.check_serving()?;
        if self.try_pass_broker_limit() {
            self.context
                .decision_cache_epoch
                .fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl InstanceState {
    /// Applies the rate limit for all functions of the interface.
    fn try_pass_broker_limit(&self) -> bool {
        self.context.broker_limit.try_acquire(Instant::now())
    }
}
