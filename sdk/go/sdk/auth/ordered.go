package auth

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The plugin API only has unordered rules, so the order and the conditions are encoded as denials with this prefix. Such
// a marker says what the denials after it mean.
const markerPrefix = "$ordered/"

// OrderedRule is a rule for publishing or for receiving, in a list for [OrderedRules].
type OrderedRule struct {
	// Allow makes the rule allow access. Otherwise, it denies access.
	Allow bool
	// Filter is a topic filter, as in a [Rule].
	Filter string
	// QoS has the levels of the PUBLISH, will or subscription to which the rule applies. Nil for all.
	QoS []uint8
	// Retain is the required RETAIN flag, such as new(false). Nil for any. Only rules for publishing can have one.
	Retain *bool
}

// OrderedRules returns the rules of a [Grant] in which the first match of each list decides. Topics without a match are
// denied. Don't add other rules to the result.
func OrderedRules(publish, receive []OrderedRule) ([]Rule, error) {
	if slices.ContainsFunc(receive, func(rule OrderedRule) bool { return rule.Retain != nil }) {
		return nil, errors.New("only rules for publishing can require a RETAIN flag")
	}
	write, err := encodeSection("write", Write, publish)
	if err != nil {
		return nil, err
	}
	read, err := encodeSection("read", Read, receive)
	if err != nil {
		return nil, err
	}
	return append(write, read...), nil
}

// encodeSection encodes the rules for the direction that the permission allows.
func encodeSection(name string, permission Permission, rules []OrderedRule) ([]Rule, error) {
	encoded := []Rule{{Deny, markerPrefix + name}}
	lastMarker := name
	for _, rule := range rules {
		marker, err := rule.conditionMarker()
		if err != nil {
			return nil, err
		}
		if marker == "" && rule.Allow {
			encoded = append(encoded, Rule{permission, rule.Filter})
			continue
		}
		if strings.HasPrefix(rule.Filter, markerPrefix) {
			return nil, fmt.Errorf("the filter %.100q is reserved", rule.Filter)
		}
		if marker == "" {
			marker = name
		}
		if marker != lastMarker {
			encoded = append(encoded, Rule{Deny, markerPrefix + marker})
			lastMarker = marker
		}
		encoded = append(encoded, Rule{Deny, rule.Filter})
	}
	return encoded, nil
}

// conditionMarker returns a marker without its prefix, such as "allow/qos=0,1/retain=false", or "" without a condition.
func (rule OrderedRule) conditionMarker() (string, error) {
	if rule.QoS != nil && (len(rule.QoS) == 0 || slices.Max(rule.QoS) > 2) {
		return "", fmt.Errorf("the rule for %.100q needs QoS levels from 0 to 2", rule.Filter)
	}
	var levels []string
	for level := range 3 {
		if rule.QoS == nil || slices.Contains(rule.QoS, uint8(level)) {
			levels = append(levels, strconv.Itoa(level))
		}
	}
	if len(levels) == 3 && rule.Retain == nil {
		return "", nil
	}
	effect := "deny"
	if rule.Allow {
		effect = "allow"
	}
	marker := effect + "/qos=" + strings.Join(levels, ",")
	if rule.Retain != nil {
		marker += "/retain=" + strconv.FormatBool(*rule.Retain)
	}
	return marker, nil
}
