//! Checks the limits, access rules and plugins that apply to a message.

use std::path::Path;

use dunlin_api::explain::{Excerpt, Step};
use dunlin_auth::{AccessRequest, AclFile, Action, Decision, Explanation};
use dunlin_codec::{Publish, Qos};
use dunlin_config::schema::text_file::read_text_up_to;
use dunlin_connection::{
    PermittedPublish, PublishRefusal, check_publish, check_subscribe, exceeds_tenant_quota,
};
use dunlin_queues::FeedId;
use dunlin_reconciler::message_limits::refusal_on_full_disk;
use dunlin_router::Router;
use dunlin_text::display::{capitalize, format_bytes};
use dunlin_topic::{TopicName, tenant};

use super::client::Client;
use super::recipients::PLACEHOLDER_PAYLOAD;

const TITLE: &str = "Permission";
/// Number of lines shown before and after the line with the access rule that decided.
const CONTEXT_LINES: usize = 2;
/// Maximum number of bytes shown of a line in a configuration file; the rest is cut off.
const LINE_MAX: usize = 200;

/// Checks whether the client may publish a message, and lists the filter plugins that process the message before
/// routing. `topic` is the name that the client uses.
pub async fn explain_publish_permission(
    client: &Client,
    topic: &str,
    qos: Qos,
    is_storage_low: bool,
) -> Vec<Step> {
    let Some(listener) = &client.listener else {
        return publish_without_listener(qos, is_storage_low);
    };
    let message = Publish {
        topic,
        qos,
        payload: PLACEHOLDER_PAYLOAD,
        ..Publish::default()
    };
    match check_publish(listener, &client.principal, &message, is_storage_low) {
        Ok(permitted) => {
            let has_plugins = !listener.access.load().filters().is_empty();
            let plugins = has_plugins.then(|| plugins(&permitted));
            let allowed = decision_step(TITLE, true, permitted.explanation).await;
            [allowed].into_iter().chain(plugins).collect()
        }
        Err(refused) => {
            let title = match refused.refusal {
                PublishRefusal::Limit(_) => "Topic",
                PublishRefusal::StorageFull => "Disk space",
                _ => TITLE,
            };
            vec![decision_step(title, false, refused.explanation).await]
        }
    }
}

/// Returns a failed step if the storage quota of the client's tenant would refuse the message.
pub fn explain_tenant_quota_refusal(router: &Router, client: &Client, qos: Qos) -> Option<Step> {
    let name = tenant::of(client.principal.client_id())?;
    let account = router.tenants().account(name);
    if !exceeds_tenant_quota(&account, qos, false, PLACEHOLDER_PAYLOAD) {
        return None;
    }
    let [used, quota] = [account.stored_bytes(), account.quota()?].map(format_bytes);
    let text = format!(
        "The tenant {name} stores {used} of {quota} (max_stored_bytes), so the message is refused (0x97). \
         Messages with QoS 0 that aren't retained still reach connected clients."
    );
    Some(Step::new("Tenant quota", false, text))
}

/// Returns a failed step if the client may not subscribe to exactly this topic, which is the name that the client uses.
/// `feed` is the declared queue or stream that the topic names.
pub async fn explain_subscribe_refusal(
    client: &Client,
    topic: &str,
    feed: Option<&FeedId>,
) -> Option<Step> {
    let listener = client.listener.as_ref()?;
    let reason = check_subscribe(listener, &client.principal, topic, feed).err()?;
    let mut step = decision_step("Permission to subscribe", false, reason).await;
    step.text += " This is about a subscription to exactly this topic. The client has no other that matches.";
    Some(step)
}

/// Checks whether the client may receive messages with this QoS from a topic, which includes the listener's mount point.
pub async fn explain_receive_permission(client: &Client, topic: TopicName<'_>, qos: Qos) -> Step {
    let Some(listener) = &client.listener else {
        return unknown_listener();
    };
    let question = AccessRequest {
        qos,
        ..AccessRequest::new(Action::Receive, topic)
    };
    let access = listener.access.load_full();
    let allowed = access.authorize(&client.principal, &question).decision == Decision::Allow;
    let reason = access.explain(&client.principal, &question);
    decision_step(TITLE, allowed, reason).await
}

/// Checks a message of a client whose last listener is closed or unknown. Messages that need disk space are refused on
/// every listener while the disk is full.
fn publish_without_listener(qos: Qos, is_storage_low: bool) -> Vec<Step> {
    let mut steps = vec![unknown_listener()];
    if let Some(cause) = refusal_on_full_disk(is_storage_low, qos, false) {
        let text = describe(&cause.into(), false);
        steps.push(Step::new("Disk space", false, text));
    }
    steps
}

fn unknown_listener() -> Step {
    let text = "The client's last listener is closed. The rules of its next listener apply.";
    Step::new(TITLE, true, text)
}

/// Converts the explanation of a decision, and adds an excerpt of the file with the deciding rule.
async fn decision_step(title: &'static str, allowed: bool, reason: Explanation) -> Step {
    let mut step = Step::new(title, allowed, describe(&reason, allowed));
    if let Some((file, Some(line))) = reason.location {
        let read = tokio::task::spawn_blocking(move || excerpt(&file, line as usize));
        step.excerpt = read.await.ok().flatten();
    }
    step
}

fn describe(reason: &Explanation, allowed: bool) -> String {
    let verb = if allowed { "allows" } else { "denies" };
    match &reason.location {
        Some((file, Some(line))) => {
            format!("Line {line} of {} {verb} it.", file.display())
        }
        Some((file, None)) => format!("{}: {}.", file.display(), reason.text),
        None => format!("{}.", capitalize(&reason.text)),
    }
}

/// Returns the lines around `line` of a file with access rules, or `None` if the file can't be read or no longer has
/// that line. The file may differ from the rules in effect until the broker has reloaded it after an edit.
fn excerpt(file: &Path, line: usize) -> Option<Excerpt> {
    let from = line.saturating_sub(CONTEXT_LINES).max(1);
    let text = read_text_up_to(file, AclFile::MAX_FILE_BYTES).ok()?;
    let around = text
        .lines()
        .skip(from - 1)
        .take(line - from + 1 + CONTEXT_LINES);
    let cut = |line: &str| line[..line.floor_char_boundary(LINE_MAX)].to_owned();
    let lines: Vec<_> = around.map(cut).collect();
    (from + lines.len() > line).then(|| Excerpt {
        file: file.display().to_string(),
        from,
        line,
        lines,
    })
}

/// Lists the filter plugins that process a permitted message.
fn plugins(permitted: &PermittedPublish) -> Step {
    let names: Vec<_> = permitted.filters.iter().map(|it| it.name()).collect();
    let text = match &names[..] {
        [] => "No plugin processes messages of this topic.".to_owned(),
        [name] => format!("{name} processes the message and may change or drop it."),
        names => format!(
            "{} process the message and may change or drop it.",
            names.join(", ")
        ),
    };
    Step::new("Plugins", true, text)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use serde_json::json;

    use super::*;

    #[test]
    fn an_excerpt_has_the_lines_around_the_rule() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "1\n2\n3\n4\n5\n6\n").expect("it is written");
        let shown = |line| {
            let excerpt = excerpt(file.path(), line)?;
            Some((json!(excerpt.from), json!(excerpt.lines)))
        };
        assert_eq!(shown(1), Some((json!(1), json!(["1", "2", "3"]))));
        assert_eq!(shown(4), Some((json!(2), json!(["2", "3", "4", "5", "6"]))));
        assert_eq!(shown(6), Some((json!(4), json!(["4", "5", "6"]))));
        assert_eq!(shown(7), None);
    }

    #[test]
    fn a_full_disk_is_reported_without_a_listener() {
        let passed = |is_storage_low| {
            let steps = publish_without_listener(Qos::AtLeastOnce, is_storage_low);
            steps.iter().map(|step| step.passed).collect::<Vec<_>>()
        };
        assert_eq!(passed(false), [true]);
        assert_eq!(passed(true), [true, false]);
    }

    #[test]
    fn descriptions_name_the_line_of_the_rule() {
        let reason = |line, text: &str| Explanation {
            location: Some((PathBuf::from("acl"), line)),
            text: text.into(),
        };
        let text = describe(&reason(Some(8), "this rule denies it"), false);
        assert_eq!(text, "Line 8 of acl denies it.");
        let text = describe(&reason(None, "no rule allows this user to write it"), false);
        assert_eq!(text, "acl: no rule allows this user to write it.");
        assert_eq!(
            describe(&"no plugin allows it".into(), false),
            "No plugin allows it."
        );
    }
}
