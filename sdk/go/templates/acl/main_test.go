// `go test` runs these tests without a broker. `dunlin plugin test` runs cases.jsonl with the compiled component.
package main

import (
	"testing"

	"dunlin/acl"
)

func TestAuthorize(t *testing.T) {
	plugin := Plugin{Prefix: "devices"}
	for _, test := range []struct {
		clientID string
		action   acl.Action
		topic    string
		want     acl.Effect
	}{
		{"pump", acl.Publish, "devices/pump/state", acl.Allow},
		{"pump", acl.Publish, "devices/lamp/state", acl.Next},
		{"pump", acl.Receive, "news", acl.Allow},
		{"pump", acl.Publish, "news", acl.Next},
		{"+", acl.Publish, "devices/pump/state", acl.Next},
	} {
		answer := plugin.Authorize(acl.Client{ID: test.clientID}, acl.Question{Action: test.action, Topic: test.topic})
		if answer.Effect != test.want {
			t.Errorf("%+v: got %v", test, answer.Effect)
		}
	}
}
