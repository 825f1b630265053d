// Functions of the broker in a component. The linker removes those that a plugin doesn't call, with their imports.
//
// The broker allocates memory for strings and lists in results, so those calls need guest.Leave and guest.Enter.

package dunlin

import (
	"errors"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	certificate "dunlin/internal/bindings/dunlin_plugin_client_certificate"
	crypto "dunlin/internal/bindings/dunlin_plugin_crypto"
	http "dunlin/internal/bindings/dunlin_plugin_http"
	log "dunlin/internal/bindings/dunlin_plugin_log"
	metrics "dunlin/internal/bindings/dunlin_plugin_metrics"
	"dunlin/internal/convert"
	"dunlin/internal/guest"
)

func writeLog(level Level, line string) {
	log.Write(uint8(level), line)
}

func addCounter(name string, amount uint64) {
	metrics.Add(name, amount)
}

func setGauge(name string, value float64) {
	metrics.Set(name, value)
}

func alternativeNames(nameType NameType) []string {
	guest.Leave()
	defer guest.Enter()
	return certificate.AlternativeNames(uint8(nameType))
}

func fingerprint() (string, bool) {
	guest.Leave()
	defer guest.Enter()
	result := certificate.Fingerprint()
	return result.SomeOr(""), result.IsSome()
}

func verifyPassword(hash, password string) (bool, error) {
	guest.Leave()
	defer guest.Enter()
	result := crypto.VerifyPassword(hash, []byte(password))
	if result.IsErr() {
		return false, errors.New(result.Err())
	}
	return result.Ok(), nil
}

func verifyToken(keySet, token string) (string, error) {
	// Tokens come from clients, and invalid text would fail the call.
	if !utf8.ValidString(token) {
		return "", ErrTokenInvalid
	}
	guest.Leave()
	defer guest.Enter()
	result := crypto.VerifyToken(keySet, token)
	if result.IsOk() {
		return result.Ok(), nil
	}
	switch failure := result.Err(); failure.Tag() {
	case crypto.TokenError_Expired:
		return "", ErrTokenExpired
	case crypto.TokenError_Claims:
		return "", ErrTokenClaims
	case crypto.TokenError_Unavailable:
		return "", fmt.Errorf("%w: %s", ErrKeysUnavailable, failure.Unavailable())
	default:
		return "", ErrTokenInvalid
	}
}

func hmacSHA256(key, data []byte) []byte {
	guest.Leave()
	defer guest.Enter()
	return crypto.HmacSha256(key, data)
}

func send(request HTTPRequest) (HTTPResponse, error) {
	// A password in the URL or in a header may be binary, and invalid text would fail the call.
	isText := utf8.ValidString(request.URL)
	for _, header := range request.Headers {
		isText = isText && utf8.ValidString(header.Value)
	}
	if !isText {
		return HTTPResponse{}, errors.New("the URL or a header of the request is not UTF-8")
	}
	timeout := uint32(math.MaxUint32)
	if request.Timeout != 0 {
		timeout = convert.Units(request.Timeout, time.Millisecond)
	}

	guest.Leave()
	defer guest.Enter()
	result := http.Send(http.Request{
		Method:    request.Method,
		Url:       request.URL,
		Headers:   convert.ToTuples(request.Headers),
		Body:      request.Body,
		TimeoutMs: timeout,
	})
	if result.IsOk() {
		response := result.Ok()
		headers := convert.FromTuples[Property](response.Headers)
		return HTTPResponse{Status: int(response.Status), Headers: headers, Body: response.Body}, nil
	}
	switch failure := result.Err(); failure.Tag() {
	case http.Error_NotGranted:
		return HTTPResponse{}, fmt.Errorf("%w: %s", ErrNotGranted, failure.NotGranted())
	case http.Error_TimedOut:
		return HTTPResponse{}, ErrTimeout
	default:
		return HTTPResponse{}, errors.New(failure.Failed())
	}
}
