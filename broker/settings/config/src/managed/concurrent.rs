//! Combines two changes that have started from the same settings.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde_json::{Map, Value as Json};

use super::key::SettingKey;
use super::settings::ManagedSettings;
use crate::compare::align;
use crate::schema::diagnostic::Diagnostic;

/// Reason why two changes cannot be combined.
#[derive(Debug, PartialEq, Eq)]
pub enum CombineError {
    /// Both have changed the same value or list entry in the object with this key, or they need different orders of the
    /// list with this key.
    Conflict(SettingKey),
    /// The result exceeds a limit.
    TooLarge(Diagnostic),
}

impl ManagedSettings {
    /// Returns these settings with the change from `base` to `edited`. They keep their own changes since `base`.
    ///
    /// # Errors
    /// The changes contradict each other, or are too large together.
    pub fn with_change(&self, base: &Self, edited: &Self) -> Result<Self, CombineError> {
        if self == base {
            return Ok(edited.clone());
        }
        let versions = [base, edited, self].map(Self::index);
        let mut objects: Vec<(SettingKey, Json)> = Vec::new();
        for key in self.keys_with_those_of(edited) {
            let [base, edited, current] = versions.each_ref().map(|version| version.get(&key));
            match combine(base, edited, current) {
                Ok(value) => objects.extend(value.map(|value| (key, value))),
                Err(Conflict) => return Err(CombineError::Conflict(key)),
            }
        }
        let list = SettingKey::plain("plugins");
        let (plugins, mut objects): (Vec<_>, Vec<_>) = objects
            .into_iter()
            .partition(|(key, _)| key.is_within(&list));
        match combine_orders(plugins, [base, edited, self]) {
            Ok(plugins) => objects.extend(plugins),
            Err(Conflict) => return Err(CombineError::Conflict(list)),
        }
        let combined = Json::from(Self::from_objects(objects));
        combined.try_into().map_err(CombineError::TooLarge)
    }

    /// Returns the keys of both settings. One that only `other` has stays before its successor, because plugins run in
    /// their order.
    fn keys_with_those_of(&self, other: &Self) -> Vec<SettingKey> {
        let mut keys = Vec::from_iter(self.objects().into_iter().map(|(key, _)| key));
        let mut successor = keys.len();
        for (key, _) in other.objects().into_iter().rev() {
            match keys.iter().position(|known| *known == key) {
                Some(index) => successor = index,
                None => keys.insert(successor, key),
            }
        }
        keys
    }
}

struct Conflict;

/// Index of an object in the base, the edited and the current settings.
type Places = [Option<usize>; 3];

/// Sorts objects so that each pair has the order that the edited and the current settings give it. Pairs that neither has
/// keep their order, if possible.
fn combine_orders(
    objects: Vec<(SettingKey, Json)>,
    versions: [&ManagedSettings; 3],
) -> Result<Vec<(SettingKey, Json)>, Conflict> {
    let indices = versions.map(|version| {
        let objects = version.objects().into_iter().enumerate();
        BTreeMap::from_iter(objects.map(|(index, (key, _))| (key, index)))
    });
    let places_of = |key: &SettingKey| indices.each_ref().map(|version| version.get(key).copied());
    let all = Vec::from_iter(objects.iter().map(|(key, _)| places_of(key)));
    let mut waiting = Vec::new();
    for (object, &places) in objects.into_iter().zip(&all) {
        let predecessors = all.iter().filter(|&&other| must_precede(other, places));
        waiting.push((predecessors.count(), places, object));
    }
    let mut sorted = Vec::new();
    while !waiting.is_empty() {
        let next = waiting
            .iter()
            .position(|(predecessors, ..)| *predecessors == 0);
        let (_, places, object) = waiting.remove(next.ok_or(Conflict)?);
        for (predecessors, other, _) in &mut waiting {
            if must_precede(places, *other) {
                *predecessors -= 1;
            }
        }
        sorted.push(object);
    }
    Ok(sorted)
}

fn must_precede(one: Places, other: Places) -> bool {
    let precedes_in = |version: usize| Some(one[version]? < other[version]?);
    let [base, edited, current] = [0, 1, 2].map(precedes_in);
    if base == Some(true) {
        edited != Some(false) && current != Some(false)
    } else {
        edited == Some(true) || current == Some(true)
    }
}

fn combine(
    base: Option<&Json>,
    edited: Option<&Json>,
    current: Option<&Json>,
) -> Result<Option<Json>, Conflict> {
    if let Ok(value) = choose(base, edited, current) {
        return Ok(value.cloned());
    }
    match (base, edited, current) {
        (None | Some(Json::Object(_)), Some(Json::Object(edited)), Some(Json::Object(current))) => {
            let mut table = Map::new();
            for name in BTreeSet::from_iter(edited.keys().chain(current.keys())) {
                let base = base.and_then(|base| base.get(name));
                let value = combine(base, edited.get(name), current.get(name))?;
                table.extend(value.map(|value| (name.clone(), value)));
            }
            Ok(Some(table.into()))
        }
        (None | Some(Json::Array(_)), Some(Json::Array(edited)), Some(Json::Array(current))) => {
            let base = base.and_then(Json::as_array).map_or(&[][..], Vec::as_slice);
            Ok(Some(combine_lists(base, edited, current)?.into()))
        }
        _ => Err(Conflict),
    }
}

/// Returns the value of the side that has changed it.
fn choose<'j>(
    base: Option<&Json>,
    edited: Option<&'j Json>,
    current: Option<&'j Json>,
) -> Result<Option<&'j Json>, Conflict> {
    if edited == base || edited == current {
        Ok(current)
    } else if current == base {
        Ok(edited)
    } else {
        Err(Conflict)
    }
}

/// Takes each entry as a whole, because a changed entry cannot be told from another one in its place.
fn combine_lists(base: &[Json], edited: &[Json], current: &[Json]) -> Result<Vec<Json>, Conflict> {
    let ours = ListChange::new(base, edited)?;
    let theirs = ListChange::new(base, current)?;
    let present: HashSet<&Json> = current.iter().collect();
    let mut entries: Vec<&Json> = Vec::new();
    for (index, added) in ours.added.iter().enumerate() {
        entries.extend(theirs.added[index].iter().copied());
        entries.extend(
            added
                .iter()
                .copied()
                .filter(|entry| !present.contains(entry)),
        );
        if let Some(entry) = base.get(index) {
            entries.extend(choose(Some(entry), ours.kept[index], theirs.kept[index])?);
        }
    }
    // An empty list can mean "all", which nobody has asked for.
    if entries.is_empty() && !edited.is_empty() && !current.is_empty() {
        return Err(Conflict);
    }
    Ok(entries.into_iter().cloned().collect())
}

/// Change of a list, by the indices of its old entries.
struct ListChange<'j> {
    /// New value of each entry, or `None` if it was removed.
    kept: Vec<Option<&'j Json>>,
    /// Entries that were added before each entry, and at the end.
    added: Vec<Vec<&'j Json>>,
}

impl<'j> ListChange<'j> {
    fn new(old: &'j [Json], new: &'j [Json]) -> Result<Self, Conflict> {
        let known: HashSet<&Json> = old.iter().collect();
        let mut kept = Vec::new();
        let mut added = vec![Vec::new(); old.len() + 1];
        for (old_index, new_index) in align(old, new) {
            let before = old_index.map(|index| &old[index]);
            let after = new_index.map(|index| &new[index]);
            // A moved entry looks like a new one, and would return although the other change removes it.
            if after != before && after.is_some_and(|entry| known.contains(entry)) {
                return Err(Conflict);
            }
            if before.is_some() {
                kept.push(after);
            } else {
                added[kept.len()].extend(after);
            }
        }
        Ok(ListChange { kept, added })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn combined(versions: [Json; 3]) -> Result<Json, CombineError> {
        let [base, edited, current] =
            versions.map(|values| ManagedSettings::try_from(values).unwrap());
        current.with_change(&base, &edited).map(Json::from)
    }

    fn plugin(config: Json) -> Json {
        json!({ "plugins": [{ "name": "p", "config": config }] })
    }

    #[test]
    fn changes_of_different_values_and_entries_are_both_kept() {
        for [base, one, other, both] in [
            [
                json!({ "a": 1 }),
                json!({ "a": 2 }),
                json!({ "a": 1, "b": 3 }),
                json!({ "a": 2, "b": 3 }),
            ],
            [
                json!({ "a": 1, "b": 1 }),
                json!({ "b": 1 }),
                json!({ "a": 1, "b": 2 }),
                json!({ "b": 2 }),
            ],
            [
                json!([1, 2, 3]),
                json!([2, 3]),
                json!([1, 2, 4]),
                json!([2, 4]),
            ],
            [
                json!([1, 2, 3]),
                json!([1, 3, 5]),
                json!([0, 1, 3, 5]),
                json!([0, 1, 3, 5]),
            ],
        ] {
            for versions in [[&base, &one, &other], [&base, &other, &one]] {
                let found = combined(versions.map(|config| plugin(config.clone())));
                assert_eq!(found, Ok(plugin(both.clone())), "{versions:?}");
            }
        }
    }

    #[test]
    fn changes_of_the_same_value_or_entry_conflict() {
        for [base, one, other] in [
            [json!({ "a": 1 }), json!({ "a": 2 }), json!({ "a": 3 })],
            [json!({ "a": 1 }), json!({ "a": 2 }), json!({})],
            [
                json!([{ "a": 1 }]),
                json!([{ "a": 2 }]),
                json!([{ "a": 1, "b": 1 }]),
            ],
            [json!([1, 2, 3]), json!([2, 3, 1]), json!([2, 3])],
            [json!([1, 2]), json!([1]), json!([2])],
        ] {
            for versions in [[&base, &one, &other], [&base, &other, &one]] {
                let found = combined(versions.map(|config| plugin(config.clone())));
                let conflict = CombineError::Conflict(SettingKey::plain("plugins.p"));
                assert_eq!(found, Err(conflict), "{versions:?}");
            }
        }
    }

    #[test]
    fn two_first_entries_are_both_kept() {
        let found = combined([json!({}), plugin(json!([2])), plugin(json!([1]))]);
        assert_eq!(found, Ok(plugin(json!([1, 2]))));
    }

    fn plugins(names: &str) -> Json {
        let entries = names.split(' ').map(|name| json!({ "name": name }));
        json!({ "plugins": Vec::from_iter(entries) })
    }

    #[test]
    fn a_restored_plugin_gets_its_place_back() {
        let found = combined(["b", "a b", "b c"].map(plugins));
        assert_eq!(found, Ok(plugins("a b c")));
    }

    #[test]
    fn a_new_order_of_plugins_is_kept() {
        for [base, one, other, both] in [
            ["a b", "b a", "a b c", "b a c"],
            ["a b", "b a", "c a b", "c b a"],
            ["a b c", "c b a", "a c", "c a"],
            ["a b c d", "b a c d", "a b d c", "b a d c"],
            ["a b", "b a", "b a", "b a"],
        ] {
            for versions in [[base, one, other], [base, other, one]] {
                let found = combined(versions.map(plugins));
                assert_eq!(found, Ok(plugins(both)), "{versions:?}");
            }
        }
    }

    #[test]
    fn orders_of_plugins_that_exclude_each_other_conflict() {
        for [base, one, other] in [
            ["a b c", "b a c", "a c b"],
            ["a b", "b a", "a c b"],
            ["a", "a b", "b a"],
        ] {
            for versions in [[base, one, other], [base, other, one]] {
                let conflict = CombineError::Conflict(SettingKey::plain("plugins"));
                assert_eq!(
                    combined(versions.map(plugins)),
                    Err(conflict),
                    "{versions:?}"
                );
            }
        }
    }
}
