//! Macros that declare configuration sections. One declaration provides the type, its default,
//! parser, printer and reference documentation.

use std::ops::RangeInclusive;

use super::key_reference::KeyReference;
use super::setting::{Setting, bounds_of};
use super::tree::{Node, Value};

/// Declares a table of the configuration. Each key has a doc comment, which is also its text in the
/// configuration reference, a type, a default and, after a semicolon, optional bounds (see
/// [`Setting::number_for_bounds_check`]).
///
/// With `: group` after its name, the section is no table. Its keys then belong to the table that
/// contains it.
macro_rules! section {
    (
        $(#[doc = $about:literal])*
        pub struct $name:ident $(: $group:ident)? {
            $(
                $(#[doc = $doc:literal])*
                pub $key:ident: $type:ty = $default:expr $(; $bounds:expr)?,
            )*
        }
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $(
                $(#[doc = $doc])*
                pub $key: $type,
            )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }

        impl $crate::schema::setting::Setting for $name {
            // Users may mistakenly write a secret in place of the whole table. Errors must not show
            // it.
            const IS_SECRET: bool = true;

            const GROUP_KEYS: Option<&'static [&'static str]> =
                $crate::schema::declare::group_keys!([$($group)?] $($key)*);

            fn expected() -> String {
                "a table of keys".into()
            }

            fn read(
                node: &$crate::schema::tree::Node,
                reader: &mut $crate::schema::setting::Reader,
            ) -> Option<Self> {
                // Report unknown keys, except if this section is a group, whose keys are written directly in the parent
                // table. The parent then checks them together with its own keys.
                if Self::GROUP_KEYS.is_none() {
                    let keys = [$($crate::schema::declare::keys_of::<$type>(&[stringify!($key)])),*];
                    reader.check_table_keys(node, &keys.concat())?;
                }
                let default = Self::default();
                Some(Self {
                    $($key: reader.key(
                        node,
                        stringify!($key),
                        default.$key,
                        $crate::schema::declare::bounds!($($bounds)?),
                    ),)*
                })
            }

            fn value(&self) -> Option<$crate::schema::tree::Value> {
                let default = Self::default();
                let mut entries = Vec::new();
                $(if self.$key != default.$key {
                    $crate::schema::declare::add_entry(&mut entries, stringify!($key), &self.$key);
                })*
                Some($crate::schema::tree::Value::Table(entries))
            }

            fn append_reference_rows(
                default: Option<&Self>,
                row: $crate::schema::key_reference::KeyReference,
                rows: &mut Vec<$crate::schema::key_reference::KeyReference>,
            ) {
                let own = Self::default();
                let default = default.unwrap_or(&own);
                $(
                    let key = $crate::schema::declare::Key {
                        name: stringify!($key),
                        doc: concat!($($doc, "\n"),*),
                        bounds: $crate::schema::declare::bounds!($($bounds)?),
                    };
                    key.add_rows(&default.$key, &row, rows);
                )*
            }
        }
    };
}

/// Converts the optional bounds in the declaration of a configuration key to an `Option`.
macro_rules! bounds {
    () => {
        None
    };
    ($bounds:expr) => {
        Some($bounds)
    };
}

/// Returns the keys of a section that is declared as a group, and `None` for other sections.
macro_rules! group_keys {
    ([] $($key:ident)*) => {
        None
    };
    ([group] $($key:ident)*) => {
        Some(&[$(stringify!($key)),*])
    };
}

/// Declares a setting that accepts one of several fixed words.
macro_rules! choices {
    (
        $(#[doc = $about:literal])*
        pub enum $name:ident {
            $($(#[doc = $doc:literal])* $variant:ident = $word:literal,)*
        }
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[doc = $doc])* $variant,)*
        }

        impl $name {
            /// Returns the value as written in a configuration file.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)*
                }
            }
        }

        impl $crate::schema::scalar::Scalar for $name {
            const EXPECTED: &'static str =
                $crate::schema::scalar::one_of!($($word),*);

            fn from_text(text: &str) -> Option<Self> {
                match text {
                    $($word => Some($name::$variant),)*
                    _ => None,
                }
            }

            fn to_value(&self) -> $crate::schema::tree::Value {
                $crate::schema::tree::Value::Text(self.as_str().into())
            }
        }
    };
}

pub(crate) use {bounds, choices, group_keys, section};

/// Returns the TOML keys that a field of type `T` occupies in its section's table. That is normally `own`, the field's
/// name. If `T` is a group, a struct that is flattened into the table, it is the keys of that struct.
pub fn keys_of<T: Setting>(own: &'static [&'static str]) -> &'static [&'static str] {
    T::GROUP_KEYS.unwrap_or(own)
}

/// Adds a setting to a table: under its own key, or for a group under the keys of the group.
pub fn add_entry<T: Setting>(entries: &mut Vec<(String, Node)>, key: &str, setting: &T) {
    match setting.value() {
        Some(Value::Table(group)) if T::GROUP_KEYS.is_some() => entries.extend(group),
        Some(value) => entries.push((key.to_owned(), Node::from_value(value))),
        None => {}
    }
}

/// Declaration of a configuration key.
pub struct Key {
    /// Name of the key in its table.
    pub name: &'static str,
    /// Description of the key, from its doc comment.
    pub doc: &'static str,
    /// Declared bounds of the value.
    pub bounds: Option<RangeInclusive<u64>>,
}

impl Key {
    /// Adds the key to the configuration reference: below `table`, or for a group the keys of the
    /// group.
    pub fn add_rows<T: Setting>(
        self,
        default: &T,
        table: &KeyReference,
        rows: &mut Vec<KeyReference>,
    ) {
        let row = if T::GROUP_KEYS.is_some() {
            table.clone()
        } else {
            table.child(self.name, self.doc, bounds_of::<T>(self.bounds))
        };
        T::append_reference_rows(Some(default), row, rows);
    }
}
