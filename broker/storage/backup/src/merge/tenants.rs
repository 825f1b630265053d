//! Finds the tenants whose messages wait in queues outside the tenants, such as a stream of `$tenant/+/events`.

use std::collections::BTreeSet;

use dunlin_router::is_feed_client_id;
use dunlin_session::Message;
use dunlin_topic::tenant;

use super::backlogs::PageFiles;
use super::scan::Scan;
use super::sessions::{SelectedSession, Sessions};
use crate::error::MergeError;
use crate::source::Source;

/// Returns whether a declared queue or stream takes messages of tenants.
pub(super) fn have_tenant_feeds(sessions: &Sessions<'_>) -> bool {
    let mut all = sessions.list.iter();
    all.any(|session| {
        is_feed_client_id(&session.record.client_id) && subscribes_to_tenant_topics(session)
    })
}

/// Returns the tenants of queued messages. Reads the sessions of all parts, so that each part gets the same result.
pub(super) fn find_tenants_with_queued_messages(
    sources: &[Source],
    scans: &[Scan],
    sessions: &Sessions<'_>,
) -> Result<BTreeSet<String>, MergeError> {
    let mut names = BTreeSet::new();
    let mut add = |message: &Message| names.extend(tenant::of(message.topic()).map(str::to_owned));
    let have_feeds = have_tenant_feeds(sessions);
    for session in &sessions.list {
        let record = session.record;
        // The session that stores a queue's dead letters has no subscriptions, so they can't reveal whether it holds
        // messages of tenants. If any queue or stream subscribes to tenant topics, search the sessions of all queues
        // and streams.
        let may_have_dead_letters = have_feeds && is_feed_client_id(&record.client_id);
        if !subscribes_to_tenant_topics(session) && !may_have_dead_letters {
            continue;
        }
        let state = &scans[session.source].state;
        for message in record
            .entries()
            .filter_map(|entry| state.message(entry.message?))
        {
            add(message);
        }
        let mut files = PageFiles::new(&sources[session.source]);
        for page in record.pages() {
            for entry in files.read(page)?.iter().flatten() {
                add(&entry.message);
            }
        }
    }
    Ok(names)
}

/// Returns whether a session that belongs to no tenant has a normal or shared subscription to the topics of tenants.
fn subscribes_to_tenant_topics(session: &SelectedSession<'_>) -> bool {
    let mut subscriptions = session.record.subscriptions.iter();
    tenant::of(&session.record.client_id).is_none()
        && subscriptions.any(|(filter, _)| filter.contains(tenant::PREFIX))
}
