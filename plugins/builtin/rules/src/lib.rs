//! Plugin that creates messages from those that meet a condition on topic and payload.
//!
//! As a filter, it publishes the results in addition to the original. As the `map` of a remote system, it replaces the
//! original with them. Rules only see originals, so they can't loop. Start reading at `rule.rs`.
#![forbid(unsafe_code)]

use dunlin_sdk::{
    Bridge, Client, Filter, Import, Manifest, Mapped, Message, Plugin, Verdict, bridge,
};
use serde::Deserialize;

mod config;
mod events;
mod filter;
mod map;
mod rule;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rules {
    #[serde(rename = "rules")]
    unparsed: Vec<config::RuleConfig>,
    #[serde(skip)]
    rules: Vec<rule::Rule>,
    #[serde(skip)]
    failures: filter::LastFailureLogTimeByRule,
}

impl Plugin for Rules {
    fn describe() -> Manifest {
        Manifest::new("rules", env!("CARGO_PKG_VERSION"))
            .topics(["#"])
            .configures_topics()
            .observed_topics(["#", "$SYS/#"])
            .needs([Import::Broker])
            .uses_client_topics()
            .derives_messages()
            .schema(include_str!("../schema.json"))
    }

    fn configure(mut self) -> Result<Self, String> {
        for (index, rule) in self.unparsed.drain(..).enumerate() {
            let rule = rule
                .parse()
                .map_err(|error| format!("rules[{index}].{error}"))?;
            self.rules.push(rule);
        }
        Ok(self)
    }
}

impl Filter for Rules {
    fn configured_topics(&self) -> Vec<String> {
        let local = self.rules.iter().filter(|rule| rule.direction.is_none());
        local.map(|rule| rule.filter.clone()).collect()
    }

    fn on_publish(&mut self, client: &Client, message: &Message) -> Verdict {
        filter::publish_rule_results(&self.rules, client, message, &mut self.failures);
        Verdict::Pass
    }
}

impl Bridge for Rules {
    fn egress_all(&mut self, _: &str, batch: Vec<bridge::Message>) -> Result<Vec<Mapped>, String> {
        map::map(&self.rules, rule::Direction::Out, &batch)
    }

    fn ingress_all(&mut self, _: &str, batch: Vec<bridge::Message>) -> Result<Vec<Mapped>, String> {
        map::map(&self.rules, rule::Direction::In, &batch)
    }
}

dunlin_sdk::filter_bridge!(Rules);

#[cfg(test)]
mod tests;
