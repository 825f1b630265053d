//! Short form in which a [`Message`](crate::Message) keeps its `dunlin-source` properties in memory.
//!
//! These properties usually repeat the names in the message's [`Provenance`]. The message then omits them, and one byte
//! after the provenance marks their absence. The mark never leaves the process: encoders write the result of
//! [`expand`], and decoders refuse a provenance [with a mark](Provenance::has_source_mark).

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use crate::provenance::{CHECKED, HEADER_BYTES, Provenance, UNCHECKED, split_mark};

/// Name of the User Properties that identify the publisher of a retained message. A message has three properties with
/// this name, whose values are, in order:
///
/// 1. The client ID.
/// 2. The user name, or an empty string.
/// 3. [`NO_ACCESS_RULES_MARK`] if no access rules applied to the publisher, or an empty string. Absent in Dunlin 0.2.
pub(crate) const SOURCE_PROPERTY: &str = "dunlin-source";
/// Marks a retained message whose publisher could publish to all topics, because its listener had no access rules.
/// Stored in the third [`SOURCE_PROPERTY`], after those with the client ID and the user name.
pub(crate) const NO_ACCESS_RULES_MARK: &str = "*";
/// First bytes of the encoded User Property [`SOURCE_PROPERTY`]: identifier 0x26 and name.
pub(crate) const ENCODED_SOURCE_PREFIX: &[u8] = b"\x26\x00\x0ddunlin-source";

/// Returns the other properties and the mark, if `properties` start with exactly three source properties that can be
/// restored from the provenance.
#[inline]
pub(crate) fn pack<'p>(properties: &'p [u8], provenance: &[u8]) -> Option<(&'p [u8], u8)> {
    let (client_id, rest) = split_source_property(properties)?;
    let (user_name, rest) = split_source_property(rest)?;
    let (rules, rest) = split_source_property(rest)?;
    let mark = [CHECKED, UNCHECKED]
        .into_iter()
        .find(|mark| third_value(*mark).as_bytes() == rules)?;
    let known = Provenance::decode(provenance)?;
    let can_restore = client_id == known.client_id.as_bytes()
        && user_name == known.user_name.as_bytes()
        && !rest.starts_with(ENCODED_SOURCE_PREFIX)
        && Provenance::number(provenance).is_none()
        && !Provenance::has_source_mark(provenance);
    can_restore.then_some((rest, mark))
}

/// Returns the value of the source property at the start of `properties`, and the bytes after it.
fn split_source_property(properties: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = properties.strip_prefix(ENCODED_SOURCE_PREFIX)?;
    let (length, rest) = rest.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

fn third_value(mark: u8) -> &'static str {
    if mark == UNCHECKED {
        NO_ACCESS_RULES_MARK
    } else {
        ""
    }
}

/// Returns the values of the three source properties that a provenance stands for, or `None` if it has no mark.
#[inline]
pub(crate) fn values(provenance: &[u8]) -> Option<[&str; 3]> {
    let mark = split_mark(provenance).1?;
    let known = Provenance::decode(provenance)?;
    Some([known.client_id, known.user_name, third_value(mark)])
}

/// Returns the bytes of a provenance without its mark, plus those of the source properties that it stands for.
#[inline]
pub(crate) fn expanded_bytes(provenance: &[u8]) -> usize {
    let (provenance, mark) = split_mark(provenance);
    let omitted = mark.map_or(0, |mark| {
        let names = provenance.len() - HEADER_BYTES;
        3 * (ENCODED_SOURCE_PREFIX.len() + size_of::<u16>()) + names + third_value(mark).len()
    });
    provenance.len() + omitted
}

/// Returns `properties`, preceded by the source properties that the provenance stands for.
#[inline]
pub(crate) fn expand<'p>(properties: &'p [u8], provenance: &[u8]) -> Cow<'p, [u8]> {
    let Some(values) = values(provenance) else {
        return Cow::Borrowed(properties);
    };
    let mut all = Vec::with_capacity(expanded_bytes(provenance) + properties.len());
    for value in values {
        all.extend_from_slice(ENCODED_SOURCE_PREFIX);
        all.extend_from_slice(&(value.len() as u16).to_be_bytes());
        all.extend_from_slice(value.as_bytes());
    }
    all.extend_from_slice(properties);
    Cow::Owned(all)
}
