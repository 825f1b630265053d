//! The requests of an import. A file that is too large for one change is sent in batches, whose results are added up.

use std::collections::HashSet;
use std::sync::mpsc;
use std::thread;

use dunlin_api::ApiRequest;
use dunlin_api::user_transfer::{
    CHECK, IMPORT, ImportCounts, ImportPlan, UserRecords, UsersImported,
};
use dunlin_auth::{HashError, hash_password};
use dunlin_catalog::edit::MAX_USERS_PER_IMPORT;
use dunlin_user_file::{Row, Secret, to_records};
use serde_json::{Value, json};

use super::parts::table_piece;
use super::secrets::SecretOutput;
use crate::arguments::UserImportOptions;
use crate::commands::api_client::{ApiClient, ChangeError};
use crate::commands::operator::access::if_version;
use crate::commands::output::{age, count};
use crate::commands::progress::{progress_bar, set_progress};
use crate::error::{Result, format_err};

/// Number of users in a batch. Logins wait while the broker applies one.
const BATCH_USERS: usize = 5_000;
/// Number of users from which the broker estimates the memory for all of them.
const SAMPLE_USERS: usize = 1_000;
/// Maximum number of passwords to hash at a time. Each takes 19 MiB, possibly in the broker's container.
const MAX_THREADS: usize = 8;
/// Typical speed of one thread.
const HASHES_PER_SECOND: usize = 20;

/// Requests that check and import the rows of one file.
pub struct Batches<'a> {
    pub api: ApiClient,
    options: &'a UserImportOptions,
    /// Whether the file is too large for one change.
    is_split: bool,
    /// Whether each batch of the latest preview changes anything.
    has_changes: Vec<bool>,
}

impl<'a> Batches<'a> {
    pub fn new(api: ApiClient, options: &'a UserImportOptions, users: usize) -> Self {
        Batches {
            api,
            options,
            is_split: users > MAX_USERS_PER_IMPORT,
            has_changes: Vec::new(),
        }
    }

    /// Asks the broker what the import would do. Sorts the rows of a large file, because the broker adds neighbouring
    /// names faster.
    ///
    /// # Errors
    /// The broker cannot be reached or returned an error.
    pub fn preview(&mut self, rows: &mut [Row]) -> Result<ImportPlan> {
        let request = if_version(&self.options.change, CHECK.request());
        if !self.is_split {
            return self.ask(request, rows.iter());
        }
        rows.sort_unstable_by(|row, other| row.name.cmp(&other.name));
        let progress = progress_bar(&format!("Checking {}", count(rows.len(), "user")));
        let mut sum = ImportPlan::default();
        self.has_changes.clear();
        for (index, batch) in rows.chunks(BATCH_USERS).enumerate() {
            set_progress(&progress, (index * BATCH_USERS) as u64, rows.len() as u64);
            let plan = self.ask(request.clone(), batch.iter())?;
            self.has_changes.push(plan.counts.has_changes());
            add_plan(&mut sum, plan);
        }
        // Batches that each stay within the limits for users, rules and memory can exceed them together.
        let total = Some(sum.counts.created).filter(|total| *total > 0);
        let superusers = rows.iter().filter(|row| row.is_superuser);
        let others = rows.iter().filter(|row| !row.is_superuser);
        let others = others.step_by(rows.len() / SAMPLE_USERS + 1);
        let sample = others.chain(superusers).take(MAX_USERS_PER_IMPORT);
        let whole = self.ask(CHECK.request().with_optional("total", total), sample)?;
        Ok(ImportPlan {
            obstacle: whole.obstacle.or(sum.obstacle),
            effects: summarize(&sum.effects),
            warnings: summarize(&sum.warnings),
            ..sum
        })
    }

    /// Imports the rows of the latest preview. Returns the response, or the sum of all responses.
    ///
    /// # Errors
    /// The import has failed. For a large file, the error says how far it got and how to continue.
    pub fn import(self, rows: &mut [Row], output: &SecretOutput<'_>) -> Result<Value> {
        if self.is_split {
            return self.import_batches(rows, output);
        }
        let total = count_passwords(rows);
        let progress = progress_bar(&format!("Hashing {}", count(total, "password")));
        hash_passwords(rows, |done| {
            set_progress(&progress, done as u64, total as u64)
        })?;
        drop(progress);
        let (body, generated) = request_body(self.options, rows.iter())?;
        let request = self.import_request(true).body(&body);
        let commit = || self.api.change(request).map(|answer| answer.json);
        match generated {
            Some(passwords) => output.save_passwords_then_apply_change(&passwords, commit),
            None => Ok(commit()?),
        }
    }

    fn import_batches(&self, rows: &mut [Row], output: &SecretOutput<'_>) -> Result<Value> {
        let total = rows.len();
        let advice = advice_after_failure(self.options, rows);
        let progress = progress_bar(&format!("Importing {}", count(total, "user")));
        let mut sum = UsersImported::default();
        let mut is_first = true;
        let mut has_saved_passwords = false;
        for (index, batch) in rows.chunks_mut(BATCH_USERS).enumerate() {
            let done = index * BATCH_USERS;
            if !self.has_changes[index] {
                sum.counts.unchanged += batch.len();
                continue;
            }
            let size = batch.len();
            let mut send = || -> Result<UsersImported> {
                set_progress(&progress, done as u64, total as u64);
                let passwords = count_passwords(batch);
                hash_passwords(batch, |hashed| {
                    set_progress(
                        &progress,
                        (done + size * hashed / passwords) as u64,
                        total as u64,
                    );
                })?;
                let (body, generated) = request_body(self.options, batch.iter())?;
                // No user may get a password that was not saved.
                if let Some(table) = generated {
                    progress.suspend(|| output.write(table_piece(&table, !has_saved_passwords)))?;
                    has_saved_passwords = true;
                }
                match self.api.change(self.import_request(is_first).body(&body)) {
                    Ok(answer) => answer.parse(),
                    Err(ChangeError::Refused(error)) => Err(error),
                    Err(ChangeError::Unconfirmed(error)) => Err(format_err!(
                        "{error}\nThe broker may have imported the last batch of {size} users, which is not counted below."
                    )),
                }
            };
            let imported = send().map_err(|error| {
                format_err!("{error}\n{done} of {total} users were imported. {advice}")
            })?;
            is_first = false;
            add_counts(&mut sum.counts, &imported.counts);
            sum.outcome.change = imported.outcome.change;
            sum.outcome.effects.extend(imported.outcome.effects);
            add_all(&mut sum.outcome.warnings, imported.outcome.warnings);
        }
        sum.outcome.effects = summarize(&sum.outcome.effects);
        sum.outcome.warnings = sum.outcome.warnings.as_deref().map(summarize);
        Ok(json!(sum))
    }

    fn ask<'r>(
        &self,
        request: ApiRequest<UserRecords, ImportPlan>,
        rows: impl Iterator<Item = &'r Row>,
    ) -> Result<ImportPlan> {
        let (body, _) = request_body(self.options, rows)?;
        self.api.call(request.body(&body))
    }

    /// Returns the request for a batch. `--if-version` applies only to the first, which changes the version itself.
    fn import_request(&self, is_first: bool) -> ApiRequest<UserRecords, UsersImported> {
        let version = self.options.change.if_version.filter(|_| is_first);
        IMPORT
            .request()
            .with_optional("version", version)
            .with_flag("replace", self.options.replace)
    }
}

/// Returns a note about the time for hashing the passwords, if that is long.
pub fn describe_hashing_time(rows: &[Row]) -> Option<String> {
    let passwords = count_passwords(rows);
    let seconds = passwords / (HASHES_PER_SECOND * hashing_threads());
    (seconds >= 30).then(|| {
        let time = age(seconds as u64);
        format!("Hashing {passwords} passwords takes about {time}. Generated passwords and hashes need no such time.")
    })
}

/// Says how to continue an import that has failed in the middle. Only hashes are the same in each attempt.
fn advice_after_failure(options: &UserImportOptions, rows: &[Row]) -> String {
    let generates =
        options.generation.generate && rows.iter().any(|row| row.secret == Secret::Missing);
    let is_repeatable = !generates && count_passwords(rows) == 0;
    let mut text = String::from(if is_repeatable || options.skip_existing {
        "Run the same command again to continue."
    } else if options.replace {
        "Run the same command again to set all passwords."
    } else {
        "Run the command again with --skip-existing to continue."
    });
    if options.change.if_version.is_some() {
        text += " Leave out --if-version.";
    }
    if generates {
        text += " Keep the generated passwords, and write the next ones to another file. If a user is in both files, \
                 its later password is valid.";
    }
    text
}

fn count_passwords(rows: &[Row]) -> usize {
    let has_password = |row: &&Row| matches!(row.secret, Secret::Password(_));
    rows.iter().filter(has_password).count()
}

fn hashing_threads() -> usize {
    thread::available_parallelism().map_or(1, |cores| cores.get().min(MAX_THREADS))
}

/// Replaces all passwords by their hashes. Calls `report` after each with the number of those that are done.
fn hash_passwords(rows: &mut [Row], mut report: impl FnMut(usize)) -> Result<(), HashError> {
    let secrets = rows.iter_mut().map(|row| &mut row.secret);
    let mut secrets: Vec<_> = secrets
        .filter(|it| matches!(it, Secret::Password(_)))
        .collect();
    let share_size = secrets.len().div_ceil(hashing_threads()).max(1);
    thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for share in secrets.chunks_mut(share_size) {
            let sender = sender.clone();
            // After a hashing error the receiver is dropped, so `send` fails and ends the thread.
            scope.spawn(move || share.iter_mut().try_for_each(|it| sender.send(hash(it))));
        }
        drop(sender);
        for (done, result) in (1..).zip(results) {
            result?;
            report(done);
        }
        Ok(())
    })
}

fn hash(secret: &mut Secret) -> Result<(), HashError> {
    if let Secret::Password(password) = secret {
        *secret = Secret::Hash(hash_password(password.as_bytes())?);
    }
    Ok(())
}

/// Returns the body of a request, and a CSV table of the passwords that were generated for it.
fn request_body<'a>(
    options: &UserImportOptions,
    rows: impl Iterator<Item = &'a Row>,
) -> Result<(UserRecords, Option<String>)> {
    let (users, table) = to_records(rows, options.generation.generate)?;
    let records = UserRecords {
        users,
        keep_old_seconds: options.keep_old,
        replace_only: None,
    };
    Ok((records, table))
}

fn add_counts(sum: &mut ImportCounts, counts: &ImportCounts) {
    sum.created += counts.created;
    sum.replaced += counts.replaced;
    sum.unchanged += counts.unchanged;
    if let Some(updated) = counts.updated {
        *sum.updated.get_or_insert(0) += updated;
    }
    if let Some(rules) = counts.rules {
        *sum.rules.get_or_insert(0) += rules;
    }
}

fn add_plan(sum: &mut ImportPlan, plan: ImportPlan) {
    add_counts(&mut sum.counts, &plan.counts);
    sum.existing.extend(plan.existing);
    sum.in_files.extend(plan.in_files);
    sum.obstacle = sum.obstacle.take().or(plan.obstacle);
    sum.effects.extend(plan.effects);
    sum.warnings.extend(plan.warnings);
    add_all(&mut sum.without_password, plan.without_password);
    add_all(&mut sum.listed_in, plan.listed_in);
    sum.tenants_with_listener = plan.tenants_with_listener;
}

fn add_all<T: Default + IntoIterator + Extend<<T as IntoIterator>::Item>>(
    sum: &mut Option<T>,
    more: Option<T>,
) {
    if let Some(more) = more {
        sum.get_or_insert_default().extend(more);
    }
}

/// Removes repeated messages, and counts those that differ from an earlier one only in names and numbers.
fn summarize(messages: &[String]) -> Vec<String> {
    let mut seen = HashSet::new();
    let mut groups: Vec<(String, &String, usize)> = Vec::new();
    for message in messages.iter().filter(|message| seen.insert(*message)) {
        let mut wording: String = message.split('"').step_by(2).collect();
        wording.retain(char::is_alphabetic);
        match groups.iter().position(|group| group.0 == wording) {
            Some(index) => groups[index].2 += 1,
            None => groups.push((wording, message, 0)),
        }
    }
    let lines = groups.into_iter().map(|(_, first, others)| match others {
        0 => first.clone(),
        _ => format!("{first} ({others} more like this, about other users)"),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_messages_of_batches_become_one() {
        let messages = ["3 like \"a\".", "Token.", "12 like \"b\".", "Token."].map(String::from);
        let expected = [
            "3 like \"a\". (1 more like this, about other users)",
            "Token.",
        ];
        assert_eq!(summarize(&messages), expected);
    }
}
