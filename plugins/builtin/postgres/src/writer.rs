//! Transactions that write a batch.
//!
//! A batch normally takes one transaction with two round trips:
//!
//! ```text
//!   BEGIN, lock the progress row, describe the statement  ->  progress of earlier attempts, parameter types
//!   rows, update the progress row, COMMIT                 ->
//! ```
//!
//! If a row is invalid, the transaction is repeated with isolated rows. Describing the statement locks its tables,
//! so the types cannot change before the commit.

use dunlin_postgres_client::{
    error::{Error, FEATURE_NOT_SUPPORTED},
    session::Session,
    wire::{Oid, Request},
};
use dunlin_sdk::{
    connector::{Batch, Outcome},
    template::Input,
};

use crate::{
    config::Config,
    pipeline::Pipeline,
    progress::{self, Progress},
    rows::{Rows, SavedRow},
};

/// Size of the encoded rows at which a transaction ends. It limits the memory for statements that repeat the payload.
const MAX_TRANSACTION_BYTES: usize = 8 << 20;

/// Maximum size of a written row that is saved to test later whether the statement still works.
const MAX_CONTROL_BYTES: usize = 256 << 10;

/// Settings for one transaction. With `synchronous_commit = off`, a crash would lose confirmed rows.
const SETTINGS: &str = "SELECT set_config('statement_timeout', $1, true), set_config('lock_timeout', $2, true), \
    set_config('idle_in_transaction_session_timeout', $1, true), set_config('client_min_messages', 'error', true), \
    CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END";

/// State that an instance keeps between batches.
#[derive(Default)]
pub struct History {
    /// ID of the batch with the latest commit.
    committed_batch: Option<u64>,
    /// Limit for the rows of a transaction. It is halved after a timeout, so that slow statements make progress.
    max_rows: Option<usize>,
    /// Whether the server has refused the statement with several rows, as it does with set-returning functions.
    needs_single_rows: bool,
    /// Recently written row. After an ambiguous error, it is tried again to test whether the statement still works.
    written: Option<SavedRow>,
}

/// Way to send the rows of a transaction, from the fastest to the slowest.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Each execution of the INSERT statement writes several rows.
    Combined,
    Single,
    /// The statement is executed for each row in its own subtransaction, so that an invalid row doesn't abort the
    /// others.
    Isolated,
}

/// One attempt to write a batch.
pub struct Writer<'a> {
    pub config: &'a Config,
    pub name: &'a str,
    pub batch: &'a Batch,
    pub session: &'a mut Session,
    pub history: &'a mut History,
}

impl Writer<'_> {
    /// Writes the batch. After an error, `outcomes` only covers the messages of committed transactions.
    pub fn write(mut self, outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        if self.batch.attempt > 0 {
            progress::end_earlier_attempts(self.session, self.batch.id)?;
        }
        let mut mode = if self.history.needs_single_rows {
            Mode::Single
        } else {
            Mode::Combined
        };
        while outcomes.len() < self.batch.messages.len() {
            let (mut progress, types) = self.begin()?;
            progress.messages = progress.messages.max(outcomes.len());
            match self.finish(&mut progress, &types, mode) {
                Ok(()) => {
                    self.history.needs_single_rows |= mode == Mode::Single;
                    outcomes.extend(progress.outcomes().skip(outcomes.len()));
                    continue;
                }
                Err(error) if mode == Mode::Isolated => return Err(error),
                Err(error) if mode == Mode::Combined && error.has_code(FEATURE_NOT_SUPPORTED) => {
                    mode = Mode::Single;
                }
                Err(error)
                    if error.may_be_caused_by_row_or_statement()
                        || error.is_caused_by_row(&self.config.reject_sqlstates) =>
                {
                    mode = Mode::Isolated;
                }
                Err(error) => return Err(error),
            }
            self.session
                .query(Request::default().run("ROLLBACK", &[]).sync())?;
        }
        Ok(())
    }

    /// Starts a transaction. Returns the progress of earlier transactions and the types of the parameters.
    fn begin(&mut self) -> Result<(Progress, Vec<Oid>), Error> {
        let Self { config, batch, .. } = *self;
        // The shorter timeout for locks lets the server report the cause before the connection times out.
        let timeouts =
            [config.timeout_ms, config.timeout_ms.div_ceil(2)].map(|millis| millis.to_string());
        let mut request = Request::default();
        request
            .run("BEGIN", &[])
            .run(SETTINGS, &[&timeouts[0], &timeouts[1]]);
        progress::mark_transaction(&mut request, batch.id);
        if config.deduplicate {
            progress::lock(&mut request, &config.progress_table, batch.id, self.name);
        }
        request
            .parse(&config.statement.sql(1), &[])
            .describe()
            .sync();
        let answer = self.session.query(&request)?;
        if answer.parameter_types.len() != config.statement.templates().len() {
            return Err(Error::Other(
                "the server found other parameters than the placeholders".into(),
            ));
        }
        let progress = if config.deduplicate {
            Progress::parse(&answer.row, batch.messages.len())?
        } else {
            Progress::default()
        };
        Ok((progress, answer.parameter_types))
    }

    /// Writes the messages that follow `progress`, advances it, and commits.
    fn finish(&mut self, progress: &mut Progress, types: &[Oid], mode: Mode) -> Result<(), Error> {
        let base_types = types
            .iter()
            .map(|&oid| self.session.base_type(oid))
            .collect::<Result<Vec<_>, _>>()?;
        let mut rows = Rows::new(self.config.statement.templates(), &base_types);
        let max_rows = self.history.max_rows.unwrap_or(usize::MAX);
        let first = std::mem::replace(&mut progress.messages, self.batch.messages.len());
        for (index, _) in self.batch.pending().filter(|&(index, _)| index >= first) {
            if rows.count() >= max_rows || rows.encoded_bytes() >= MAX_TRANSACTION_BYTES {
                progress.messages = index;
                break;
            }
            if let Err(reason) = rows.push(index, &Input::from_batch(self.batch, index)) {
                progress.rejected.insert(index, reason);
            }
        }
        let mut written = self.history.written.take();
        let pipeline = Pipeline {
            config: self.config,
            types,
            rows: &rows,
            batch: self.batch,
            written: written.as_ref(),
        };
        let result = self.commit(&pipeline, progress, mode);
        match &result {
            Ok(()) => {
                self.history.committed_batch = Some(self.batch.id);
                let latest = (0..rows.count()).rfind(|&row| {
                    let index = rows.message_index(row);
                    index < progress.messages
                        && !progress.rejected.contains_key(&index)
                        && rows.parameters(row..row + 1).values.len() <= MAX_CONTROL_BYTES
                });
                written = latest.map(|row| rows.save(row)).or(written);
                // Raises the row limit by only an eighth, so that further timeouts are rare.
                if rows.count() == max_rows {
                    self.history.max_rows = Some(max_rows + max_rows.div_ceil(8));
                }
            }
            Err(error) if error.is_timeout() && rows.count() > 0 => {
                self.history.max_rows = Some(rows.count().div_ceil(2));
            }
            Err(_) => {}
        }
        self.history.written = written;
        result
    }

    fn commit(
        &mut self,
        pipeline: &Pipeline<'_>,
        progress: &mut Progress,
        mode: Mode,
    ) -> Result<(), Error> {
        let mut request = Request::default();
        match mode {
            Mode::Combined => pipeline.add_all_rows(&mut request, self.config.statement.max_rows()),
            Mode::Single => pipeline.add_all_rows(&mut request, 1),
            Mode::Isolated => pipeline.write_each_row_in_subtransaction(self.session, progress)?,
        }
        if self.config.deduplicate {
            let table = &self.config.progress_table;
            progress.store(
                &mut request,
                table,
                self.batch.id,
                self.history.committed_batch,
            );
        }
        self.session.send(request.run("COMMIT", &[]).sync())?;
        if self.session.answer()?.is_committed {
            Ok(())
        } else {
            Err(Error::Other(
                "the server didn't commit the transaction".into(),
            ))
        }
    }
}
