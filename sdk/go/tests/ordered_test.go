package tests

import (
	"slices"
	"testing"

	"dunlin/auth"
)

func TestOrderAndConditionsAreEncodedAsDenials(t *testing.T) {
	publish := []auth.OrderedRule{
		{Allow: true, Filter: "a", QoS: []uint8{1, 0}, Retain: new(false)},
		{Filter: "b"},
		{Allow: true, Filter: "#"},
	}
	rules, err := auth.OrderedRules(publish, []auth.OrderedRule{{Filter: "c"}, {Allow: true, Filter: "#"}})
	want := []auth.Rule{
		{Permission: auth.Deny, Filter: "$ordered/write"},
		{Permission: auth.Deny, Filter: "$ordered/allow/qos=0,1/retain=false"},
		{Permission: auth.Deny, Filter: "a"},
		{Permission: auth.Deny, Filter: "$ordered/write"},
		{Permission: auth.Deny, Filter: "b"},
		{Permission: auth.Write, Filter: "#"},
		{Permission: auth.Deny, Filter: "$ordered/read"},
		{Permission: auth.Deny, Filter: "c"},
		{Permission: auth.Read, Filter: "#"},
	}
	if err != nil || !slices.Equal(rules, want) {
		t.Errorf("got %v, %v", rules, err)
	}
}

func TestRulesThatTheBrokerWouldMisreadAreErrors(t *testing.T) {
	for _, rule := range []auth.OrderedRule{
		{Filter: "$ordered/allow/qos=0"},
		{Filter: "a", QoS: []uint8{}},
		{Filter: "a", QoS: []uint8{3}},
		{Filter: "a", Retain: new(true)},
	} {
		if _, err := auth.OrderedRules(nil, []auth.OrderedRule{rule}); err == nil {
			t.Errorf("accepted %v", rule)
		}
	}
}
