//! The configured SQL statement, with parameters in place of its placeholders.

use std::{fmt::Write, ops::Range};

use dunlin_postgres_client::wire::MAX_PARAMETERS;
use dunlin_sdk::template::Template;
use serde::Deserialize;

use crate::lexer::{self, Kind, Token};

/// Statements that can write rows and cannot end the transaction.
const COMMANDS: [&str; 7] = [
    "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "SELECT", "CALL",
];

/// Maximum number of rows in one INSERT. With more rows, parsing the longer statement costs more time than it saves.
const MAX_COMBINED_ROWS: usize = 50;

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Statement {
    text: String,
    /// Template of each parameter. Equal placeholders are separate parameters, so that their types can differ.
    templates: Vec<Template>,
    /// Position of each placeholder in `text`.
    spans: Vec<Range<usize>>,
    /// Position of the parentheses after VALUES, if repeating them has the same effect as repeating the statement.
    tuple: Option<Range<usize>>,
}

impl Statement {
    pub fn templates(&self) -> &[Template] {
        &self.templates
    }

    /// Returns the number of rows that one execution can write.
    pub fn max_rows(&self) -> usize {
        match self.tuple {
            Some(_) => MAX_COMBINED_ROWS.min(MAX_PARAMETERS / self.spans.len().max(1)),
            None => 1,
        }
    }

    /// Returns the SQL for a number of rows.
    pub fn sql(&self, rows: usize) -> String {
        debug_assert!((1..=self.max_rows()).contains(&rows));
        let repeated = self.tuple.clone().unwrap_or(0..self.text.len());
        let mut sql = self.text[..repeated.start].to_owned();
        for row in 0..rows {
            if row > 0 {
                sql.push(',');
            }
            let mut position = repeated.start;
            for (index, span) in self.spans.iter().enumerate() {
                let number = row * self.spans.len() + index + 1;
                // The spaces keep the parameter apart from adjacent words. Writing to a string cannot fail.
                let _ = write!(sql, "{} ${number} ", &self.text[position..span.start]);
                position = span.end;
            }
            sql.push_str(&self.text[position..repeated.end]);
        }
        sql + &self.text[repeated.end..]
    }
}

impl TryFrom<String> for Statement {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut tokens = lexer::tokens(&text)?;
        tokens.pop_if(|token| token.is(";"));
        if let Some(token) = tokens.iter().find(|token| token.is(";")) {
            return Err(lexer::error(
                &text,
                token.start,
                "only one statement is allowed",
            ));
        }
        if !tokens
            .first()
            .is_some_and(|first| COMMANDS.iter().any(|command| first.is(command)))
        {
            return Err(format!(
                "the statement must start with one of {}",
                COMMANDS.join(", ")
            ));
        }
        let tuple = find_values_tuple_for_multi_row_insert(&tokens);
        let (mut templates, mut spans) = (Vec::new(), Vec::new());
        for token in tokens {
            if let Kind::Placeholder(template) = token.kind {
                templates.push(template);
                spans.push(token.start..token.start + token.text.len());
            }
        }
        if templates.len() > MAX_PARAMETERS {
            return Err(format!(
                "the statement has more than {MAX_PARAMETERS} placeholders"
            ));
        }
        Ok(Statement {
            text,
            templates,
            spans,
            tuple,
        })
    }
}

/// Finds the tuple in `INSERT INTO ... VALUES (...) [ON CONFLICT ... DO NOTHING]`.
fn find_values_tuple_for_multi_row_insert(tokens: &[Token<'_>]) -> Option<Range<usize>> {
    // A subquery wouldn't see the earlier rows of the same statement.
    let has_query = tokens.iter().any(|token| {
        ["SELECT", "TABLE", "WITH"]
            .iter()
            .any(|word| token.is(word))
    });
    if has_query || !tokens.first()?.is("INSERT") {
        return None;
    }
    let open = tokens
        .windows(2)
        .position(|pair| pair[0].is("VALUES") && pair[1].is("("))?
        + 1;
    let mut depth = 0;
    let length = tokens[open..].iter().position(|token| {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        depth == 0
    })?;
    let (before, after) = (&tokens[..open], &tokens[open + length + 1..]);
    let is_plain = match after {
        [] => true,
        [on, .., action, nothing] => on.is("ON") && action.is("DO") && nothing.is("NOTHING"),
        _ => false,
    };
    let is_constant = before
        .iter()
        .chain(after)
        .all(|token| !matches!(token.kind, Kind::Placeholder(_)));
    (is_plain && is_constant).then(|| tokens[open].start..tokens[open + length].start + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Statement, String> {
        Statement::try_from(text.to_owned())
    }

    #[test]
    fn placeholders_become_parameters() {
        let statement =
            parse(r#"SELECT f({topic},{payload["a'}"]|default:"--"}::text, a$1{qos});"#).unwrap();
        assert_eq!(statement.sql(1), "SELECT f( $1 , $2 ::text, a$1 $3 );");
        assert_eq!(
            statement.templates()[1].as_str(),
            r#"{payload["a'}"]|default:"--"}"#
        );
    }

    #[test]
    fn plain_inserts_are_combined() {
        let statement =
            parse("insert into t (a, b) values ({topic}, f({qos})) on conflict (a) do nothing;")
                .unwrap();
        assert_eq!(
            statement.sql(2),
            "insert into t (a, b) values ( $1 , f( $2 )),( $3 , f( $4 )) on conflict (a) do nothing;"
        );
        for text in [
            "INSERT INTO t VALUES ({topic}) ON CONFLICT (a) DO UPDATE SET b = 1",
            "INSERT INTO t VALUES ({topic}), ({payload})",
            "INSERT INTO t VALUES ({topic}, (SELECT count(*) FROM t))",
            "INSERT INTO t (a[{qos}]) VALUES ({topic})",
            "INSERT INTO t VALUES ({topic}",
            "CALL p({topic})",
        ] {
            assert_eq!(parse(text).unwrap().max_rows(), 1, "{text}");
        }
    }

    #[test]
    fn other_braces_in_quotes_stay_unchanged() {
        let text = r#"SELECT '{a,b}', '{{1},{2}}', '{topic,qos}', '{"a": 1}', E'\';', $x$ ' $1 $x$, "{é}" /* /* ; */ ' */"#;
        assert_eq!(parse(text).unwrap().sql(1), text);
    }

    #[test]
    fn json_paths_may_have_the_names_of_metadata() {
        let text = r#"SELECT data #>> '{client_id}', data #>> '{"username"}' FROM t"#;
        assert_eq!(parse(text).unwrap().sql(1), text);
        let lines = dunlin_sdk::mock::lines();
        assert!(matches!(&lines[..], [(_, line)] if line.contains("{client_id} is not replaced")));
    }

    #[test]
    fn errors_have_a_position() {
        for (text, reason, position) in [
            ("SELECT 'é{topic.1}'", "inside quotes", "line 1, column 10"),
            ("SELECT \"{topic}\"", "inside quotes", "line 1, column 9"),
            (
                "SELECT $${payload|hx}$$",
                "inside quotes",
                "line 1, column 10",
            ),
            (
                "SELECT E'a''\\'{qos}'",
                "inside quotes",
                "line 1, column 15",
            ),
            ("SELECT 1\n-- {property.a}", "a comment", "line 2, column 4"),
            ("SELECT /* /* */ {qos} */", "a comment", "line 1, column 17"),
            ("SELECT 'a", "not closed", "line 1, column 8"),
            ("SELECT $1", "use a placeholder", "line 1, column 8"),
            ("SELECT 1; COMMIT", "one statement", "line 1, column 9"),
            ("SELECT '{a}',\n {topik}", "topik", "line 2, column"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(
                error.contains(reason) && error.contains(position),
                "{text}: {error}"
            );
        }
        assert!(parse("COMMIT").unwrap_err().contains("must start with"));
    }

    proptest::proptest! {
        #[test]
        fn no_statement_causes_a_panic(text in r#"INSERT (VALUES|\{qos\}|[-{}()'"$/*\\;eé \n])*"#) {
            if let Ok(statement) = parse(&text) {
                statement.sql(statement.max_rows());
            }
        }
    }
}
