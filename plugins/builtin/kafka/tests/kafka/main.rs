//! Tests against Apache Kafka, with kcat as an independent client.
//!
//! Kafka takes seconds to start, so one test runs all scenarios, each in a thread with its name.
#![allow(clippy::unwrap_used)]

use std::thread;

mod changed_logs;
mod client;
mod consume;
mod failures;
mod produce;
mod server;
mod versions;

use server::Server;

macro_rules! in_parallel {
    ($server:expr, [$($scenario:path),* $(,)?]) => {
        thread::scope(|scope| {
            $(thread::Builder::new().name(stringify!($scenario).into()).spawn_scoped(scope, || {
                client::real_network();
                $scenario($server);
            }).unwrap();)*
        })
    };
}

#[test]
fn connector_works_with_apache_kafka() {
    let mut server = Server::start(None);
    in_parallel!(
        &server,
        [
            produce::templates_fill_all_parts_of_a_record,
            produce::payloads_arrive_unchanged_with_each_codec,
            produce::keys_get_the_partitions_of_other_clients,
            produce::refused_records_do_not_affect_others,
            produce::old_messages_get_the_current_time,
            produce::sasl_works_beyond_the_session_lifetime,
            failures::lost_response_causes_no_duplicates,
        ]
    );
    in_parallel!(
        &server,
        [
            consume::records_become_messages,
            consume::each_codec_is_read,
            consume::only_committed_messages_are_not_repeated,
            consume::latest_loses_nothing_after_the_first_start,
            consume::deleted_records_are_skipped,
            consume::aborted_transactions_are_skipped,
            changed_logs::a_topic_that_is_created_again_is_read_from_its_beginning,
            versions::each_supported_version_works,
        ]
    );
    let consumer = changed_logs::lose_records_at_the_next_crash(&server);
    failures::killed_broker_causes_no_loss_and_no_duplicates(&mut server);
    changed_logs::records_at_the_offsets_of_lost_ones_are_read(&server, consumer);
    failures::leader_change_causes_no_loss_and_no_duplicates(&server);
}
