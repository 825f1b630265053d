//! Describes a repair for operators.

use dunlin_log::segment_name;
use dunlin_router::QUEUE_CLIENT_ID_PREFIX;
use dunlin_store::SalvageReport;

pub(super) fn describe(report: &SalvageReport) -> String {
    let mut lines = Vec::new();
    for (&segment, damage) in &report.damaged_files {
        lines.push(format!("damaged   {}: {damage}", segment_name(segment)));
    }
    if report.has_lost_records {
        lines.push("lost      the changes in the damaged parts: messages and subscriptions may be missing, and delivered messages may repeat".into());
    }
    if report.messages_in_lost_records > 0 {
        let messages = report.messages_in_lost_records;
        lines.push(format!(
            "lost      messages in these changes, unless a backlog file has them: {messages}"
        ));
    }
    if report.lost_sessions > 0 {
        lines.push(format!(
            "lost      sessions with an unknown client ID: {}",
            report.lost_sessions
        ));
    }
    for loss in &report.losses {
        if loss.lost_messages > 0 {
            lines.push(format!(
                "lost      queued messages of {:?}: {}",
                loss.client_id, loss.lost_messages
            ));
        }
        if loss.is_renamed {
            let queue = loss.client_id.trim_start_matches(QUEUE_CLIENT_ID_PREFIX);
            lines.push(format!(
                "moved     messages of an unknown client: {}; declare the queue {queue} to read them",
                loss.kept_messages
            ));
        }
    }
    for &segment in &report.unassigned_files {
        lines.push(format!(
            "unused    {}: no readable record refers to this backlog file",
            segment_name(segment)
        ));
    }
    if !report.has_losses() {
        lines.push("lost      nothing".into());
    }
    lines.push(format!(
        "kept      sessions: {}, queued messages: {}, retained messages: {}\n",
        report.sessions, report.queued, report.retained
    ));
    lines.join("\n")
}
