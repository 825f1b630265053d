//! Errors of the connection and the server, and which of them a row has caused.

use std::fmt;

use dunlin_sdk::tcp;

/// Maximum length of each part of a server's error. The server may quote a whole payload.
const MAX_FIELD_BYTES: usize = 300;

/// SQLSTATE classes of PostgreSQL ("Appendix A. PostgreSQL Error Codes") and TimescaleDB (TS) whose errors are retried.
///
/// The remaining classes depend on the values of a row: cardinality violations (21), data exceptions (22), constraint
/// violations (23, 44), limits such as the size of an index entry (54), and exceptions that triggers raise, with the
/// class P0 or one of their own.
const RETRIED_CLASSES: &str = "00 01 02 03 08 09 0A 0B 0F 0L 0P 0Z 10 20 24 25 26 27 28 2B 2D 2F 34 38 39 3B 3D 3F \
                             40 42 53 55 57 58 72 F0 HV TS XX";

/// SQLSTATE classes and codes whose cause can be either a value in the row or a faulty statement. All belong to
/// [`RETRIED_CLASSES`]. Examples: a cast of NaN to an integer (0A), a CASE without a match (20), exceptions in
/// functions of other languages (2F, 38, 39), the syntax of types such as `ltree` and `tsquery` (42601, 42602, 42622),
/// and errors of extensions such as PostGIS (XX000).
const ROW_OR_STATEMENT_ERROR_CODES: &str = "0A 20 2F 38 39 42601 42602 42622 XX000";

/// Function of the server that checks rows against policies. Unlike the message, its name is never translated.
const ROW_SECURITY_ROUTINE: &str = "ExecWithCheckOptions";

/// SQLSTATE for a sequence that has reached its limit. Unlike other data exceptions, it isn't caused by the row.
const SEQUENCE_EXHAUSTED: &str = "2200H";
const QUERY_CANCELED: &str = "57014";
pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
pub const INSUFFICIENT_PRIVILEGE: &str = "42501";
pub const UNIQUE_VIOLATION: &str = "23505";

#[derive(Debug)]
pub enum Error {
    /// The server answered with an error. The session can still be used.
    Server(ServerError),
    /// Failed operation, such as "cannot connect", and the cause.
    Network(&'static str, tcp::Error),
    Other(String),
}

/// Content of an ErrorResponse.
#[derive(Debug, Default)]
pub struct ServerError {
    /// SQLSTATE.
    pub code: String,
    /// Whether the server closes the connection.
    pub is_fatal: bool,
    /// Whether the error occurred after the Bind step, in which the server only converts the parameters and plans the
    /// statement.
    pub is_after_bind: bool,
    /// Whether the error has a context, such as a line of a trigger function.
    pub has_context: bool,
    routine: String,
    message: String,
    detail: String,
}

impl Error {
    pub fn malformed() -> Self {
        Error::Other("the server sent a message that violates the PostgreSQL protocol".into())
    }

    pub fn has_code(&self, code: &str) -> bool {
        matches!(self, Error::Server(error) if error.code == code)
    }

    pub fn is_timeout(&self) -> bool {
        matches!(self, Error::Network(_, tcp::Error::TimedOut)) || self.has_code(QUERY_CANCELED)
    }

    pub fn may_be_caused_by_row_or_statement(&self) -> bool {
        matches!(self, Error::Server(error) if error.may_be_caused_by_row_or_statement())
    }

    /// Returns whether the values of a row have caused the error. `extra_codes` are further SQLSTATEs that count.
    pub fn is_caused_by_row(&self, extra_codes: &[String]) -> bool {
        let Error::Server(ServerError {
            code,
            is_fatal: false,
            ..
        }) = self
        else {
            return false;
        };
        let Some(class) = code.get(..2) else {
            return false;
        };
        let is_retried =
            code == SEQUENCE_EXHAUSTED || RETRIED_CLASSES.split(' ').any(|other| other == class);
        !is_retried || extra_codes.contains(code)
    }
}

impl ServerError {
    /// Returns whether the cause of the error is unclear: it may be either the values of a row or a faulty statement.
    pub fn may_be_caused_by_row_or_statement(&self) -> bool {
        let mut prefixes = ROW_OR_STATEMENT_ERROR_CODES.split(' ');
        let violates_policy =
            self.code == INSUFFICIENT_PRIVILEGE && self.routine == ROW_SECURITY_ROUTINE;
        !self.is_fatal && (violates_policy || prefixes.any(|prefix| self.code.starts_with(prefix)))
    }

    /// Parses the body of an ErrorResponse, which may be truncated.
    pub fn parse(body: &[u8]) -> Self {
        let mut error = ServerError::default();
        for (kind, value) in body
            .split(|&byte| byte == 0)
            .filter_map(<[u8]>::split_first)
        {
            match kind {
                // Reads both severity fields: `S` may be translated, and connection poolers don't send `V`.
                b'S' | b'V' => error.is_fatal |= matches!(value, b"FATAL" | b"PANIC"),
                b'C' => error.code = printable(value),
                b'M' => error.message = printable(value),
                b'D' => error.detail = printable(value),
                b'R' => error.routine = printable(value),
                b'W' => error.has_context = true,
                _ => {}
            }
        }
        error
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Server(error) => {
                write!(f, "{} (SQLSTATE {})", error.message, error.code)?;
                if !error.detail.is_empty() {
                    write!(f, ": {}", error.detail)?;
                }
                Ok(())
            }
            Error::Network(operation, error) => write!(f, "{operation}: {error}"),
            Error::Other(reason) => f.write_str(reason),
        }
    }
}

impl From<dunlin_scram::Error> for Error {
    fn from(error: dunlin_scram::Error) -> Self {
        Error::Other(error.to_string())
    }
}

/// Converts bytes to text for the log: truncates them to `MAX_FIELD_BYTES`, and replaces control characters with
/// spaces.
fn printable(bytes: &[u8]) -> String {
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_FIELD_BYTES)]);
    let mut text = start.replace(char::is_control, " ");
    if bytes.len() > MAX_FIELD_BYTES {
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(severity: &str, code: &str) -> Error {
        Error::Server(ServerError::parse(
            format!("V{severity}\0C{code}\0Ma\nb\0Dc\0\0").as_bytes(),
        ))
    }

    #[test]
    fn only_errors_of_values_reject_a_row() {
        for code in ["22P02", "23505", "23503", "P0001", "54000", "U1234"] {
            assert!(error("ERROR", code).is_caused_by_row(&[]), "{code}");
            assert!(!error("FATAL", code).is_caused_by_row(&[]), "{code}");
        }
        for code in [
            "28P01", "42P01", "42703", "42501", "25006", "53100", "40P01", "0A000", "2200H",
            "XX000", "",
        ] {
            assert!(!error("ERROR", code).is_caused_by_row(&[]), "{code}");
        }
        assert!(error("ERROR", "XX000").is_caused_by_row(&["XX000".into()]));
    }

    #[test]
    fn reasons_are_one_short_line() {
        assert_eq!(
            error("ERROR", "22P02").to_string(),
            "a b (SQLSTATE 22P02): c"
        );
        assert_eq!(
            ServerError::parse(&[b'M'; 9000]).message.len(),
            MAX_FIELD_BYTES + 3
        );
    }
}
