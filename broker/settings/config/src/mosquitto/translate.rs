//! Converts Mosquitto's directives to the configuration tree of an equivalent TOML file.

use std::path::Path;

use dunlin_auth::is_invisible;

use super::arguments::{ArgumentKind, MISSING_VALUE, parse_value};
use super::directives::{self, Directive, Treatment, access, persistence};
use super::lines::Line;
use super::translation::finish::finish;
use super::translation::{Scope, Translation};
use crate::schema::diagnostic::closest_match;
use crate::schema::raw_config::RawConfig;

/// Converts the lines of the mosquitto.conf at `path`. If they contain no listener, the broker accepts only
/// local clients, on `ports` or else on port 1883.
pub fn translate(path: &Path, lines: &[Line], ports: &[u16]) -> RawConfig {
    let mut translation = Translation::default();
    for line in lines {
        let Some(directive) = directives::find(&line.name) else {
            report_unknown(&mut translation, line);
            continue;
        };
        if directive.scope == Scope::Security {
            translation.note_access_line(line);
        }
        if let Err(text) = apply(&mut translation, line, directive) {
            translation.report_error(line, text);
        }
    }
    access::finish(&mut translation);
    persistence::finish(&mut translation, path, lines);
    finish(translation, ports)
}

fn apply(translation: &mut Translation, line: &Line, directive: &Directive) -> Result<(), String> {
    if directive.scope == Scope::Bridge {
        translation.bridge_for(line)?;
    }
    match directive.treatment {
        Treatment::Key(key, argument) => set_key(translation, line, directive, key, argument),
        Treatment::Handler(handle) => handle(translation, line),
        _ if directive.is_default(line) => Ok(()),
        Treatment::Ignored(_) if line.argument.is_empty() => Err(MISSING_VALUE.into()),
        Treatment::Ignored(why) => {
            translation.warn(line, format!("is ignored: {why}"));
            Ok(())
        }
        Treatment::Refused(why) => Err(why.into()),
    }
}

fn set_key(
    translation: &mut Translation,
    line: &Line,
    directive: &Directive,
    key: &'static str,
    argument: ArgumentKind,
) -> Result<(), String> {
    let node = line.node(parse_value(line, argument)?);
    if access::is_file_key(key) {
        translation.note_access_file(directive.scope, line, key, node.value.clone());
    }
    let table = translation.table(directive.scope, line)?;
    let earlier = table.get_path(key).map(|earlier| earlier.origin.clone());
    if directive.is_default(line) {
        table.remove(key);
    } else {
        table.set(key, node);
    }
    if let (Some(earlier), ArgumentKind::Text | ArgumentKind::Path) = (earlier, argument) {
        translation.warn(line, format!("replaces {earlier}; remove one of them"));
    }
    Ok(())
}

fn report_unknown(translation: &mut Translation, line: &Line) {
    let is_separator = |it| matches!(it, '=' | ':') || is_invisible(it);
    if let Some((name, _)) = line.name.split_once(is_separator) {
        // Omits the text after the wrong separator from the error, because it may be a password.
        let line = Line {
            name: name.into(),
            ..line.clone()
        };
        let text = "needs a space after the name of the directive";
        translation.report_error(&line, text);
        return;
    }
    let names: Vec<&str> = directives::all().map(|directive| directive.name).collect();
    let advice = match closest_match(&line.name, &names) {
        Some(near) => format!("did you mean {}?", near.replace('*', "NAME")),
        None => "see mosquitto.conf(5) for valid directives".into(),
    };
    translation.report_error(line, format!("is not a directive of Mosquitto; {advice}"));
}
