package auth

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"dunlin"
	exports "dunlin/internal/bindings/auth/export_dunlin_plugin_auth"
	_ "dunlin/internal/bindings/auth/wit_exports"
	api "dunlin/internal/bindings/dunlin_plugin_auth"
	"dunlin/internal/convert"
	"dunlin/internal/guest"
)

const noResume = "a Step or a Recheck needs the method Resume(request auth.Request, state, data []byte) auth.Outcome"

func register(plugin Plugin) {
	resumer, canResume := plugin.(Resumer)
	guest.Configure = func(config string) error { return dunlin.Configure(plugin, config) }
	exports.Authenticate = func(request api.Request) api.Outcome {
		guest.Enter()
		outcome := toOutcome(plugin.Authenticate(fromRequest(request)), canResume)
		guest.Leave()
		return outcome
	}
	exports.Resume = func(request api.Request, state, data []byte) api.Outcome {
		guest.Enter()
		outcome := toDenial(BadMethod)
		if canResume {
			outcome = toOutcome(resumer.Resume(fromRequest(request), state, data), canResume)
		}
		guest.Leave()
		return outcome
	}
}

func fromRequest(request api.Request) Request {
	var certificate *Certificate
	if request.Certificate.IsSome() {
		names := request.Certificate.Some()
		certificate = &Certificate{CommonName: names.CommonName.SomeOr(""), Subject: names.Subject}
	}
	return Request{
		ClientID:       request.ClientId,
		Username:       request.Username.SomeOr(""),
		HasUsername:    request.Username.IsSome(),
		Password:       string(request.Password.SomeOr(nil)),
		HasPassword:    request.Password.IsSome(),
		Address:        request.Address.SomeOr(""),
		Listener:       request.Listener,
		Certificate:    certificate,
		UserProperties: convert.FromTuples[dunlin.Property](request.UserProperties),
		Method:         request.Method.SomeOr(""),
		Data:           request.Data,
	}
}

// toOutcome panics if the outcome cannot work as its author has intended.
func toOutcome(outcome Outcome, canResume bool) api.Outcome {
	switch outcome := outcome.(type) {
	case Grant:
		if outcome.Recheck > 0 && !canResume {
			panic(noResume)
		}
		return api.MakeOutcomeGranted(toGrant(outcome))
	case Denial:
		return toDenial(outcome)
	case Unavailable:
		return api.MakeOutcomeDenied(api.MakeDenialUnavailable(strings.ToValidUTF8(string(outcome), "\uFFFD")))
	case Step:
		if !canResume {
			panic(noResume)
		}
		return api.MakeOutcomeContinue(api.Step{Data: outcome.Data, State: outcome.State})
	case next:
		return api.MakeOutcomeNext()
	default:
		panic(fmt.Sprintf("the outcome is %T; return a Grant, Denial, Unavailable, Step or Next by value", outcome))
	}
}

func toDenial(denial Denial) api.Outcome {
	switch denial {
	case BadCredentials:
		return api.MakeOutcomeDenied(api.MakeDenialBadCredentials())
	case NotAuthorized:
		return api.MakeOutcomeDenied(api.MakeDenialNotAuthorized())
	case BadMethod:
		return api.MakeOutcomeDenied(api.MakeDenialBadMethod())
	default:
		panic(fmt.Sprintf("the denial is %q; return BadCredentials, NotAuthorized or BadMethod", denial))
	}
}

func toGrant(grant Grant) api.Grant {
	if grant.WithoutRules && len(grant.Rules) > 0 {
		panic("the grant has Rules and WithoutRules; set only one of them")
	}
	rules := make([]api.Rule, len(grant.Rules))
	for index, rule := range grant.Rules {
		rules[index] = api.Rule{Permission: uint8(rule.Permission), Filter: rule.Filter}
	}
	attributes := convert.ToTuples(grant.Attributes)
	if grant.Recheck > 0 {
		seconds := strconv.FormatUint(uint64(convert.Units(grant.Recheck, time.Second)), 10)
		attributes = append(attributes, api.Property{F0: "$recheck", F1: seconds})
	}
	var expiresIn uint32
	if !grant.Expires.IsZero() {
		expiresIn = max(convert.Units(time.Until(grant.Expires), time.Second), 1)
	}
	return api.Grant{
		Username:   convert.Option(grant.Username, !grant.Anonymous),
		Attributes: attributes,
		ExpiresIn:  convert.Option(expiresIn, expiresIn > 0),
		Rules:      convert.Option(rules, !grant.WithoutRules),
		Data:       grant.Data,
	}
}
