package tests

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"dunlin"
	"dunlin/auth"
)

func expect(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestLogLinesAreValidText(t *testing.T) {
	broker := dunlin.NewFake(t)
	dunlin.Logf(dunlin.Warn, "user %s", "a\xff")
	expect(t, broker.Lines, []dunlin.Line{{Level: dunlin.Warn, Text: "user a\uFFFD"}})
}

func TestAPrintedRequestHasNoSecrets(t *testing.T) {
	text := fmt.Sprintf("%+v", auth.Login("alice", "hunter2"))
	if !strings.Contains(text, "alice") || strings.Contains(text, "hunter2") {
		t.Error(text)
	}
}

func TestCountersAddAndGaugesReplace(t *testing.T) {
	broker := dunlin.NewFake(t)
	for range 2 {
		dunlin.AddCounter("logins", 2)
		dunlin.SetGauge("load", 0.5)
	}
	expect(t, broker.Counters["logins"], uint64(4))
	expect(t, broker.Gauges["load"], 0.5)
}

func TestPostJSONSendsTheBodyWithItsType(t *testing.T) {
	broker := dunlin.NewFake(t)
	broker.HTTP = func(dunlin.HTTPRequest) (dunlin.HTTPResponse, error) {
		return dunlin.HTTPResponse{}, dunlin.ErrTimeout
	}
	_, err := dunlin.PostJSON("https://example.com", []int{1}, time.Second)
	expect(t, err, dunlin.ErrTimeout)
	expect(t, broker.Requests, []dunlin.HTTPRequest{{
		Method:  "POST",
		URL:     "https://example.com",
		Headers: dunlin.Properties{{Name: "content-type", Value: "application/json"}},
		Body:    []byte("[1]"),
		Timeout: time.Second,
	}})
}

func TestClaimsMustFitTheirType(t *testing.T) {
	dunlin.NewFake(t).Tokens = func(_, token string) (string, error) { return token, nil }
	var claims struct{ Sub string }
	expect(t, dunlin.VerifyToken("main", `{"sub": "pump"}`, &claims), nil)
	expect(t, claims.Sub, "pump")
	if err := dunlin.VerifyToken("main", `{"sub": 7}`, &claims); !errors.Is(err, dunlin.ErrTokenClaims) {
		t.Errorf("got %v", err)
	}
}

func TestAnEmptyFakeAcceptsNothing(t *testing.T) {
	dunlin.NewFake(t)
	if _, err := dunlin.Send(dunlin.HTTPRequest{}); err == nil {
		t.Error("got a response")
	}
	if ok, err := dunlin.VerifyPassword("hash", ""); ok || err == nil {
		t.Errorf("got %v, %v", ok, err)
	}
	if err := dunlin.VerifyToken("main", "token", nil); !errors.Is(err, dunlin.ErrKeysUnavailable) {
		t.Errorf("got %v", err)
	}
	if _, ok := dunlin.Fingerprint(); ok {
		t.Error("got a fingerprint")
	}
}
