//! Checks of a connector that involve several keys. Its plugin is checked when it is loaded.

use dunlin_topic::{Subscription, TopicFilter};

use super::config::ConnectorConfig;
use crate::plugin_path;
use crate::remote_systems::foreign_placeholders;
use crate::schema::checker::Checker;

pub fn check(connector: &ConnectorConfig, path: &str, checker: &mut Checker<'_>) {
    plugin_path::check(&connector.path, connector.sha256.is_some(), path, checker);
    checker.check_file(&format!("{path}.cases"), connector.cases.as_deref());
    check_topics(connector, path, checker);
    foreign_placeholders::check_table(&connector.config, &format!("{path}.config"), checker);
    connector.tls.check(&format!("{path}.tls"), checker);
}

fn check_topics(connector: &ConnectorConfig, path: &str, checker: &mut Checker<'_>) {
    let receives = !connector.incoming_topics.is_empty();
    if connector.topics.is_empty() && !receives {
        let text = "is missing; set topics to send messages, or incoming_topics to receive them";
        checker.report_error(&format!("{path}.topics"), text);
    }
    for (at, filter) in connector.topics.iter().enumerate() {
        let key = format!("{path}.topics[{at}]");
        match Subscription::new(filter) {
            Err(error) => checker.report_error(&key, &error.to_string()),
            Ok(subscription) if receives && subscription.share.is_some() => {
                let text = "cannot be a shared subscription, because the connector has incoming_topics \
                            and would get its own messages back";
                checker.report_error(&key, text);
            }
            Ok(_) => {}
        }
    }
    for (at, filter) in connector.incoming_topics.iter().enumerate() {
        if let Err(error) = TopicFilter::new(filter) {
            checker.report_error(&format!("{path}.incoming_topics[{at}]"), &error.to_string());
        }
    }
}
