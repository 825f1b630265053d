//! Decides what happens to a message when a resource is short: its publisher waits or gets an error, a subscriber
//! is disconnected, or a message is dropped.
//!
//! Publishing, `explain` and the alarms all call [`decide`]. [`disk`] determines whose stored messages make room in the
//! disk budget. The page "Limits" of the manual shows both decisions as tables. [`large_packets`] decides earlier,
//! while a packet is received.

pub mod disk;
pub mod large_packets;

use crate::queues::limits::WhenFull;

/// Resource that has no room for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The queue has reached its own limit.
    Queue,
    /// The queue has reached its share of `limits.disk`.
    DiskBudget,
    /// The tenant has reached its `max_stored_bytes`.
    Tenant,
    /// Less than `limits.disk_reserve` is free.
    DiskSpace,
    /// The disk is slower than the publishers.
    DiskSpeed,
    /// The process exceeds `limits.memory`.
    Memory,
}

/// Progress of the client that a queue belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriberProgress {
    /// The client is offline, or has made no progress for `limits.backpressure_timeout`.
    Stalled,
    /// The client is connected and makes progress.
    Progressing,
}

/// Inputs of [`decide`], which accepts, delays, refuses or drops a message when queue space, disk or memory runs short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceShortageDecisionInputs {
    pub shortage: Shortage,
    /// Whether the publisher expects the message to be kept, because its QoS is above 0.
    pub is_promised: bool,
    /// Whether the publisher can be paused.
    pub can_wait: bool,
    /// Whether the publisher would learn of a refusal. A will or a message from another node can't be refused.
    pub can_be_refused: bool,
    /// Whether the message can wait on the disk.
    pub can_be_stored: bool,
    pub pace: SubscriberProgress,
    pub when_full: WhenFull,
}

/// Decision about a message for which a resource is short: accept, delay, refuse or drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The message is queued beyond the limit. Nothing is delayed or dropped.
    Accept,
    /// The publisher waits: no subscriber gets the message until there is room.
    Wait,
    /// The publisher gets an error, and no subscriber gets the message.
    Refuse,
    /// The new message is dropped for this queue.
    DropNew,
    /// The oldest messages of the queue are dropped to make room.
    DropOldest,
    /// The queue doesn't get the message, and its client is disconnected, which ends the session.
    Disconnect,
}

/// Decides whether a message is accepted, delayed, refused or dropped when a resource is short. Callers first drop
/// expired messages, which may end the shortage.
pub fn decide(case: ResourceShortageDecisionInputs) -> Verdict {
    let refusal = if case.can_be_refused {
        Verdict::Refuse
    } else {
        Verdict::Accept
    };
    let is_progressing = case.pace == SubscriberProgress::Progressing;
    match case.shortage {
        Shortage::Queue | Shortage::DiskBudget => match case.when_full {
            WhenFull::DropOldest if !case.is_promised => Verdict::DropOldest,
            _ if !case.is_promised => Verdict::DropNew,
            _ if is_progressing && case.can_wait => Verdict::Wait,
            _ if is_progressing && !case.can_be_refused => Verdict::Accept,
            WhenFull::DropNew => Verdict::DropNew,
            WhenFull::DropOldest => Verdict::DropOldest,
            WhenFull::Refuse => refusal,
            WhenFull::Disconnect => Verdict::Disconnect,
        },
        Shortage::Tenant | Shortage::DiskSpace if case.is_promised => refusal,
        Shortage::DiskSpeed if case.is_promised && case.can_wait => Verdict::Wait,
        Shortage::DiskSpeed if case.is_promised => Verdict::Accept,
        Shortage::Tenant | Shortage::DiskSpace | Shortage::DiskSpeed => {
            if case.can_be_stored {
                Verdict::DropNew
            } else {
                Verdict::Accept
            }
        }
        Shortage::Memory => match case.when_full {
            _ if case.can_be_stored || is_progressing => Verdict::Accept,
            _ if !case.is_promised => Verdict::DropNew,
            _ if !case.can_be_refused => Verdict::Accept,
            WhenFull::DropNew | WhenFull::DropOldest => Verdict::DropNew,
            WhenFull::Refuse => Verdict::Refuse,
            WhenFull::Disconnect => Verdict::Disconnect,
        },
    }
}

impl ResourceShortageDecisionInputs {
    /// Returns the inputs of [`decide`] for a message from a connected client, which can be paused or refused.
    /// `is_promised` means that the message has QoS 1 or 2, so its publisher expects it to be kept. The other fields
    /// get defaults that callers can override: a stalled subscriber, `when_full = "refuse"`, and a message that can't
    /// wait on disk.
    pub fn of_client(shortage: Shortage, is_promised: bool) -> Self {
        ResourceShortageDecisionInputs {
            shortage,
            is_promised,
            can_wait: true,
            can_be_refused: true,
            can_be_stored: false,
            pace: SubscriberProgress::Stalled,
            when_full: WhenFull::Refuse,
        }
    }
}

impl SubscriberProgress {
    pub(crate) fn progressing_if(makes_progress: bool) -> Self {
        if makes_progress {
            SubscriberProgress::Progressing
        } else {
            SubscriberProgress::Stalled
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Shortage::*;
    use super::Verdict::*;
    use super::*;

    /// Cases that a row of the table stands for. `None` means both values.
    struct Row {
        shortages: &'static [Shortage],
        is_promised: Option<bool>,
        can_wait: Option<bool>,
        can_be_refused: Option<bool>,
        can_be_stored: Option<bool>,
        is_progressing: Option<bool>,
        /// Verdicts for `drop_new`, `drop_oldest`, `refuse` and `disconnect`.
        verdicts: [Verdict; 4],
    }

    /// Reads the columns QoS above 0, can wait, can be refused, can be stored, and progress, each `y`, `n` or `-`.
    fn row(shortages: &'static [Shortage], columns: &str, verdicts: [Verdict; 4]) -> Row {
        let column = |at: usize| Some(&columns[at..=at]).filter(|text| *text != "-");
        let flag = |at| column(at).map(|text| text == "y");
        Row {
            shortages,
            is_promised: flag(0),
            can_wait: flag(1),
            can_be_refused: flag(2),
            can_be_stored: flag(3),
            is_progressing: flag(4),
            verdicts,
        }
    }

    fn table() -> Vec<Row> {
        let full = &[Queue, DiskBudget];
        vec![
            row(full, "n----", [DropNew, DropOldest, DropNew, DropNew]),
            row(full, "yy--y", [Wait; 4]),
            row(full, "ynn-y", [Accept; 4]),
            row(full, "yny-y", [DropNew, DropOldest, Refuse, Disconnect]),
            row(full, "y-y-n", [DropNew, DropOldest, Refuse, Disconnect]),
            row(full, "y-n-n", [DropNew, DropOldest, Accept, Disconnect]),
            row(&[Tenant, DiskSpace], "y-y--", [Refuse; 4]),
            row(&[Tenant, DiskSpace], "y-n--", [Accept; 4]),
            row(&[DiskSpeed], "yy---", [Wait; 4]),
            row(&[DiskSpeed], "yn---", [Accept; 4]),
            row(&[Tenant, DiskSpace, DiskSpeed], "n--y-", [DropNew; 4]),
            row(&[Tenant, DiskSpace, DiskSpeed], "n--n-", [Accept; 4]),
            row(&[Memory], "---y-", [Accept; 4]),
            row(&[Memory], "---ny", [Accept; 4]),
            row(&[Memory], "y-nnn", [Accept; 4]),
            row(&[Memory], "y-ynn", [DropNew, DropNew, Refuse, Disconnect]),
            row(&[Memory], "n--nn", [DropNew; 4]),
        ]
    }

    #[test]
    fn each_case_has_the_verdict_of_exactly_one_row() {
        let table = table();
        for shortage in [Queue, DiskBudget, Tenant, DiskSpace, DiskSpeed, Memory] {
            for bits in 0..32 {
                let flags = [0, 1, 2, 3, 4].map(|bit| (bits >> bit) & 1 == 1);
                let applies = |row: &&Row| {
                    let wanted = [
                        row.is_promised,
                        row.can_wait,
                        row.can_be_refused,
                        row.can_be_stored,
                        row.is_progressing,
                    ];
                    let mut columns = wanted.into_iter().zip(flags);
                    row.shortages.contains(&shortage)
                        && columns.all(|(wanted, flag)| wanted.is_none_or(|wanted| wanted == flag))
                };
                let expected = Vec::from_iter(table.iter().filter(applies).map(|row| row.verdicts));
                let policies = [
                    WhenFull::DropNew,
                    WhenFull::DropOldest,
                    WhenFull::Refuse,
                    WhenFull::Disconnect,
                ];
                let verdicts = policies.map(|when_full| {
                    decide(ResourceShortageDecisionInputs {
                        shortage,
                        is_promised: flags[0],
                        can_wait: flags[1],
                        can_be_refused: flags[2],
                        can_be_stored: flags[3],
                        pace: SubscriberProgress::progressing_if(flags[4]),
                        when_full,
                    })
                });
                assert_eq!([verdicts], *expected, "{shortage:?} {flags:?}");
            }
        }
    }
}
