//! Two ways to send the rows of a transaction: all together, or isolated from each other's errors.

use dunlin_sdk::clock;

use crate::{
    config::Config,
    error::Error,
    progress::Progress,
    rows::Rows,
    session::Session,
    wire::{Oid, Request},
};

// Limits for the isolated rows of one round trip. Their errors can quote the values, and have to fit into the network
// buffers while the request is written.
const MAX_ISOLATED_ROWS: usize = 100;
const MAX_ISOLATED_BYTES: usize = 128 << 10;

/// Rows with the statement that writes them.
pub struct Pipeline<'a> {
    pub config: &'a Config,
    /// Parameter types for one row.
    pub types: &'a [Oid],
    pub rows: &'a Rows<'a>,
}

impl Pipeline<'_> {
    /// Adds all rows to a request, with up to `group` rows in each execution. One error aborts the transaction.
    pub fn together(&self, request: &mut Request, group: usize) {
        // The rest is for message headers and statements.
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
    pub fn isolated(&self, session: &mut Session, progress: &mut Progress) -> Result<(), Error> {
        let stop = clock::monotonic() + self.config.timeout();
        let sql = self.config.statement.sql(1);
        session.query(Request::default().run("SAVEPOINT message", &[]).sync())?;
        let mut next = 0;
        while next < self.rows.count() {
            if next > 0 && clock::monotonic() >= stop {
                progress.messages = self.rows.message_index(next);
                break;
            }
            let (first, mut request) = (next, Request::default());
            while next < self.rows.count().min(first + MAX_ISOLATED_ROWS)
                && request.as_bytes().len() < MAX_ISOLATED_BYTES
            {
                // A valid row moves the savepoint behind itself, so that the rollback only undoes an invalid row. The
                // request therefore doesn't depend on the answers.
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
                    Ok(_) => {}
                    Err(error) if error.is_caused_by_row(&self.config.reject_sqlstates) => {
                        progress
                            .rejected
                            .insert(self.rows.message_index(row), error.to_string());
                    }
                    Err(error) => return Err(error),
                }
                session.answer()?;
            }
        }
        progress
            .rejected
            .retain(|&index, _| index < progress.messages);
        Ok(())
    }
}
