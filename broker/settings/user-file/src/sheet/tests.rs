use dunlin_catalog::edit::{MAX_USERS, MAX_USERS_PER_IMPORT};
use dunlin_text::decode::decode;
use proptest::prelude::*;

use super::*;
use crate::csv;

/// Returns the users of a valid file as `NAME:PASSWORD`.
fn users(bytes: &[u8]) -> Vec<String> {
    let sheet = Sheet::parse(&decode(bytes).expect("text"), None).expect("a table");
    assert_eq!(sheet.errors.messages(), [""; 0]);
    let describe = |row: Row| match row.secret {
        Secret::Password(password) => format!("{}:{password}", row.name),
        _ => row.name,
    };
    sheet.rows.into_iter().map(describe).collect()
}

#[test]
fn reads_what_spreadsheets_save() {
    let expected = ["zoë:a,b", "007:=x"];
    for text in [
        "name,password\nzoë,\"a,b\"\n007,=x",
        "\u{FEFF}User Name;Password\r\nzoë;a,b\r\n;\r\n007;=x\r\n",
        "sep=:\rlogin:pwd\rzoë:a,b\r007:=x\r",
        "User\n\nName\tSecret\tUsername\nZoë\ta,b\tzoë\nJames\t=x\t007\n",
        "user_id,password,is_superuser\nzoë,\"a,b\",false\n007,=x,",
        "name, password\nzoë , \"a,b\" \nname, password\n007, =x\n",
        r#"[{"user_id": "zoë", "password": "a,b", "x": []}, {"user_id": "007", "password": "=x", "salt": null}]"#,
        r#"{"note": "users", "users" : [{"name": "zoë", "password": "a,b"}, {"name": "007", "password": "=x"}]}"#,
        "{\"name\": \"zoë\", \"password\": \"a,b\"}\r\n{\"name\": \"007\", \"password\": \"=x\"}\r\n",
    ] {
        assert_eq!(users(text.as_bytes()), expected, "{text}");
        let marked = format!("\u{FEFF}{}", text.trim_start_matches('\u{FEFF}'));
        let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(users(&utf_16), expected, "{text}");
    }
    assert_eq!(users(b"name,tenant\na,x\na,y\na,"), ["a@x", "a@y", "a"]);
}

#[test]
fn separators_line_breaks_and_headings_do_not_matter() {
    for separator in [",", ";", "\t", "|"] {
        let declaration = format!("sep={separator}\n");
        for line_break in ["\n", "\r\n", "\r"] {
            for text in [
                "name,password\nzoë,a\n007,b\n",
                "NAME,PASSWORD\nzoë,a\n007,b",
                "Password,Name\na,zoë\nb,007\n",
                "\"name\",\"password\"\n\"zoë\",\"a\"\n\"007\",\"b\"\n",
                "\nname,password\n\nzoë,a\n,\n007,b\n,\n\n",
                "Devices,\n,\nname,password\nzoë,a\n007,b\n",
                "name,password,\nzoë,a,\n007,b,\n\u{1A}",
            ] {
                let text = text.replace(',', separator);
                for start in ["", "\u{FEFF}", declaration.as_str()] {
                    let text = format!("{start}{text}").replace('\n', line_break);
                    assert_eq!(users(text.as_bytes()), ["zoë:a", "007:b"], "{text:?}");
                }
            }
        }
    }
}

#[test]
fn reports_all_errors_with_their_place() {
    let text = "name,password,hash,note\na,x,,\"two\nlines\"\n,x\n,x\n\na,x\nb,x \nc,,ff\nd,x,,,y\n\
                3.57E+14,x\ne,\"x\"y\nf,x,$6$\ni;x\ng,x,,\"open\nh,x\n";
    let expected = [
        "lines 4-5, column 1 (name): the name is missing",
        "line 7, column 1 (name): the user is also in line 2",
        "line 8, column 2 (password): the password begins or ends with a space",
        "line 9, column 3 (password_hash): only hashes that begin with",
        "line 10, column 5: the row has more cells",
        "line 11, column 1 (name): a spreadsheet has made a number",
        "line 12, column 2 (password): the quotes don't match",
        "line 13, column 3 (password_hash): the row also has a password",
        "line 14, column 1 (name): the row has only one cell",
        "line 15, column 4: the quotes don't match",
    ];
    let sheet = Sheet::parse(text, None).expect("a table");
    let messages = sheet.errors.messages();
    assert_eq!(messages.len(), expected.len(), "{messages:#?}");
    for (message, start) in messages.iter().zip(expected) {
        assert!(message.starts_with(start), "{message}");
    }
}

#[test]
fn errors_in_json_name_the_line_or_else_the_entry() {
    let text = "[\n{\"name\": \"{\\\"\"},\n\n{\"name\": \"b\",\n\"is_superuser\": \"maybe\"}]";
    for (text, place) in [(text, "line 4"), (&text.replace('\n', ""), "entry 2")] {
        let sheet = Sheet::parse(text, None).expect("a table");
        let expected = format!("{place} (is_superuser): enter true or false");
        assert_eq!(sheet.errors.messages(), [expected]);
    }
}

#[test]
fn empty_lines_do_not_count_towards_the_limit_of_rows() {
    let parse = |row: &str| Sheet::parse(&format!("name\n{}ada\n", row.repeat(MAX_USERS)), None);
    assert_eq!(parse("\n").expect("a table").rows.len(), 1);
    let error = parse("a\n").err().expect("an error");
    assert!(error.to_string().contains("more rows than"), "{error}");
}

#[test]
fn json_files_have_limits() {
    let wide: serde_json::Value = (0..1000).map(|number| (number.to_string(), 0)).collect();
    let large = format!("{{\"list\": [{}0]}}", "0,".repeat(1 << 19));
    for (text, part) in [
        (wide.to_string(), "more than 64 different fields"),
        (format!("[{{}}, {large}]"), "entry 2 is larger than 1 MiB"),
        (
            format!("[{}{{}}]", "{},".repeat(MAX_USERS)),
            "more rows than",
        ),
    ] {
        let error = Sheet::parse(&text, None).err().expect("an error");
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn the_file_of_a_request_has_lower_limits() {
    let full = "a\n".repeat(MAX_USERS_PER_IMPORT);
    assert!(Sheet::parse_request(&format!("name\n\n{full}")).is_ok());
    let headings = |count: usize| String::from_iter((0..count).map(|n| format!(",attribute.a{n}")));
    let empty_cells = format!("a{}\n", ",".repeat(64));
    let long = "x".repeat(16 << 10);
    let open_quote = Sheet::parse_request(&format!("name\n\"a\n{long}")).expect("a table");
    assert_eq!(open_quote.errors.messages().len(), 1);
    for (text, part) in [
        (format!("name,{long}"), "line 1 is larger than 16 KiB"),
        (format!("name,attributes\na,{long}"), "line 2 is larger"),
        (format!("{{\"name\": \"{long}\"}}"), "entry 1 is larger"),
        (format!("name\n{full}b"), "more than 25000 rows"),
        (
            "{}".repeat(MAX_USERS_PER_IMPORT + 1),
            "more than 25000 rows",
        ),
        (format!("name{}", headings(65)), "more than 64 columns"),
        (
            format!("name,attribute.{}", "a".repeat(65)),
            "more than 64 bytes",
        ),
        (
            format!("name{}\n{}", headings(64), empty_cells.repeat(3_126)),
            "more than 200000 attributes",
        ),
    ] {
        let error = Sheet::parse_request(&text).err().expect("an error");
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn a_file_for_emqx_makes_no_more_superusers_than_there() {
    for (heading, expected, warnings) in [("user_id", false, 1), ("username", true, 0)] {
        let text = format!("{heading},is_superuser\na,TRUE\nb,1\n");
        let sheet = Sheet::parse(&text, None).expect("a table");
        let flags = Vec::from_iter(sheet.rows.iter().map(|row| row.is_superuser));
        assert_eq!(flags, [true, expected]);
        assert_eq!(sheet.warnings.messages().len(), warnings);
    }
}

#[test]
fn refuses_other_files() {
    for (text, part) in [
        ("", "is empty"),
        ("ada,x\n", "line 1: no column has the heading `name`"),
        ("name,pass,secret\n", "columns 2 and 3: both mean"),
        ("[{\"name\": \"a\"},\n]", "at line 2 column 1"),
        (r#"[{"name": "a"}, 1]"#, "entry 2 is not a user"),
        ("// Users\n[{}]", "remove any comments"),
        (r#"[{"id": "a"}]"#, "no user has the field"),
        (
            r#"[{"name": 1.0}]"#,
            "line 1: the field \"name\" is not a text",
        ),
    ] {
        let error = Sheet::parse(text, None).err().expect("an error");
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn attributes_and_dates_come_from_columns_or_fields() {
    let attributes = [("fw", "1.2"), ("site", "a,b")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    let full = Profile {
        attributes: Some(attributes.into()),
        expires_at: Some(Some(1_893_456_000_000)),
        ..Profile::default()
    };
    let empty = |removed: &[&str]| Profile {
        attributes: Some(
            removed
                .iter()
                .map(|&name| (name.to_owned(), None))
                .collect(),
        ),
        expires_at: Some(None),
        ..Profile::default()
    };
    for (text, empty) in [
        (
            "name,attribute.fw,Attributes.site,Expires At\na,1.2,\"a,b\",2030-01-01\nb,NULL,,NULL",
            empty(&["fw", "site"]),
        ),
        (
            "name;attributes;attribute.fw;expires\na;{\"site\": \"a,b\"};1.2;1893456000000\nb;;;",
            empty(&["fw"]),
        ),
        (
            r#"[{"name": "a", "attributes": {"fw": "1.2", "site": "a,b"}, "expires_at": 1893456000000}, {"name": "b", "expires_at": null}]"#,
            empty(&[]),
        ),
        (
            r#"[{"name": "a", "attributes": {"fw": "1.2", "site": "a,b"}, "expires": 1893456000000}, {"name": "b", "attributes": {"fw": null}, "expires": null}]"#,
            empty(&["fw"]),
        ),
        (
            r#"[{"name": "a", "attribute.fw": "1.2", "attribute.site": "a,b", "expires": 1893456000000}, {"name": "b", "attribute.fw": null, "expires": ""}]"#,
            empty(&["fw"]),
        ),
    ] {
        let sheet = Sheet::parse(text, None).expect("a table");
        assert_eq!(sheet.errors.messages(), [""; 0], "{text}");
        assert_eq!(sheet.notes, [""; 0], "{text}");
        let profiles = Vec::from_iter(sheet.rows.iter().map(|row| row.profile.as_deref()));
        assert_eq!(profiles, [Some(&full), Some(&empty)], "{text}");
    }
}

#[test]
fn a_field_that_only_other_rows_have_changes_nothing() {
    let first = r#"{"name": "a", "password": "x", "is_superuser": true, "attributes": {"fw": "1"}, "attribute.site": "north",
        "expires_at": "2030-01-01", "created_at": "2020-01-01", "changed_at": "2020-01-01"}"#;
    for text in [
        format!(r#"[{first}, {{"name": "b"}}]"#),
        format!("{first}\n{{\"name\": \"b\"}}"),
        "name,password,attribute.site,expires_at\na,x,north,2030-01-01\nb,".into(),
    ] {
        let sheet = Sheet::parse(&text, None).expect("a table");
        assert_eq!(sheet.errors.messages(), [""; 0], "{text}");
        let (users, _) = crate::to_records(sheet.rows.iter(), false).expect("random bytes");
        assert_eq!(users[0].expires_at, Some(Some(1_893_456_000_000)), "{text}");
        let expected = serde_json::json!({ "name": "b", "attributes": {} });
        assert_eq!(serde_json::json!(users[1]), expected, "{text}");
    }
}

#[test]
fn the_name_of_an_attribute_follows_any_separator_and_keeps_its_case() {
    for (heading, name) in [
        ("Attribute.Site", Some("Site")),
        ("Attribute Site", Some("Site")),
        ("ATTRIBUTES_fw_version", Some("fw_version")),
        ("attribute - site", Some("site")),
        ("Attribute: site", Some("site")),
        ("attribute._id", Some("_id")),
        ("attribute.s", Some("s")),
        ("attributed", None),
    ] {
        let sheet = Sheet::parse(&format!("name,{heading}\na,x"), None).expect("a table");
        assert_eq!(sheet.errors.messages(), [""; 0], "{heading}");
        let found = sheet.header.profile.single_attributes.keys().next();
        assert_eq!(found.map(String::as_str), name, "{heading}");
    }
}

#[test]
fn an_unreadable_expiry_is_an_error_but_not_a_date_of_creation() {
    let text = "name,expires_at,created_at,attributes\na,1893456000,,\nb,,1.2.2020,\nc,,,fw=1\nd,,,{\"$x\":\"1\"}";
    let sheet = Sheet::parse(text, None).expect("a table");
    let errors = sheet.errors.messages();
    let expected = [
        "(expires_at): enter",
        "(attributes): enter",
        "(attributes): a name",
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:#?}");
    for (message, part) in errors.iter().zip(expected) {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(sheet.warnings.messages().len(), 1);
}

#[test]
fn names_to_delete_come_from_a_list_or_any_file_of_users() {
    let names = |text: &str| {
        let sheet = Sheet::parse_names(&decode(text.as_bytes()).expect("text")).ok()?;
        let is_valid = sheet.errors.messages().is_empty();
        is_valid.then(|| Vec::from_iter(sheet.rows.into_iter().map(|row| row.name)).join(" "))
    };
    for text in [
        "zoë\nuser",
        "\u{FEFF}\r\nzoë\r\n\r\n user \r\nzoë\r\n",
        "zoë;\r;\r\"user\";\r\u{1A}",
        "sep=;\nzoë\nuser\n",
        "Name\nzoë\nuser\n",
        "Retired\nhash\tusername\ndamaged\tzoë\nNULL\tuser\n",
        r#"{"users": [{"name": "zoë", "attributes": {}, "managed": true}, {"name": "user"}]}"#,
    ] {
        assert_eq!(names(text).as_deref(), Some("zoë user"), "{text:?}");
    }
    assert_eq!(names("name,tenant\na,x\na,").as_deref(), Some("a@x a"));
    for empty in ["\n", r#"{"users": [], "total": 0}"#] {
        assert_eq!(names(empty).as_deref(), Some(""), "{empty:?}");
    }
    // Without a header, a second cell may be a password or a tenant.
    for text in ["ada,secret\n", "ada\nbob,north\n"] {
        assert_eq!(names(text), None, "{text:?}");
    }
}

#[test]
fn names_to_delete_may_have_other_fields_but_no_next_page() {
    let page = |next: &str| {
        format!(r#" {{"users": [{{"name": "a", "managed": true, "next": 1}}], "next": {next}}}"#)
    };
    for text in [page("null"), "name,site\na,west".into()] {
        let sheet = Sheet::parse_names(&text).expect("names");
        assert_eq!((sheet.rows.len(), sheet.notes.len()), (1, 0), "{text}");
    }
    let error = Sheet::parse_names(&page("\"a\"")).err().expect("an error");
    assert!(error.to_string().contains("only a part"), "{error}");
}

proptest! {
    #[test]
    fn exported_names_are_no_formulas_and_return_unchanged(name in "([-=+@＝'\",; é#\u{FEFF}]|1E\\+1|name|hash|NULL){1,5}") {
        prop_assume!(check_user_name(&name).is_ok());
        let text = csv::format(["name"], [[&*name]].into_iter());
        for separator in *b",;" {
            let mut cells = Records::new(&text, separator).flat_map(|it| it.cells);
            prop_assert!(!cells.any(|cell| cell.text.starts_with(['=', '+', '-', '@', '＝'])));
        }
        prop_assert_eq!(users(text.as_bytes()), [name]);
    }

    #[test]
    fn any_text_gives_valid_names_or_errors(rows in "[\",; \n\r\taé\u{FEFF}]{0,30}") {
        let text = decode(format!("name,password\n{rows}").as_bytes()).expect("text");
        let sheet = Sheet::parse(&text, None).expect("a table");
        prop_assert!(sheet.rows.iter().all(|row| check_user_name(&row.name).is_ok()));
    }
}
