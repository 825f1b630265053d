//! Checks of declared queues and streams.

use std::collections::BTreeSet;

use crate::broker::{Config, StoreKind};
use crate::schema::checker::Checker;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    let queues = (config.queues.iter().enumerate())
        .map(|(at, it)| (format!("queues[{at}]"), it.definition()));
    let streams = (config.streams.iter().enumerate())
        .map(|(at, it)| (format!("streams[{at}]"), it.definition()));
    let mut names = BTreeSet::new();
    for (path, definition) in queues.chain(streams) {
        match definition {
            Err(error) => checker.report_error(&format!("{path}.{}", error.key), &error.problem),
            Ok(_) if config.store == StoreKind::Memory => {
                checker.report_error(&path, "keeps its messages on disk; set `store = \"disk\"`");
            }
            Ok(definition) if !names.insert(definition.id.clone()) => {
                checker.report_error(
                    &format!("{path}.name"),
                    "is used twice; choose another name",
                );
            }
            Ok(definition) => {
                for warning in definition.topic_warnings() {
                    checker.report_warning(&format!("{path}.topics"), &warning);
                }
                if let Some(warning) = definition.key_warning() {
                    checker.report_warning(&format!("{path}.partitions"), &warning);
                }
            }
        }
    }
}
