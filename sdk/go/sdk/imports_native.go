//go:build !wasip1

// Functions of the broker in unit tests.

package dunlin

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
)

func broker() *Fake {
	if fake == nil {
		panic("there is no broker in unit tests; call dunlin.NewFake(t) first")
	}
	return fake
}

func writeLog(level Level, line string) {
	broker().Lines = append(broker().Lines, Line{level, line})
}

func addCounter(name string, amount uint64) {
	broker().Counters[name] += amount
}

func setGauge(name string, value float64) {
	broker().Gauges[name] = value
}

func alternativeNames(nameType NameType) []string {
	return broker().AlternativeNames[nameType]
}

func fingerprint() (string, bool) {
	return broker().Fingerprint, broker().Fingerprint != ""
}

func verifyPassword(hash, password string) (bool, error) {
	expected, ok := broker().Passwords[hash]
	if !ok {
		return false, errors.New("the hash is not in Fake.Passwords")
	}
	return password == expected, nil
}

func verifyToken(keySet, token string) (string, error) {
	if broker().Tokens == nil {
		return "", fmt.Errorf("%w: Fake.Tokens is not set", ErrKeysUnavailable)
	}
	return broker().Tokens(keySet, token)
}

func hmacSHA256(key, data []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(data)
	return mac.Sum(nil)
}

func send(request HTTPRequest) (HTTPResponse, error) {
	broker().Requests = append(broker().Requests, request)
	if broker().HTTP == nil {
		return HTTPResponse{}, errors.New("Fake.HTTP is not set")
	}
	return broker().HTTP(request)
}
