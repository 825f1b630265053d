//! Finds where Mosquitto stores its state, from the lines of its mosquitto.conf.

use std::path::PathBuf;

use super::arguments::parse_bool;
use super::directives::persistence::FILE;
use super::lines::Line;
use super::translation::bridge::{default_client_id, valid_name};

/// Prefix that Mosquitto adds to the remote client ID of a bridge, if `local_clientid` is not set.
pub const LOCAL_PREFIX: &str = "local.";

/// Location of Mosquitto's state.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// Path of the `mosquitto.db`, or `None` without `persistence true`.
    pub database: Option<PathBuf>,
    /// Sessions in which Mosquitto queues messages for its bridges.
    pub bridges: Vec<BridgeSession>,
}

/// Session in which Mosquitto queues the messages for a bridge.
#[derive(Debug, PartialEq, Eq)]
pub struct BridgeSession {
    /// Name of the bridge in Dunlin.
    pub name: String,
    /// Client ID of the bridge's session in Mosquitto's database. Mosquitto's default ID contains the host name, for
    /// which the name of this machine is assumed.
    pub client_id: String,
    /// Part of the client ID after the host name, if the client ID contains one.
    after_host: Option<String>,
}

impl StoredState {
    /// Finds the database and the bridge sessions in the lines of a mosquitto.conf. Ignores invalid lines, so that it
    /// also works for files with unsupported directives.
    pub fn of(lines: &[Line]) -> StoredState {
        let switch = last_line_named(lines, &["persistence", "retained_persistence"]);
        let is_persistent = switch.is_some_and(|line| parse_bool(line.first_word()) == Ok(true));
        let location = argument(lines, &["persistence_location"]).unwrap_or_default();
        let file = argument(lines, &["persistence_file"]).unwrap_or(FILE);
        // Mosquitto appends the file to the location even if the file starts with a slash.
        let database = match location {
            "" => PathBuf::from(file),
            _ => PathBuf::from(location).join(file.trim_start_matches('/')),
        };
        let sections = lines.chunk_by(|_, next| next.name != "connection");
        let bridges = sections.filter(|section| section[0].name == "connection");
        StoredState {
            database: is_persistent.then_some(database),
            bridges: bridges.map(BridgeSession::of).collect(),
        }
    }
}

impl BridgeSession {
    /// Derives the session of a bridge from its lines in a mosquitto.conf. `section` starts with the `connection` line.
    fn of(section: &[Line]) -> BridgeSession {
        let name = section[0].first_word();
        let local = argument(section, &["local_clientid"]);
        let remote = argument(section, &["remote_clientid", "clientid"]);
        let (client_id, after_host) = match (local, remote) {
            (Some(local), _) => (local.to_owned(), None),
            (None, Some(remote)) => (format!("{LOCAL_PREFIX}{remote}"), None),
            (None, None) => (
                format!("{LOCAL_PREFIX}{}", default_client_id(name)),
                Some(format!(".{name}")),
            ),
        };
        BridgeSession {
            name: valid_name(name),
            client_id,
            after_host,
        }
    }

    /// Returns whether `client_id` is this bridge session's client ID except for the host name. Mosquitto puts the host
    /// name into the default client IDs of bridges, and its database may come from another machine.
    pub fn matches_client_id_ignoring_host_name(&self, client_id: &str) -> bool {
        let rest = client_id.strip_prefix(LOCAL_PREFIX);
        rest.zip(self.after_host.as_deref())
            .is_some_and(|(rest, end)| rest.ends_with(end))
    }
}

fn last_line_named<'a>(lines: &'a [Line], names: &[&str]) -> Option<&'a Line> {
    lines.iter().rfind(|line| names.contains(&&*line.name))
}

fn argument<'a>(lines: &'a [Line], names: &[&str]) -> Option<&'a str> {
    last_line_named(lines, names).map(|line| line.argument.as_str())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::mosquitto::lines::parse;

    fn state(text: &str) -> StoredState {
        StoredState::of(&parse(&Path::new("m.conf").into(), text))
    }

    #[test]
    fn the_database_is_found() {
        for (text, expected) in [
            ("persistence_location /a", None),
            ("persistence true\npersistence false", None),
            ("persistence true", Some("mosquitto.db")),
            (
                "persistence 1\npersistence_location /a/",
                Some("/a/mosquitto.db"),
            ),
            ("persistence 1\npersistence_file /b.db", Some("/b.db")),
        ] {
            assert_eq!(state(text).database, expected.map(PathBuf::from), "{text}");
        }
    }

    #[test]
    fn bridges_have_the_client_ids_of_mosquitto() {
        let text = "port 1\nconnection a/b\nconnection c\nclientid far\n\
                    connection d\nlocal_clientid near\nremote_clientid far";
        let [first, second, third] = &state(text).bridges[..] else {
            panic!("three bridges");
        };
        assert_eq!(first.name, "a_b");
        assert_eq!(
            first.client_id,
            format!("local.{}", default_client_id("a/b"))
        );
        assert!(first.matches_client_id_ignoring_host_name("local.pi.example.a/b"));
        assert!(!first.matches_client_id_ignoring_host_name("pi.a/b"));
        assert_eq!(
            (&*second.client_id, &*third.client_id),
            ("local.far", "near")
        );
        assert!(!second.matches_client_id_ignoring_host_name("local.pi.c"));
    }
}
