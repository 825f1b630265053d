//! Encoding and decoding of messages ("Frontend/Backend Protocol", "Message Formats" in PostgreSQL's manual).
//!
//! Only the unnamed statement and the unnamed portal are used. A session therefore has no state outside of
//! transactions, which connection poolers require.

use crate::error::Error;

/// Maximum number of parameters of a statement. Some servers and poolers read the count as a signed number.
pub const MAX_PARAMETERS: usize = i16::MAX as usize;

const PROTOCOL_VERSION: u32 = 3 << 16;
const SSL_REQUEST_CODE: u32 = 80_877_103;

/// Object ID of a data type.
pub type Oid = u32;

/// Messages to send with one write.
#[derive(Default)]
pub struct Request(Vec<u8>);

/// Encoded parameters of a Bind message.
#[derive(Clone, Copy)]
pub struct Parameters<'a> {
    /// Format code of each parameter (text or binary), in two bytes each.
    pub formats: &'a [u8],
    /// Length and content of each parameter.
    pub values: &'a [u8],
}

impl Request {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    pub fn ssl_request(&mut self) -> &mut Self {
        self.untagged(&[&SSL_REQUEST_CODE.to_be_bytes()])
    }

    pub fn startup(&mut self, settings: &[(&str, &str)]) -> &mut Self {
        let settings: String = settings
            .iter()
            .flat_map(|&(name, value)| [name, "\0", value, "\0"])
            .collect();
        self.untagged(&[&PROTOCOL_VERSION.to_be_bytes(), settings.as_bytes(), b"\0"])
    }

    pub fn password(&mut self, password: &str) -> &mut Self {
        self.message(b'p', &[password.as_bytes(), b"\0"])
    }

    pub fn sasl_initial_response(&mut self, mechanism: &str, data: &str) -> &mut Self {
        self.message(
            b'p',
            &[
                mechanism.as_bytes(),
                b"\0",
                &length(data.len()),
                data.as_bytes(),
            ],
        )
    }

    pub fn sasl_response(&mut self, data: &str) -> &mut Self {
        self.message(b'p', &[data.as_bytes()])
    }

    /// Prepares a statement. The server infers the parameter types that `types` doesn't contain.
    pub fn parse(&mut self, sql: &str, types: &[Oid]) -> &mut Self {
        let oids: Vec<u8> = types.iter().flat_map(|oid| oid.to_be_bytes()).collect();
        self.message(
            b'P',
            &[
                b"\0",
                sql.as_bytes(),
                b"\0",
                &encode_parameter_count(types.len()),
                &oids,
            ],
        )
    }

    /// Asks for the parameter types of the prepared statement.
    pub fn describe(&mut self) -> &mut Self {
        self.message(b'D', &[b"S\0"])
    }

    /// Lets the server convert the parameters and plan the prepared statement, without running it.
    pub fn bind(&mut self, Parameters { formats, values }: Parameters<'_>) -> &mut Self {
        let count = encode_parameter_count(formats.len() / 2);
        self.message(b'B', &[b"\0\0", &count, formats, &count, values, &[0; 2]])
    }

    /// Runs the prepared statement, with results in text format.
    pub fn execute(&mut self, parameters: Parameters<'_>) -> &mut Self {
        self.bind(parameters).message(b'E', &[b"\0", &[0; 4]])
    }

    /// Prepares and runs a statement with parameters in text format.
    pub fn run(&mut self, sql: &str, parameters: &[&str]) -> &mut Self {
        let mut values = Vec::new();
        for parameter in parameters {
            put_value(&mut values, parameter.as_bytes());
        }
        let formats = &vec![0; 2 * parameters.len()];
        self.parse(sql, &[]).execute(Parameters {
            formats,
            values: &values,
        })
    }

    /// Ends a pipeline. After an error, the server skips all messages up to this one.
    pub fn sync(&mut self) -> &mut Self {
        self.message(b'S', &[])
    }

    pub fn terminate(&mut self) -> &mut Self {
        self.message(b'X', &[])
    }

    fn message(&mut self, tag: u8, parts: &[&[u8]]) -> &mut Self {
        self.0.push(tag);
        self.untagged(parts)
    }

    fn untagged(&mut self, parts: &[&[u8]]) -> &mut Self {
        let body_bytes: usize = parts.iter().map(|part| part.len()).sum();
        self.0.extend_from_slice(&length(4 + body_bytes));
        for part in parts {
            self.0.extend_from_slice(part);
        }
        self
    }
}

/// Appends a parameter with its length.
pub fn put_value(values: &mut Vec<u8>, value: &[u8]) {
    values.extend_from_slice(&length(value.len()));
    values.extend_from_slice(value);
}

pub fn put_null(values: &mut Vec<u8>) {
    values.extend_from_slice(&(-1_i32).to_be_bytes());
}

/// Parses the body of a ParameterDescription.
pub fn parameter_types(mut body: &[u8]) -> Result<Vec<Oid>, Error> {
    let count = u16::from_be_bytes(take(&mut body)?);
    (0..count)
        .map(|_| take(&mut body).map(Oid::from_be_bytes))
        .collect()
}

/// Parses the body of a DataRow in text format. NULL becomes an empty string.
pub fn columns(mut body: &[u8]) -> Result<Vec<String>, Error> {
    let count = u16::from_be_bytes(take(&mut body)?);
    let column = |_| {
        let length = usize::try_from(i32::from_be_bytes(take(&mut body)?)).unwrap_or(0);
        let value = body.split_off(..length).ok_or_else(Error::malformed)?;
        Ok(String::from_utf8_lossy(value).into_owned())
    };
    (0..count).map(column).collect()
}

/// Parses the body of a RowDescription.
pub fn column_names(mut body: &[u8]) -> Result<Vec<String>, Error> {
    let count = u16::from_be_bytes(take(&mut body)?);
    let column = |_| {
        let end = body.iter().position(|byte| *byte == 0);
        let name = end.and_then(|end| body.split_off(..end));
        let name = name.ok_or_else(Error::malformed)?;
        // Skips the end of the name, and the table, number, type, size, modifier and format of the column.
        take::<19>(&mut body)?;
        Ok(String::from_utf8_lossy(name).into_owned())
    };
    (0..count).map(column).collect()
}

/// Removes the first bytes of a message.
pub fn take<const N: usize>(body: &mut &[u8]) -> Result<[u8; N], Error> {
    let (first, rest) = body.split_first_chunk().ok_or_else(Error::malformed)?;
    *body = rest;
    Ok(*first)
}

fn length(bytes: usize) -> [u8; 4] {
    debug_assert!(i32::try_from(bytes).is_ok());
    (bytes as u32).to_be_bytes()
}

fn encode_parameter_count(parameters: usize) -> [u8; 2] {
    debug_assert!(parameters <= MAX_PARAMETERS);
    (parameters as u16).to_be_bytes()
}
