package dunlin

import "strings"

// IsLevel reports whether a name can be used as one topic level, because it doesn't contain "/", "+" or "#".
//
// Check names of clients before you add them to a topic filter. Otherwise, a client could choose a name that matches
// the topics of others. At the start of a filter, use [IsFirstLevel].
func IsLevel(name string) bool {
	return !strings.ContainsAny(name, "/+#\x00")
}

// IsFirstLevel reports whether a name is a level, and doesn't start with "$" like the broker's own topics.
func IsFirstLevel(name string) bool {
	return IsLevel(name) && !strings.HasPrefix(name, "$")
}

// Matches reports whether a topic name matches a filter. A wildcard in the first level doesn't match names that start
// with "$" [MQTT-4.7.2-1]. If the topic is a filter too, all of its topics must match.
func Matches(filter, topic string) bool {
	if strings.HasPrefix(topic, "$") && (strings.HasPrefix(filter, "+") || strings.HasPrefix(filter, "#")) {
		return false
	}
	hasLevel := true
	for pattern := range strings.SplitSeq(filter, "/") {
		if pattern == "#" {
			return true
		}
		if !hasLevel {
			return false
		}
		var level string
		level, topic, hasLevel = strings.Cut(topic, "/")
		if level == "#" || pattern != "+" && pattern != level {
			return false
		}
	}
	return !hasLevel
}
