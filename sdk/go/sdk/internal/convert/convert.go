//go:build wasip1

// Package convert converts between the types of the SDK and those of the bindings.
package convert

import (
	"math"
	"time"

	wit "go.bytecodealliance.org/pkg/wit/types"
)

// property describes dunlin.Property, whose package imports this one.
type property = struct{ Name, Value string }

// FromTuples converts properties from the broker.
func FromTuples[P ~property](tuples []wit.Tuple2[string, string]) []P {
	var properties []P
	for _, tuple := range tuples {
		properties = append(properties, P{Name: tuple.F0, Value: tuple.F1})
	}
	return properties
}

// ToTuples converts properties for the broker.
func ToTuples[P ~property](properties []P) []wit.Tuple2[string, string] {
	var tuples []wit.Tuple2[string, string]
	for _, p := range properties {
		tuples = append(tuples, wit.Tuple2[string, string]{F0: property(p).Name, F1: property(p).Value})
	}
	return tuples
}

// Option returns a value if it is present, or else none.
func Option[T any](value T, isPresent bool) wit.Option[T] {
	if isPresent {
		return wit.Some(value)
	}
	return wit.None[T]()
}

// Units returns a duration as a number of units, rounded up and limited to the range of the result.
func Units(duration, unit time.Duration) uint32 {
	if duration <= 0 {
		return 0
	}
	return uint32(min((duration-1)/unit+1, math.MaxUint32))
}
