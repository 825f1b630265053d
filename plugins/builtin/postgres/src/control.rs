//! Control rows, which show that the statement works if no row of the batch does.
//!
//! The first control row is that of a message that has been written before. The others are the failed row with plain
//! values. These are only planned and never run, so no trigger sees data that no client has sent.

use dunlin_postgres_client::{
    error::{Error, ServerError, UNIQUE_VIOLATION},
    session::{Answer, Session},
    wire::{Oid, Request},
};
use dunlin_sdk::template::Input;

use crate::{
    rows::{Rows, SavedRow},
    statement::Statement,
};

/// `bigint`, `smallint`, `integer`, `text`, `real`, `double precision`, `character`, `varchar` and `numeric`.
const NUMBER_AND_TEXT_TYPE_OIDS: [Oid; 9] = [20, 21, 23, 25, 700, 701, 1042, 1043, 1700];

/// `date`, `timestamp`, `timestamptz` and `uuid`, for which `1` is not a valid value.
const TIME_AND_UUID_TYPE_OIDS: [Oid; 4] = [1082, 1114, 1184, 2950];

/// How far PostgreSQL got in running the statement (binding parameters, checking constraints, completing it) with a
/// control row. A control row has harmless values, and shows whether the statement itself works.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatementStepPassed {
    Nothing,
    /// The server has converted the parameters, and evaluated the expressions that only depend on them.
    Bind,
    /// The test row has passed the table's constraint checks, but was not inserted because it exists already. Triggers
    /// that follow the insert have not run.
    Checks,
    Everything,
}

impl StatementStepPassed {
    /// Returns whether a test row with harmless values got past the step of the statement (bind, constraint checks or
    /// triggers) at which a message's row failed with `error`. If so, the message is at fault, not the statement.
    pub fn got_past_step_of(self, error: &ServerError) -> bool {
        let needed = if !error.is_after_bind {
            StatementStepPassed::Bind
        } else if error.has_context {
            StatementStepPassed::Everything
        } else {
            StatementStepPassed::Checks
        };
        self >= needed
    }
}

/// Test that finds out whether a database error was caused by a message or by the configured SQL statement. It runs the
/// statement with control rows, whose values are known to be harmless.
pub struct Control<'a> {
    pub statement: &'a Statement,
    /// Parameter types for one row.
    pub types: &'a [Oid],
    /// Row that an earlier transaction has written.
    pub written: Option<&'a SavedRow>,
}

impl Control<'_> {
    /// Runs the statement with control rows (rows with harmless values) after the message `failed` has caused an error,
    /// and returns how far the statement got. Rolls back to the savepoint `message` after each row. `rows` must be
    /// empty.
    pub fn run(
        &self,
        session: &mut Session,
        mut rows: Rows<'_>,
        failed: &Input<'_>,
    ) -> Result<StatementStepPassed, Error> {
        let mut passed = StatementStepPassed::Nothing;
        if let Some(written) = self.written.and_then(|row| rows.restore(row)) {
            let result = self.attempt(session, |request| {
                request
                    .execute(written)
                    .run("SET CONSTRAINTS ALL IMMEDIATE", &[]);
            })?;
            passed = match result {
                Ok(answer) if !answer.has_no_effect => StatementStepPassed::Everything,
                // `max_rows() > 1` means that the statement is a plain INSERT. If a plain INSERT has no effect, ON
                // CONFLICT DO NOTHING has skipped the row, which happens only after the row has passed all other
                // checks.
                Ok(_) if self.statement.max_rows() > 1 => StatementStepPassed::Checks,
                Ok(_) => StatementStepPassed::Bind,
                Err(error) if error.code == UNIQUE_VIOLATION && !error.has_context => {
                    StatementStepPassed::Checks
                }
                Err(error) if error.is_after_bind => StatementStepPassed::Bind,
                Err(_) => StatementStepPassed::Nothing,
            };
        }
        let selections: [fn(Oid) -> bool; 2] = [
            |oid| NUMBER_AND_TEXT_TYPE_OIDS.contains(&oid),
            |oid| !TIME_AND_UUID_TYPE_OIDS.contains(&oid),
        ];
        for is_replaced in selections {
            let row = rows.count();
            if passed == StatementStepPassed::Nothing
                && rows.push_replacing(0, failed, is_replaced).is_ok()
            {
                let result = self.attempt(session, |request| {
                    request.bind(rows.parameters(row..row + 1));
                })?;
                passed = result.map_or(StatementStepPassed::Nothing, |_| StatementStepPassed::Bind);
            }
        }
        Ok(passed)
    }

    /// Sends a request that parses the configured SQL statement and then has the protocol messages that `steps` adds.
    /// Rolls back to the savepoint `message` afterwards, so that the test leaves no data behind.
    fn attempt(
        &self,
        session: &mut Session,
        steps: impl FnOnce(&mut Request),
    ) -> Result<Result<Answer, ServerError>, Error> {
        let mut request = Request::default();
        steps(request.parse(&self.statement.sql(1), self.types));
        session.send(request.sync().run("ROLLBACK TO message", &[]).sync())?;
        let result = match session.answer() {
            Ok(answer) => Ok(answer),
            Err(Error::Server(error)) if !error.is_fatal => Err(error),
            Err(error) => return Err(error),
        };
        session.answer()?;
        Ok(result)
    }
}
