//! Compares the users in a file with those of the broker.

use std::collections::{HashMap, HashSet};

use dunlin_api::user_transfer::ImportPlan;
use dunlin_text::printable::printable;

use super::header::Header;
use super::{Remedies, Secret, Sheet};
use crate::problems::Column;

impl Sheet {
    /// Removes the users that exist already. Returns whether there were any, which makes the plan obsolete.
    pub fn skip_existing(&mut self, plan: &ImportPlan) -> bool {
        let in_files = plan.in_files.iter().map(|user| &user.name);
        let existing: HashSet<_> = plan.existing.iter().chain(in_files).collect();
        self.rows.retain(|row| !existing.contains(&row.name));
        !existing.is_empty()
    }

    /// Adds an error for each existing user that the import may not change, and for each new user without a password.
    /// Returns any other reason why the import would fail.
    pub fn check_plan<'p>(
        &mut self,
        plan: &'p ImportPlan,
        may_replace: bool,
        remedies: &Remedies,
    ) -> Option<&'p str> {
        let existing: HashSet<_> = plan.existing.iter().collect();
        let in_files = plan.in_files.iter();
        let files: HashMap<_, _> = in_files.map(|user| (&user.name, &user.file)).collect();
        let without_password: HashSet<_> = plan.without_password.iter().flatten().collect();
        let no_password = if may_replace {
            "the user is new and has no password; correct the name, or enter a `password` or `password_hash`".into()
        } else {
            let generate = remedies.generate;
            format!(
                "the user has no password; enter a `password` or `password_hash`, or {generate}"
            )
        };
        for row in &self.rows {
            if let Some(file) = files.get(&row.name) {
                let file = printable(file.as_deref().unwrap_or_default());
                let skip = remedies.skip;
                let text = format!("the user exists already in {file}; delete it there, or {skip}");
                self.errors.add(row.line, self.header.name, text);
            } else if existing.contains(&row.name) && !may_replace {
                let text = format!("the user exists already; {}", remedies.replace_or_skip);
                self.errors.add(row.line, self.header.name, text);
            }
            if without_password.contains(&row.name) {
                self.errors
                    .add(row.line, password_column(&self.header), &no_password);
            }
        }
        plan.obstacle
            .as_deref()
            .filter(|_| without_password.is_empty())
    }

    /// Reports and removes the rows whose name or hash has a problem.
    pub fn refuse_rows(
        &mut self,
        problem_of_name: impl Fn(&str) -> Option<String>,
        problem_of_hash: impl Fn(&str) -> Option<String>,
    ) {
        let hash_column = self.header.hash.unwrap_or(password_column(&self.header));
        self.rows.retain(|row| {
            if let Some(problem) = problem_of_name(&row.name) {
                self.errors.add(row.line, self.header.name, problem);
                return false;
            }
            if let Secret::Hash(hash) = &row.secret
                && let Some(problem) = problem_of_hash(hash)
            {
                self.errors.add(row.line, hash_column, problem);
                return false;
            }
            true
        });
    }
}

/// Returns the column to name in an error about a missing password.
fn password_column(header: &Header) -> Column {
    header.password.or(header.hash).unwrap_or(header.name)
}
