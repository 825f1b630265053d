"""Topic names and filters (MQTT 5, 4.7)."""


def is_level(name: str) -> bool:
    """Returns whether a name can be used as one topic level.

    Check names of clients before you add them to a filter. Otherwise, a client could choose a name that matches the topics
    of others. At the start of a filter, use `is_first_level`.
    """
    return not ("/" in name or "+" in name or "#" in name or "\0" in name)


def is_first_level(name: str) -> bool:
    """Returns whether a name is a level, and doesn't start with `$` like the broker's own topics."""
    return is_level(name) and not name.startswith("$")


def matches(filter: str, topic: str) -> bool:
    """Returns whether a topic name matches a filter. If `topic` is a filter too, all of its topics must match."""
    # A wildcard in the first level doesn't match names that start with `$` [MQTT-4.7.2-1].
    if topic.startswith("$") and filter.startswith(("+", "#")):
        return False
    patterns = filter.split("/")
    # The limit keeps the work small for topics with thousands of levels.
    levels = topic.split("/", len(patterns))
    for index, pattern in enumerate(patterns):
        if pattern == "#":
            return True
        if index == len(levels) or levels[index] == "#" or pattern not in ("+", levels[index]):
            return False
    return len(levels) == len(patterns)
