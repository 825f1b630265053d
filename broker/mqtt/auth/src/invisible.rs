//! Names characters that editors don't show. They usually come from text that was copied from a web page or a document.

/// Describes the first invisible character of a line, or returns `None` if there is none. Spaces and tabs don't count.
pub fn describe_invisible(line: &str) -> Option<String> {
    let (column, character) = (1..).zip(line.chars()).find(|(_, it)| is_invisible(*it))?;
    let name = match character {
        '\u{A0}' | '\u{2007}' | '\u{202F}' => "no-break space",
        '\u{AD}' => "soft hyphen",
        '\u{200B}' => "zero-width space",
        '\u{FEFF}' => "byte order mark",
        '\u{2028}' | '\u{2029}' => "line separator",
        _ if is_direction_mark(character) => "text direction mark",
        _ if character.is_control() => "control character",
        _ if character.is_whitespace() => "special space",
        _ => "zero-width character",
    };
    let fix = if character.is_whitespace() {
        "replace it with a normal space"
    } else {
        "delete it"
    };
    let code = u32::from(character);
    Some(format!(
        "column {column} has the invisible character U+{code:04X} ({name}); {fix}"
    ))
}

/// Finds the first line with an invisible character, ignoring `#` comments. Returns the line number and a warning.
pub fn find_invisible(text: &str) -> Option<(usize, String)> {
    let mut lines = (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim_start().starts_with('#'));
    lines.find_map(|(number, line)| {
        Some((
            number,
            describe_invisible(line.trim_end())? + " unless it is intended",
        ))
    })
}

/// Returns whether a character looks like a space or like nothing, and is neither a space nor a tab.
pub fn is_invisible(character: char) -> bool {
    match character {
        ' '..='~' | '\t' => false,
        '\u{AD}' | '\u{200B}'..='\u{200D}' | '\u{2060}'..='\u{2064}' | '\u{FEFF}' => true,
        _ => character.is_control() || character.is_whitespace() || is_direction_mark(character),
    }
}

fn is_direction_mark(character: char) -> bool {
    matches!(character, '\u{61C}' | '\u{200E}' | '\u{200F}' | '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}
