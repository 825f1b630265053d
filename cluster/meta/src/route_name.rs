//! Names under which routes are kept in memory.

/// Separates a filter from its partition. No topic filter contains this character [MQTT-4.7.3-2].
const SEPARATOR: char = '\0';

/// Parts of the name of a route. An ordinary route is named by its filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteName<'a> {
    /// Filter as in the SUBSCRIBE. It is empty in the route that says that a store has a partition.
    pub filter: &'a str,
    /// Client ID of the partition to whose messages the route is restricted.
    pub partition: Option<&'a str>,
}

impl<'a> RouteName<'a> {
    /// Splits the name of a route.
    pub fn parse(name: &'a str) -> Self {
        match name.split_once(SEPARATOR) {
            Some((filter, partition)) => RouteName {
                filter,
                partition: Some(partition),
            },
            None => RouteName {
                filter: name,
                partition: None,
            },
        }
    }

    /// Returns the name of the route to the partition with this client ID.
    pub fn of_partition(filter: &str, client_id: &str) -> String {
        format!("{filter}{SEPARATOR}{client_id}")
    }
}
