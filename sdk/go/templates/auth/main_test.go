// `go test` runs these tests without a broker. `dunlin plugin test` runs cases.jsonl with the compiled component.
package main

import (
	"testing"

	"dunlin"
	"dunlin/auth"
)

var plugin = Plugin{URL: "https://example.com/login"}

// service returns a broker whose HTTP requests get this response.
func service(t *testing.T, status int, body string) *dunlin.Fake {
	broker := dunlin.NewFake(t)
	broker.HTTP = func(dunlin.HTTPRequest) (dunlin.HTTPResponse, error) {
		return dunlin.HTTPResponse{Status: status, Body: []byte(body)}, nil
	}
	return broker
}

func TestAcceptedLogin(t *testing.T) {
	broker := service(t, 200, `{"authenticated": true}`)
	outcome := plugin.Authenticate(auth.Login("pump", "secret"))
	if grant, ok := outcome.(auth.Grant); !ok || grant.Username != "pump" {
		t.Fatalf("got %+v, want a grant for pump", outcome)
	}
	request := broker.Requests[0]
	if request.URL != plugin.URL || string(request.Body) != `{"password":"secret","username":"pump"}` {
		t.Errorf("sent %s to %s", request.Body, request.URL)
	}
}

func TestRefusedLogin(t *testing.T) {
	service(t, 200, `{"authenticated": false}`)
	if outcome := plugin.Authenticate(auth.Login("pump", "wrong")); outcome != auth.BadCredentials {
		t.Errorf("got %+v, want bad credentials", outcome)
	}
}

func TestOutage(t *testing.T) {
	service(t, 503, "")
	outcome := plugin.Authenticate(auth.Login("pump", "secret"))
	if _, ok := outcome.(auth.Unavailable); !ok {
		t.Errorf("got %+v, want unavailable", outcome)
	}
}
