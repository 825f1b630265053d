//! Check that a server has current data. By default, a Redis replica also answers without a link to its primary.

use crate::session::{Error, Session};

/// Replication role that a Redis server reports.
pub enum Role {
    /// Primary, or replica with a link to its primary.
    Current,
    DisconnectedReplica,
    /// Replica whose link to its primary cannot be checked, because it refuses the command `INFO`.
    UncheckedReplica,
    Unknown,
}

/// Asks a server for its role.
pub fn role(session: &mut Session) -> Result<Role, Error> {
    session.send(&[["INFO", "replication"]])?;
    let info = match session.value() {
        Ok(info) => info.ok_or(Error::Malformed)?,
        Err(error) if is_refused_command(&error) => return role_without_info(session),
        Err(error) => return Err(error),
    };
    let info = String::from_utf8_lossy(&info);
    let field = |prefix: &str| info.lines().find_map(|line| line.strip_prefix(prefix));
    Ok(match (field("role:"), field("master_link_status:")) {
        (Some("master"), _) | (_, Some("up")) => Role::Current,
        (None, None) => Role::Unknown,
        _ => Role::DisconnectedReplica,
    })
}

/// Reads the role from the reply to `HELLO`, which needs no permission.
fn role_without_info(session: &mut Session) -> Result<Role, Error> {
    session.send(&[["HELLO", "2"]])?;
    let texts = match session.nested_texts() {
        Ok(texts) => texts,
        Err(error) if is_refused_command(&error) => return Ok(Role::Unknown),
        Err(error) => return Err(error),
    };
    Ok(match texts.windows(2).find(|pair| pair[0] == b"role") {
        Some(pair) if pair[1] == b"master" => Role::Current,
        Some(_) => Role::UncheckedReplica,
        None => Role::Unknown,
    })
}

/// Returns whether the server doesn't have a command, or doesn't allow it.
fn is_refused_command(error: &Error) -> bool {
    matches!(error, Error::Server(text) if text.starts_with("NOPERM") || text.starts_with("ERR"))
}
