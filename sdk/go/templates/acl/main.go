// ACL plugin: clients may use their own topics and read `news`.
package main

import (
	"time"

	"dunlin"
	"dunlin/acl"
)

// Plugin has the configuration from `config` in dunlin.toml. Its schema is in plugin.json.
type Plugin struct {
	// Prefix of the topics PREFIX/CLIENT_ID/#.
	Prefix string `json:"prefix"`
}

// Authorize decides whether the client may perform the action of the question.
func (p *Plugin) Authorize(client acl.Client, question acl.Question) acl.Answer {
	// A client ID with wildcards must not match the topics of others.
	isOwn := dunlin.IsLevel(client.ID) && dunlin.Matches(p.Prefix+"/"+client.ID+"/#", question.Topic)
	isNews := question.Action != acl.Publish && question.Topic == "news"
	if isOwn || isNews {
		return acl.Answer{Effect: acl.Allow, TTL: time.Minute}
	}
	return acl.Answer{Effect: acl.Next, TTL: time.Minute}
}

func init() { acl.Register(&Plugin{}) }

// The compiler needs main, but it never runs.
func main() {}
