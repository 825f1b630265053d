//! Sends changes of the managed settings, and prints their results.

use dunlin_api::ApiRequest;
use dunlin_api::settings::{
    CATALOG_DIGEST, EDIT, NodeSettings, ROLL_BACK, SettingsChanged, SettingsEdit, SettingsRollback,
};
use dunlin_http_client::http::StatusCode;

use super::slow_check::repeat_while_slow;
use crate::arguments::{ApiOptions, Confirmation, ExpectedVersion, SettingsOptions};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::Answer;
use crate::commands::output::{cell, warning_lines};
use crate::error::{Result, bail};

/// Edit or rollback, without its query parameters.
type Change = ApiRequest<(), SettingsChanged>;

/// Changes the managed settings without a question. A change that can delete messages or widen access needs `--yes`.
///
/// # Errors
/// The change was refused, or a node cannot apply it.
pub fn edit(client: &ApiClient, options: &SettingsOptions, edit: &SettingsEdit) -> Result<()> {
    let confirm = options.yes.then_some("true");
    let answer = send(client, &EDIT.request().body(edit), options, confirm)?;
    report(options, &answer)
}

/// Changes the managed settings. If that can delete messages or widen access, it needs `--yes`, or an answer on the terminal.
///
/// # Errors
/// The user has cancelled, the change was refused, or a node cannot apply it.
pub fn apply(client: &ApiClient, options: &SettingsOptions, edit: &SettingsEdit) -> Result<()> {
    let confirmation = Confirmation { yes: options.yes };
    let request = EDIT.request().body(edit);
    let mut options = options.clone();
    let mut confirm = confirmation.yes.then(|| "true".to_owned());
    if confirmation.should_prompt_user() && !options.dry_run {
        let planned = plan(client, &request, &options)?;
        if planned.confirm.is_some() {
            confirmation.ask(&format!("{}Apply?", describe_changes(&planned)))?;
            options.if_version = Some(version_of(&planned));
            confirm = planned.confirm;
        }
    }
    let answer = send(client, &request, &options, confirm.as_deref())?;
    report(&options, &answer)
}

/// Shows what a change would do, and returns whether it would change anything.
///
/// # Errors
/// The change would be refused, or a node cannot apply the current settings.
pub fn diff(client: &ApiClient, api: ApiOptions, edit: &SettingsEdit) -> Result<bool> {
    let options = SettingsOptions {
        dry_run: true,
        yes: false,
        if_version: None,
        api,
    };
    let answer = send(client, &EDIT.request().body(edit), &options, None)?;
    report(&options, &answer)?;
    Ok(!answer.parse()?.changes.is_empty())
}

/// Returns to earlier settings. On a terminal, first shows the differences and asks. Without that question, only `force`
/// accepts that messages are deleted or that access is widened.
///
/// # Errors
/// The user has cancelled, the change was refused, or a node cannot apply it.
pub fn roll_back(
    client: &ApiClient,
    options: &SettingsOptions,
    rollback: &SettingsRollback,
    force: bool,
) -> Result<()> {
    let confirmation = Confirmation { yes: options.yes };
    let request = ROLL_BACK.request().body(rollback);
    let mut options = options.clone();
    let mut confirm = force.then(|| "true".to_owned());
    if confirmation.should_prompt_user() && !options.dry_run {
        let planned = plan(client, &request, &options)?;
        confirmation.ask(&format!("{}Roll back?", describe_changes(&planned)))?;
        options.if_version = Some(version_of(&planned));
        confirm = planned.confirm;
    }
    let answer = send(client, &request, &options, confirm.as_deref())?;
    report(&options, &answer)
}

/// Describes the state of each node.
pub fn describe_nodes(nodes: &[NodeSettings]) -> String {
    let mut text = String::new();
    for node in nodes {
        let details = match (node.state.as_str(), &node.error) {
            (_, Some(error)) => format!(": {}", cell(error)),
            ("unreachable", _) => ", gets the settings before it accepts clients again".into(),
            ("pending", _) => ", see `dunlin config status`".into(),
            _ if !node.ignored.is_empty() => format!(
                ", but the node's configuration overrides or disables {}",
                cell(node.ignored.join(", "))
            ),
            _ => String::new(),
        };
        text += &format!("{}: {}{details}\n", cell(&node.node), cell(&node.state));
        for change in &node.pending_restart {
            text += &format!("  changes after a restart: {}\n", cell(change));
        }
    }
    text
}

/// Returns the result of a dry run.
fn plan(
    client: &ApiClient,
    request: &Change,
    options: &SettingsOptions,
) -> Result<SettingsChanged> {
    let options = SettingsOptions {
        dry_run: true,
        ..options.clone()
    };
    send(client, request, &options, None)?.parse()
}

/// Returns the state with which a dry run has compared its change.
fn version_of(planned: &SettingsChanged) -> ExpectedVersion {
    ExpectedVersion {
        number: planned.version,
        catalog_digest: planned.catalog_digest.clone(),
    }
}

fn send(
    client: &ApiClient,
    request: &Change,
    options: &SettingsOptions,
    confirm: Option<&str>,
) -> Result<Answer<SettingsChanged>> {
    let expected = options.if_version.as_ref();
    let digest = expected.and_then(|version| version.catalog_digest.as_deref());
    let request = request
        .clone()
        .with_optional("version", expected.map(|version| version.number))
        .with_optional(CATALOG_DIGEST.name, digest)
        .with_flag("dry_run", options.dry_run)
        .with_optional("confirm", confirm);
    let attempt = || client.attempt(request.clone());
    let error = |(status, answer): &(StatusCode, Answer<SettingsChanged>)| {
        dunlin_api::Error::read(status.as_u16(), &answer.json)
    };
    let (_, answer) = repeat_while_slow(attempt, error)?;
    answer.unless_error()
}

fn report(options: &SettingsOptions, answer: &Answer<SettingsChanged>) -> Result<()> {
    answer.show(&options.api, |mut changed: SettingsChanged| {
        // Without differences, the nodes report on the current settings, which this command has not applied.
        for node in &mut changed.nodes {
            if options.dry_run && node.state == "applied" {
                node.state = "up to date".into();
            }
        }
        let summary = if changed.changes.is_empty() {
            "No differences from"
        } else if options.dry_run {
            "Not saved. Compared with"
        } else {
            "Saved as"
        };
        let version = match &changed.catalog_digest {
            Some(digest) => format!("{}-{digest}", changed.version),
            None => changed.version.to_string(),
        };
        format!(
            "{}{summary} version {version}.\n{}",
            describe_changes(&changed),
            describe_nodes(&changed.nodes)
        )
    })?;
    if answer
        .parse()?
        .nodes
        .iter()
        .any(|node| node.error.is_some())
    {
        bail!(
            "not all nodes can apply the saved settings; correct the error, or run `dunlin config rollback`"
        );
    }
    Ok(())
}

fn describe_changes(changed: &SettingsChanged) -> String {
    let changes = changed
        .changes
        .iter()
        .map(|change| format!("{}\n", cell(change)));
    String::from_iter(changes) + &warning_lines(&changed.warnings)
}
