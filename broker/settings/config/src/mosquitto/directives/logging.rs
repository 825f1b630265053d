//! Directives for the log.

use ArgumentKind::Bool;
use Scope::Global;
use Treatment::{Handler, Ignored, Key};

use super::directive::{Directive, Treatment, table};
use crate::mosquitto::arguments::ArgumentKind;
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{Scope, Translation};

/// Log levels of Dunlin that are equivalent to a type of Mosquitto's log, the least verbose first.
const LEVELS: [&str; 5] = ["off", "error", "warn", "info", "debug"];

/// Directives for the log.
pub const DIRECTIVES: &[Directive] = table! {
    Global {
        "connection_messages" => Key("logging.connections", Bool),
        "log_dest" => Handler(destination),
        "log_facility" => Ignored(
            "syslog is not supported; use stderr, which the systemd journal collects",
        ),
        "log_timestamp" => Key("logging.timestamps", Bool),
        "log_timestamp_format" => Ignored("timestamps always use the format of RFC 3339"),
        "log_type" => Handler(level),
    }
};

/// Handles Mosquitto's directive `log_dest destination`. Dunlin supports one destination and
/// prefers a file to a console.
fn destination(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let (word, rest) = line
        .argument
        .split_once([' ', '\t'])
        .unwrap_or((&line.argument, ""));
    let chosen = match (word, rest.trim()) {
        ("none", _) => "off".to_owned(),
        ("stdout" | "stderr", _) => word.to_owned(),
        ("file", "") => {
            return Err("needs a path, such as log_dest file \
                                    /var/log/dunlin.log"
                .into());
        }
        ("file", path) => format!("file:{path}"),
        ("syslog" | "topic" | "dlt", _) => {
            let text = format!(
                "{word} is not supported, using stderr, which the systemd journal \
                         collects"
            );
            translation.warn(line, text);
            return Ok(());
        }
        _ => {
            return Err(unknown_argument_error(
                word,
                "stdout, stderr, file, syslog, topic, dlt or none",
            ));
        }
    };
    match translation.get_text("logging.destination") {
        Some(earlier) if earlier.starts_with("file:") || chosen == "off" => {
            let text = format!("is ignored; only one destination is supported, using {earlier}");
            translation.warn(line, text);
        }
        Some(earlier) if earlier != chosen => {
            let text = format!("replaces {earlier}; only one destination is supported");
            translation.warn(line, text);
            translation.set_text("logging.destination", &chosen, line);
        }
        _ => translation.set_text("logging.destination", &chosen, line),
    }
    Ok(())
}

/// Handles Mosquitto's directive `log_type type`. The most verbose type determines the log level.
fn level(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let level = match line.first_word() {
        "none" => "off",
        "error" => "error",
        "warning" => "warn",
        "notice" | "information" => "info",
        "debug" | "all" | "subscribe" | "unsubscribe" | "websockets" | "internal" => "debug",
        other => {
            let types = "debug, error, warning, notice, information, subscribe, unsubscribe, \
                         websockets, none or all";
            return Err(unknown_argument_error(other, types));
        }
    };
    let verbosity = |level: &str| LEVELS.iter().position(|known| *known == level);
    let earlier = translation.get_text("logging.level");
    if earlier.is_none_or(|earlier| verbosity(level) > verbosity(&earlier)) {
        translation.set_text("logging.level", level, line);
    }
    Ok(())
}

fn unknown_argument_error(argument: &str, known: &str) -> String {
    format!("needs {known}, not {argument:?}")
}
