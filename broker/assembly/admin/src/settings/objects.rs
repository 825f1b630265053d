//! The part of a change of the settings that concerns queues, streams and access rules. It has the checks of their own
//! routes.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use dunlin_api::ErrorCode;
use dunlin_api::feeds::Unconfirmed;
use dunlin_api::settings::CONFIRM;
use dunlin_audit::notes;
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::Edit;
use dunlin_catalog::plan::{Mode, Plan};
use dunlin_queues::FeedId;
use futures_util::future::join_all;

use super::check::refusal;
use crate::access::change::audit;
use crate::access::rules::warnings_for_new_rule;
use crate::access::status::Scope;
use crate::call::Call;
use crate::feeds::changes::Transition;
use crate::feeds::declare::{expect_declarable, wait_until_in_effect};
use crate::feeds::request::stored_messages;
use crate::http::reply::{self, Answer};

/// Maximum number of effects, and of warnings, that a response lists.
const MAX_LISTED: usize = 50;
/// Number of differences up to which each has its own audit log entry. More would overflow the log's queue.
const MAX_AUDIT_ENTRIES: usize = 300;
const DIFFERENCES_PER_AUDIT_ENTRY: usize = 25;

/// Result of checking a [`Plan`].
#[derive(Default)]
pub struct Review {
    /// Sentences about the effects that need a confirmation.
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
    /// Value of [`CONFIRM`] that accepts exactly these effects, if there are any.
    pub confirm: Option<String>,
    transitions: Vec<Transition>,
}

impl Review {
    /// Checks a plan for `base`. `effects` are those of the other settings in the same change.
    ///
    /// # Errors
    /// An error response, if the plan is invalid or not possible.
    pub async fn new(
        call: &Call,
        base: &Catalog,
        plan: &Plan,
        effects: Vec<String>,
    ) -> Answer<Self> {
        let mut next = base.next();
        plan.apply_to(&mut next).map_err(refusal)?;
        let mut review = Review {
            effects,
            ..Review::default()
        };
        review.check_feeds(call, base, &next, plan).await?;
        review.check_rules(call, base, &next, plan)?;
        if !review.effects.is_empty() {
            // The texts of the effects contain numbers of messages, which keep changing.
            let mut hasher = DefaultHasher::new();
            (&plan.differences, review.effects.len()).hash(&mut hasher);
            review.confirm = Some(format!("{:016x}", hasher.finish()));
        }
        shorten(&mut review.effects);
        shorten(&mut review.warnings);
        Ok(review)
    }

    /// Refuses effects that the parameter [`CONFIRM`] doesn't accept.
    pub fn check_confirmation(&self, call: &Call, mode: Mode) -> Answer<()> {
        let Some(confirm) = &self.confirm else {
            return Ok(());
        };
        let given = call.text(CONFIRM.name);
        if given == Some("true") || given == Some(confirm.as_str()) {
            return Ok(());
        }
        let flag = if matches!(mode, Mode::Rollback | Mode::KeyRollback) {
            "--force"
        } else {
            "--yes"
        };
        let code = ErrorCode::ConfirmationRequired;
        let body = Unconfirmed {
            code: Some(code),
            error: format!(
                "{}\nNothing was changed. To continue, add {flag} on the command line, or confirm={confirm} in an API request.",
                self.effects.join("\n")
            ),
            changes: Vec::new(),
            confirm: confirm.clone(),
        };
        Err(reply::with_json(reply::status_of(code), &body))
    }

    /// Waits until the committed queues and streams take their topics. Returns warnings about those that don't.
    pub async fn wait_for_feeds(&self, call: &Call) -> Vec<String> {
        let version = call.admin.catalog.current().version;
        let transitions = self.transitions.iter();
        let waits = transitions.map(|transition| wait_until_in_effect(call, transition, version));
        let outcomes = join_all(waits).await;
        outcomes.into_iter().filter_map(Result::err).collect()
    }

    async fn check_feeds(
        &mut self,
        call: &Call,
        base: &Catalog,
        next: &Catalog,
        plan: &Plan,
    ) -> Answer<()> {
        let mut ids = Vec::<&FeedId>::new();
        for edit in &plan.edits {
            if let Edit::SetFeed { id, .. } | Edit::UndeclareFeed(id) = edit {
                ids.push(id);
            }
        }
        let counts = join_all(ids.iter().map(|id| stored_messages(call, id))).await;
        for (id, stored) in ids.into_iter().zip(counts) {
            if let Some(transition) = Transition::between(base, next, id) {
                expect_declarable(call, id)?;
                transition.check_partitions(call)?;
                if let Some(loss) = transition.loss(stored) {
                    self.effects.push(format!("Messages may be lost: {loss}."));
                }
                for warning in transition.new.warnings() {
                    self.warnings.push(format!("{id}: {warning}"));
                }
                self.transitions.push(transition);
            } else if stored != Some(0) && !call.admin.feeds.is_configured(id) {
                self.warnings.push(format!(
                    "{id} keeps its stored messages until `dunlin {}s delete {}`",
                    id.kind().as_str(),
                    id.name()
                ));
            }
        }
        Ok(())
    }

    fn check_rules(
        &mut self,
        call: &Call,
        base: &Catalog,
        next: &Catalog,
        plan: &Plan,
    ) -> Answer<()> {
        let scope = Scope::for_caller(call);
        if !plan.changes.added_rules.is_empty() {
            if let Some(obstacle) = scope.reason_rules_cannot_be_created() {
                return Err(reply::error(ErrorCode::Forbidden, obstacle));
            }
            self.effects
                .extend(scope.effect_of_creating_first_rule(base));
            let rules = BTreeSet::from_iter(next.rules().into_values());
            let mut warnings = BTreeSet::new();
            for rule in &plan.changes.added_rules {
                warnings.extend(warnings_for_new_rule(call, &scope, next, &rules, rule));
            }
            self.warnings.extend(warnings);
        }
        if base.rule_count() > 0 && next.rule_count() == 0 {
            self.effects.extend(scope.effect_of_having_no_rules());
        }
        self.effects.extend(plan.effects.iter().cloned());
        Ok(())
    }
}

/// Writes the audit log entries for applying `plan` to `base`.
pub fn audit_plan(call: &Call, base: &Catalog, plan: &Plan, is_confirmed: bool) {
    if plan.differences.len() > MAX_AUDIT_ENTRIES {
        let version = base.version + 1;
        let count = plan.differences.len();
        notes::add(format!("{count} changes of queues, streams and rules"));
        for changes in plan.differences.chunks(DIFFERENCES_PER_AUDIT_ENTRY) {
            tracing::info!(target: "audit", version, ?changes, "queues, streams and rules changed");
        }
        return;
    }
    for edit in &plan.edits {
        audit(call, base, edit, is_confirmed);
    }
    // The entry of a new rule takes its ID from the catalog.
    let mut base = base.clone();
    for rule in &plan.changes.added_rules {
        audit(call, &base, &Edit::CreateRule(rule.clone()), is_confirmed);
        let id = base.last_rule_id() + 1;
        base.change_head(|head| head.last_rule = id);
    }
}

/// Limits a list of effects or warnings for a response.
pub fn shorten(texts: &mut Vec<String>) {
    if texts.len() > MAX_LISTED {
        let omitted = texts.len() - MAX_LISTED;
        texts.truncate(MAX_LISTED);
        texts.push(format!("And {omitted} more."));
    }
}
