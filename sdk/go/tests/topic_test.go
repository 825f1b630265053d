package tests

import (
	"testing"

	"dunlin"
)

func TestFiltersMatchAsInTheStandard(t *testing.T) {
	for _, test := range []struct {
		filter, topic string
		want          bool
	}{
		{"a/b", "a/b", true},
		{"a/b", "a/b/c", false},
		{"a/b", "a", false},
		{"a", "a/", false},
		{"a/+", "a/b", true},
		{"a/+", "a", false},
		{"a/+", "a/", true},
		{"+/+", "/a", true},
		{"+", "/a", false},
		{"a/#", "a", true},
		{"a/#", "a/b/c", true},
		{"a/#", "ab", false},
		{"a/b/#", "a/#", false},
		{"a/#", "a/#", true},
		{"a/+", "a/+", true},
		{"a/+", "a/#", false},
		{"#", "a/b", true},
		{"#", "$SYS/a", false},
		{"+/a", "$SYS/a", false},
		{"$SYS/#", "$SYS/a", true},
	} {
		if dunlin.Matches(test.filter, test.topic) != test.want {
			t.Errorf("%+v", test)
		}
	}
}

func TestSeparatorsAndWildcardsAreNoLevel(t *testing.T) {
	for name, want := range map[string]bool{"pump 7": true, "": true, "a/b": false, "+": false, "a#": false, "\x00": false} {
		if dunlin.IsLevel(name) != want {
			t.Errorf("%q: want %v", name, want)
		}
	}
}

func TestNamesOfTheBrokerAreNoFirstLevel(t *testing.T) {
	for name, want := range map[string]bool{"pump": true, "a$": true, "+": false, "$SYS": false} {
		if dunlin.IsFirstLevel(name) != want {
			t.Errorf("%q: want %v", name, want)
		}
	}
}
