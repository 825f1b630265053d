//! Two ways to send the rows of a transaction: all together, or isolated from each other's errors.

use std::collections::BTreeMap;

use dunlin_postgres_client::{
    error::{Error, ServerError},
    session::Session,
    wire::{Oid, Request},
};
use dunlin_sdk::{clock, connector::Batch, template::Input};

use crate::{
    config::Config,
    control::{Control, StatementStepPassed},
    progress::Progress,
    rows::{Rows, SavedRow},
};

// Limits for one round trip when each row has its own subtransaction. The server's errors can quote the values, and
// have to fit into the network buffers while the request is still being written.
const MAX_ISOLATED_ROWS: usize = 100;
const MAX_ISOLATED_BYTES: usize = 128 << 10;

/// Rows with the statement that writes them.
pub struct Pipeline<'a> {
    pub config: &'a Config,
    /// Parameter types for one row.
    pub types: &'a [Oid],
    pub rows: &'a Rows<'a>,
    pub batch: &'a Batch,
    /// Row that an earlier transaction has written successfully, if any. After an error with an unclear cause, it is
    /// run again to test whether the statement still works.
    pub written: Option<&'a SavedRow>,
}

/// Result of executing the statement once for each row, each time in its own subtransaction.
#[derive(Default)]
struct RowByRowResult {
    /// Number of rows that have been run.
    rows: usize,
    /// Error texts by row index, for errors that only the values of a row can cause.
    invalid: BTreeMap<usize, String>,
    /// Errors by row index, for errors that either the values or a faulty statement can cause.
    suspects: BTreeMap<usize, ServerError>,
    /// Whether the statement has changed the database for at least one row.
    has_written: bool,
}

impl Pipeline<'_> {
    /// Adds all rows to a request, with up to `group` rows in each execution. One error aborts the transaction.
    pub fn add_all_rows(&self, request: &mut Request, group: usize) {
        // Reserves space for the values, plus an estimate for the headers of protocol messages and the SQL text.
        request.reserve(self.rows.encoded_bytes() + 32 * self.rows.count() + 4096);
        let mut prepared_rows = 0;
        for start in (0..self.rows.count()).step_by(group) {
            let count = group.min(self.rows.count() - start);
            if count != prepared_rows {
                request.parse(&self.config.statement.sql(count), &self.types.repeat(count));
                prepared_rows = count;
            }
            request.execute(self.rows.parameters(start..start + count));
        }
    }

    /// Writes each row in its own subtransaction, and adds the invalid ones to `progress`. If that takes longer than
    /// the timeout, stops early and reduces the number of messages in `progress`.
    pub fn write_each_row_in_subtransaction(
        &self,
        session: &mut Session,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let mut request = Request::default();
        request
            .run("SAVEPOINT batch", &[])
            .run("SAVEPOINT message", &[]);
        session.query(request.sync())?;
        let first = self.execute_row_by_row(session, self.rows.count())?;
        let pass = self.rerun_to_confirm_row_errors(session, first)?;
        if pass.rows < self.rows.count() {
            progress.messages = self.rows.message_index(pass.rows);
        }
        let suspects = pass.suspects.into_iter();
        let suspects = suspects.map(|(row, error)| (row, Error::Server(error).to_string()));
        for (row, reason) in pass.invalid.into_iter().chain(suspects) {
            progress
                .rejected
                .insert(self.rows.message_index(row), reason);
        }
        progress
            .rejected
            .retain(|&index, _| index < progress.messages);
        Ok(())
    }

    /// Executes all rows a second time if some have failed with an error that either the row or the statement may have
    /// caused. Such a row counts as invalid only if it fails both times, and the statement works for other values. If a
    /// row fails like this without that proof, returns an error, so that the batch is retried. After a single run, a
    /// temporary server problem would look like invalid rows.
    fn rerun_to_confirm_row_errors(
        &self,
        session: &mut Session,
        first: RowByRowResult,
    ) -> Result<RowByRowResult, Error> {
        let Some(&suspect) = first.suspects.keys().next() else {
            return Ok(first);
        };
        let mut request = Request::default();
        request
            .run("ROLLBACK TO batch", &[])
            .run("SAVEPOINT message", &[]);
        session.query(request.sync())?;
        let failed = Input::from_batch(self.batch, self.rows.message_index(suspect));
        let message = |row| &self.batch.messages[self.rows.message_index(row)];
        let control = Control {
            statement: &self.config.statement,
            types: self.types,
            written: self.written,
        };
        let passed = if first.has_written {
            StatementStepPassed::Nothing
        } else {
            control.run(session, self.rows.empty_copy(), &failed)?
        };
        let mut second = self.execute_row_by_row(session, first.rows)?;
        let is_unproven = |row: &usize, error: &mut ServerError| {
            !(first.suspects.contains_key(row)
                && (second.has_written || passed.got_past_step_of(error)))
        };
        let unproven = second.suspects.extract_if(.., is_unproven).next();
        match unproven {
            None => Ok(second),
            Some((row, error)) => Err(Error::Other(format!(
                "cannot write the message on topic {:.200}: {}",
                message(row).topic,
                Error::Server(error)
            ))),
        }
    }

    /// Executes the statement for each of the first `count` rows in its own subtransaction, and collects the errors.
    /// Stops early at the timeout.
    fn execute_row_by_row(
        &self,
        session: &mut Session,
        count: usize,
    ) -> Result<RowByRowResult, Error> {
        let stop = clock::monotonic() + self.config.timeout();
        let sql = self.config.statement.sql(1);
        let mut pass = RowByRowResult::default();
        let mut next = 0;
        while next < count && (next == 0 || clock::monotonic() < stop) {
            let (first, mut request) = (next, Request::default());
            while next < count.min(first + MAX_ISOLATED_ROWS)
                && request.as_bytes().len() < MAX_ISOLATED_BYTES
            {
                // A successful row sets a new savepoint, so the unconditional rollback only undoes a failed row. Many
                // rows can therefore be sent without waiting for answers.
                request
                    .parse(&sql, self.types)
                    .execute(self.rows.parameters(next..next + 1))
                    .run("SET CONSTRAINTS ALL IMMEDIATE", &[])
                    .run("SET CONSTRAINTS ALL DEFERRED", &[])
                    .run("RELEASE message", &[])
                    .run("SAVEPOINT message", &[])
                    .sync()
                    .run("ROLLBACK TO message", &[])
                    .sync();
                next += 1;
            }
            session.send(&request)?;
            for row in first..next {
                match session.answer() {
                    Ok(answer) => pass.has_written |= !answer.has_no_effect,
                    Err(error) if error.is_caused_by_row(&self.config.reject_sqlstates) => {
                        pass.invalid.insert(row, error.to_string());
                    }
                    Err(Error::Server(error)) if error.may_be_caused_by_row_or_statement() => {
                        pass.suspects.insert(row, error);
                    }
                    Err(error) => return Err(error),
                }
                session.answer()?;
            }
        }
        pass.rows = next;
        Ok(pass)
    }
}
