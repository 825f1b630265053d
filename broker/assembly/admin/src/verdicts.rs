//! Words for the verdicts of [`decide`], so that `explain` and the alarms say what publishing does.

use dunlin_router::WhenFull;
use dunlin_router::admission::{ResourceShortageDecisionInputs, Shortage, Verdict, decide};

const NAMES: [(Verdict, &str); 6] = [
    (Verdict::Accept, "accept"),
    (Verdict::Wait, "wait"),
    (Verdict::Refuse, "refuse"),
    (Verdict::DropNew, "drop_new"),
    (Verdict::DropOldest, "drop_oldest"),
    (Verdict::Disconnect, "disconnect"),
];

/// Returns what happens to a new message with QoS 1 once a queue is full and its consumer makes no progress.
pub fn when_stalled(when_full: WhenFull) -> Verdict {
    decide(ResourceShortageDecisionInputs {
        when_full,
        ..ResourceShortageDecisionInputs::of_client(Shortage::Queue, true)
    })
}

/// Returns whether the queue gets the message, at once or after its publisher has waited.
pub fn is_queued(verdict: Verdict) -> bool {
    !matches!(
        verdict,
        Verdict::Refuse | Verdict::DropNew | Verdict::Disconnect
    )
}

/// Returns whether the queue refuses or drops a message.
pub fn loses_messages(verdict: Verdict) -> bool {
    !matches!(verdict, Verdict::Accept | Verdict::Wait)
}

/// Describes the effect of a verdict on a message, worded to be part of a sentence.
pub fn effect(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Accept => "new messages are queued beyond the limit",
        Verdict::Wait => "publishers of QoS 1 and 2 wait",
        Verdict::Refuse => "new messages are refused",
        Verdict::DropNew => "new messages are dropped",
        Verdict::DropOldest => "the oldest messages are dropped",
        Verdict::Disconnect => "the client is disconnected",
    }
}

/// Returns the name of a verdict in the API.
pub fn name(verdict: Verdict) -> Option<String> {
    let (_, name) = NAMES.into_iter().find(|(known, _)| *known == verdict)?;
    Some(name.into())
}

/// Reads the name of a verdict that a node has sent.
pub fn parse(name: Option<&str>) -> Option<Verdict> {
    let (verdict, _) = NAMES.into_iter().find(|(_, known)| Some(*known) == name)?;
    Some(verdict)
}
