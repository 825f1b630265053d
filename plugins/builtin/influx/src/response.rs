//! Meaning of the server's response to a write request.

use dunlin_sdk::http::Response;
use serde_json::Value;

/// Parts of the error messages with which the servers refuse points. Status 400 alone isn't enough:
/// it is also the answer to a missing database name, a wrong path or HTTP on an HTTPS port.
const POINT_ERRORS: [&str; 10] = [
    "partial write",
    "unable to parse",
    "failed to parse",
    "parsing failed",
    "line protocol",
    LINE_LIST,
    "field type conflict",
    "schema conflict",
    "outside of the retention period",
    "too long line",
];

/// Text after which InfluxDB Cloud Serverless lists refused lines.
const LINE_LIST: &str = "errors encountered on line";

/// Parts of the error messages for the limits of InfluxDB 3.
const LIMITS: [(&str, Limit); 6] = [
    ("Adding a new database", Limit::Databases),
    ("would exceed number of tables", Limit::Tables),
    ("couldn't create new table", Limit::Tables),
    ("would exceed number of columns", Limit::Columns),
    ("couldn't create columns", Limit::Columns),
    ("service limit reached", Limit::Columns),
];

/// Number of refused lines in a response from which the server may have truncated the list.
const REFUSED_LINE_LIST_TRUNCATION_THRESHOLD: usize = 100;

/// Length from which a secret doesn't occur in ordinary words by chance.
const MIN_DISTINCT_SECRET_BYTES: usize = 8;

#[derive(Clone, Copy)]
enum Limit {
    Databases,
    Tables,
    Columns,
}

/// Whether the content of a message can add tables or columns to the database. If InfluxDB reports
/// too many tables or columns although messages can't add any, the configuration is at fault, and
/// no message is rejected.
#[derive(Clone, Copy)]
pub struct PossibleSchemaAdditions {
    pub tables: bool,
    pub columns: bool,
}

/// Reason why a write request didn't succeed.
pub enum Failure {
    /// The server refuses at least one of the points, or the size of the request. It may have
    /// written the other points.
    Refused(String, RefusedPoints),
    /// The request failed for a reason other than its points, so all of them are retried.
    Unavailable(String),
}

/// Description of the refused points of a request.
pub enum RefusedPoints {
    /// The lines that the server names, and whether it has written all others.
    Lines(Vec<RefusedLine>, bool),
    /// Number of refused points, and a field type conflict that at least one of them has.
    Conflict(usize, Conflict),
    /// InfluxDB has refused this many points because they are older than the retention period. They
    /// are therefore the oldest points of the request.
    OutsideRetention(usize),
    Unknown,
}

pub struct RefusedLine {
    /// Position in the request, from 0.
    pub position: usize,
    pub reason: String,
    pub conflict: Option<Conflict>,
}

/// Field that exists with another type.
pub struct Conflict {
    /// Measurement that contains the field. `None` if the server reports the line number instead.
    pub measurement: Option<String>,
    pub field: String,
    /// Type of the refused value, such as `float`.
    pub kind: String,
}

/// Returns the result of a write. Reasons never contain `secrets`, which a server or proxy may quote from the request.
pub fn interpret(
    response: &Response,
    additions: PossibleSchemaAdditions,
    secrets: &[String],
) -> Result<(), Failure> {
    let status = response.status;
    // A response with status 200 and a body is no success: it comes from something other than a
    // database, such as a login form.
    if status == 204 || (status == 200 && response.body.is_empty()) {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&response.body);
    let describe = |text: &str| {
        let mask = |text: String, secret: &String| without_secret(&text, secret);
        let masked = secrets.iter().fold(text.trim().to_owned(), mask);
        format!("status {status}: {masked:.400}")
    };
    let reason = describe(&body);
    match status {
        400 | 422 => {}
        413 => return Err(Failure::Refused(reason, RefusedPoints::Unknown)),
        _ => return Err(Failure::Unavailable(reason)),
    }
    let json: Value = serde_json::from_str(&body).unwrap_or_default();
    let message = json["message"].as_str().or(json["error"].as_str());
    let message = message.unwrap_or(&body);
    let lines = parse_refused_line_positions_and_errors(&json, message);

    let mut texts = lines.iter().map(|line| line.1).chain([message]);
    let is_avoidable = |limit| match limit {
        Limit::Databases => false,
        Limit::Tables => additions.tables,
        Limit::Columns => additions.columns,
    };
    if let Some(text) = texts.find(|text| exceeded_limit(text).is_some_and(|it| !is_avoidable(it)))
    {
        return Err(Failure::Unavailable(describe(text)));
    }
    let is_about_points = status == 422
        || exceeded_limit(message).is_some()
        || POINT_ERRORS.iter().any(|error| body.contains(error));
    if !is_about_points {
        return Err(Failure::Unavailable(reason));
    }
    let dropped = message.rsplit_once(" dropped=");
    let dropped = dropped.and_then(|(_, rest)| leading_number(rest));
    let culprits = match (dropped, conflict(message)) {
        _ if !lines.is_empty() => {
            let has_written_others = json["data"].is_array()
                && message.starts_with("partial write")
                && lines.len() < REFUSED_LINE_LIST_TRUNCATION_THRESHOLD;
            let lines = lines.into_iter().map(|(position, text)| RefusedLine {
                position,
                reason: describe(text),
                conflict: conflict(text),
            });
            RefusedPoints::Lines(lines.collect(), has_written_others)
        }
        (Some(count), Some(conflict)) => RefusedPoints::Conflict(count, conflict),
        (Some(count), None) if message.contains("retention policy") => {
            RefusedPoints::OutsideRetention(count)
        }
        _ => RefusedPoints::Unknown,
    };
    Err(Failure::Refused(reason, culprits))
}

/// Replaces a secret in a text. A short one stays where it is only a part of a word.
fn without_secret(text: &str, secret: &str) -> String {
    let mut masked = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(secret) {
        let end = start + secret.len();
        let is_in_word = text[..start].ends_with(char::is_alphanumeric)
            || text[end..].starts_with(char::is_alphanumeric);
        if secret.len() >= MIN_DISTINCT_SECRET_BYTES || !is_in_word {
            masked.push_str(&text[copied..start]);
            masked.push_str("(secret)");
            copied = end;
        }
    }
    masked + &text[copied..]
}

/// Returns the positions and errors of the lines that InfluxDB 3 names.
fn parse_refused_line_positions_and_errors<'a>(
    json: &'a Value,
    message: &'a str,
) -> Vec<(usize, &'a str)> {
    // Ignores a list that follows a quote. Errors about type conflicts quote field names, and a
    // client could choose a name that looks like a list of refused lines.
    if let Some((start, list)) = message.split_once(LINE_LIST)
        && !start.contains(['"', '\''])
    {
        let line = |text: &'a str| {
            let number = leading_number(text.split_once("line ")?.1)?;
            Some((number.checked_sub(1)?, text))
        };
        return list.lines().filter_map(line).collect();
    }
    let line = |entry: &'a Value| {
        let number = usize::try_from(entry["line_number"].as_u64()?).ok()?;
        Some((number.checked_sub(1)?, entry["error_message"].as_str()?))
    };
    // Ignores the whole list if an entry is unreadable. Otherwise, the refused line of that entry
    // would count as written.
    let lines: Option<Vec<_>> = match &json["data"] {
        Value::Array(entries) => entries.iter().map(line).collect(),
        entry => line(entry).map(|line| vec![line]),
    };
    lines.unwrap_or_default()
}

fn exceeded_limit(text: &str) -> Option<Limit> {
    // Searches only the text before the first quote. Quoted names come from messages, and a name
    // that looks like a limit error would block the queue.
    let quote = text
        .find(['"', '`'])
        .into_iter()
        .chain(text.find(" '"))
        .min();
    let start = &text[..quote.unwrap_or(text.len())];
    let known = LIMITS.iter().find(|(part, _)| start.contains(part));
    known.map(|it| it.1)
}

fn conflict(text: &str) -> Option<Conflict> {
    let (measurement, field, kind) = match text.split_once("conflict: input field \"") {
        Some((_, rest)) => {
            let (field, rest) = rest.split_once("\" on measurement \"")?;
            let (measurement, rest) = rest.rsplit_once("\" is type ")?;
            (Some(measurement), field, rest.split_once(',')?.0)
        }
        None => {
            let rest = text.strip_prefix("invalid column type for column '")?;
            let (field, rest) = rest.rsplit_once("', expected ")?;
            (
                None,
                field,
                rest.split_once("got iox::column_type::field::")?.1,
            )
        }
    };
    Some(Conflict {
        measurement: measurement.map(str::to_owned),
        field: field.to_owned(),
        kind: kind.to_owned(),
    })
}

fn leading_number(text: &str) -> Option<usize> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    text[..digits].parse().ok()
}
