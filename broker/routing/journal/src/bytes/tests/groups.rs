use super::*;

/// Prefix with the shared subscription [`GROUP`].
pub(super) const PREFIX: &str = "2401ac02";
const GROUP: Option<NonZeroU32> = NonZeroU32::new(300);

fn encoded(change: &Change<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    change.write(&mut bytes);
    bytes
}

/// Returns the shared subscription of one entry of a change.
fn group_of<'c>(change: &'c mut Change<'_>) -> Option<&'c mut Option<NonZeroU32>> {
    Some(match change {
        Change::Published { queued, .. } | Change::Enqueued { queued, .. } => {
            &mut queued.to_mut().first_mut()?.entry.group
        }
        Change::SessionSnapshot { record, .. } => &mut record.to_mut().queue[1].group,
        Change::PageLoaded { entries, .. } => &mut entries[0].group,
        Change::Sent { entry, .. } | Change::Dequeued { entry, .. } => &mut entry.group,
        _ => return None,
    })
}

#[test]
fn shared_subscriptions_precede_their_change() {
    for (mut change, _) in changes().into_iter().chain(backlogs::changes_of_backlogs()) {
        let Some(group) = group_of(&mut change) else {
            continue;
        };
        *group = GROUP;
        let bytes = encoded(&change);
        assert!(hex(&bytes).starts_with(PREFIX), "{change:?}");
        let read = Change::read(&mut RecordReader(&bytes), &mut Vec::new()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{change:?}"));

        let without_prefix = &bytes[PREFIX.len() / 2..];
        let read = Change::read(&mut RecordReader(without_prefix), &mut Vec::new()).unwrap();
        *group_of(&mut change).unwrap() = Some(dunlin_session::Delivery::UNKNOWN_GROUP);
        assert_eq!(format!("{read:?}"), format!("{change:?}"));
    }
}

#[test]
fn a_key_is_marked_as_shared() {
    let session = SessionId::new(0, 200);
    let entry = EntryKey {
        message: MessageId::from_u64(6),
        group: GROUP,
    };
    let bytes = encoded(&Change::Dequeued { session, entry });
    assert_eq!(hex(&bytes), format!("{PREFIX}0fc8010601"));
}

#[test]
fn entries_for_backlogs_have_their_own_prefix() {
    let mut both = [queued(), queued()].concat();
    both[0].entry.state = DeliveryState::Deferred;
    both[0].entry.group = GROUP;
    both[1].entry.group = NonZeroU32::new(5);
    let message = MessageId::from_u64(6).unwrap();
    let change = |queued| Change::Enqueued { message, queued };
    let bytes = encoded(&change(both.clone().into()));
    assert_eq!(
        hex(&bytes),
        format!("240105080601c8010e0107{PREFIX}180601c8010e0107")
    );
    let mut list = crate::EncodedDeliveries::default();
    list.extend(&both);
    let mut large = Vec::new();
    list.write(&change(Cow::default()), &mut large);
    assert_eq!(large, bytes);
}

#[test]
fn a_key_removes_the_entry_of_its_shared_subscription() {
    let unknown = dunlin_session::Delivery::UNKNOWN_GROUP.get();
    // 0 stands for a subscription that isn't shared.
    for (queue, key, rest) in [
        ([5, 6], 6, 5),
        ([0, unknown], 6, 0),
        ([0, 6], unknown, 0),
        ([unknown, 0], 0, unknown),
    ] {
        let session = SessionId::new(0, 200);
        let mut record = SessionRecord::new("c".into(), 60, None);
        record.queue.extend(queue.map(|group| QueueEntry {
            group: NonZeroU32::new(group),
            ..entry(1, DeliveryState::Pending)
        }));
        let record = Cow::Owned(record);
        let entry = EntryKey {
            message: MessageId::from_u64(1),
            group: NonZeroU32::new(key),
        };
        let mut state = StoreState::recovering();
        for change in [
            Change::SessionSnapshot { session, record },
            Change::Dequeued { session, entry },
        ] {
            state.read(&encoded(&change), 1, &mut Vec::new()).unwrap();
        }
        let groups = Vec::from_iter(
            state.sessions[&session]
                .queue
                .iter()
                .map(|entry| entry.group),
        );
        assert_eq!(groups, [NonZeroU32::new(rest)]);
    }
}
