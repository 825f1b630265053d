package acl

import (
	"time"

	"dunlin"
	exports "dunlin/internal/bindings/acl/export_dunlin_plugin_acl"
	_ "dunlin/internal/bindings/acl/wit_exports"
	api "dunlin/internal/bindings/dunlin_plugin_acl"
	"dunlin/internal/convert"
	"dunlin/internal/guest"
)

// effects has the values of the plugin API, whose order differs: an empty Answer must not allow anything.
var effects = [...]api.Effect{Next: api.Effect_Next, Allow: api.Effect_Allow, Deny: api.Effect_Deny}

func register(plugin Plugin) {
	guest.Configure = func(config string) error { return dunlin.Configure(plugin, config) }
	exports.Authorize = func(who api.Client, questions []api.Question) []api.Answer {
		guest.Enter()
		client := fromClient(who)
		answers := make([]api.Answer, len(questions))
		for index, question := range questions {
			answers[index] = toAnswer(plugin.Authorize(client, fromQuestion(question)))
		}
		guest.Leave()
		return answers
	}
}

func fromClient(client api.Client) Client {
	return Client{
		ID:         client.ClientId,
		Username:   client.Username.SomeOr(""),
		Anonymous:  client.Username.IsNone(),
		Attributes: convert.FromTuples[dunlin.Property](client.Attributes),
		Address:    client.Address.SomeOr(""),
		Listener:   client.Listener,
	}
}

func fromQuestion(question api.Question) Question {
	return Question{
		Action:         Action(question.Action),
		Topic:          question.Topic,
		QoS:            question.Qos,
		Retain:         question.Retain,
		UserProperties: convert.FromTuples[dunlin.Property](question.UserProperties),
	}
}

func toAnswer(answer Answer) api.Answer {
	return api.Answer{
		Effect: effects[answer.Effect],
		TtlMs:  convert.Units(answer.TTL, time.Millisecond),
		Scope:  convert.Option(answer.Scope, answer.Scope != ""),
	}
}
