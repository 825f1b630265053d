package dunlin

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// Errors of [Send] and [PostJSON], for [errors.Is].
var (
	ErrNotGranted = errors.New("the request is not granted")
	ErrTimeout    = errors.New("the request timed out")
)

// HTTPRequest is a request to one of the origins that the broker's configuration grants to the plugin.
type HTTPRequest struct {
	Method  string // Such as GET or POST.
	URL     string // Absolute URL.
	Headers Properties
	Body    []byte        // At most 1 MiB.
	Timeout time.Duration // If zero, only the plugin's deadline applies.
}

// HTTPResponse is a response with any status code.
type HTTPResponse struct {
	Status  int
	Headers Properties // With lower-case names.
	Body    []byte     // At most 1 MiB.
}

// Send sends a request and waits for the response. Only for auth plugins, with "http" in the grants of plugin.json.
func Send(request HTTPRequest) (HTTPResponse, error) {
	return send(request)
}

// PostJSON calls [Send] with the method POST and a JSON body. Like [json.Marshal], it replaces bytes of strings that
// aren't UTF-8.
func PostJSON(url string, body any, timeout time.Duration) (HTTPResponse, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return HTTPResponse{}, fmt.Errorf("cannot encode the request: %w", err)
	}
	headers := Properties{{Name: "content-type", Value: "application/json"}}
	return Send(HTTPRequest{Method: "POST", URL: url, Headers: headers, Body: encoded, Timeout: timeout})
}
