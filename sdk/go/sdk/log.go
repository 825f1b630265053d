package dunlin

import (
	"fmt"
	"strings"
)

// Level is the severity of a log line.
type Level uint8

// Log levels, in the order of the plugin API.
const (
	Error Level = iota // A problem that an operator must fix.
	Warn               // A problem that an operator should know about.
	Info               // General information.
	Debug              // Details for the author of the plugin.
)

// Logf writes a line to the broker's log, which accepts 100 lines of 4 KiB per second.
func Logf(level Level, format string, arguments ...any) {
	// Invalid text, such as a binary value from a client, would fail the call.
	writeLog(level, strings.ToValidUTF8(fmt.Sprintf(format, arguments...), "\uFFFD"))
}
