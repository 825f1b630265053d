// Auth plugin: an HTTP service checks user names and passwords.
package main

import (
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"dunlin"
	"dunlin/auth"
)

// Plugin has the configuration from `config` in dunlin.toml. Its schema is in plugin.json.
type Plugin struct {
	URL string `json:"url"`
}

// Authenticate decides about a connecting client.
func (p *Plugin) Authenticate(request auth.Request) auth.Outcome {
	if !request.HasUsername || !request.HasPassword {
		return auth.Next
	}
	if !utf8.ValidString(request.Password) {
		return auth.BadCredentials
	}
	login := map[string]string{"username": request.Username, "password": request.Password}
	response, err := dunlin.PostJSON(p.URL, login, 2*time.Second)
	if err != nil {
		return auth.Unavailable(err.Error())
	}
	var answer map[string]any
	if response.Status == 200 && json.Unmarshal(response.Body, &answer) != nil {
		return auth.Unavailable("the service answered without a JSON object")
	}
	switch authenticated := answer["authenticated"]; {
	case authenticated == true:
		return auth.Grant{Username: request.Username, Rules: []auth.Rule{
			{Permission: auth.ReadWrite, Filter: "devices/%u/#"},
			{Permission: auth.Read, Filter: "news"},
		}}
	case authenticated == false, response.Status == 401, response.Status == 403:
		return auth.BadCredentials
	default:
		return auth.Unavailable(fmt.Sprintf("the service answered with status %d and no decision", response.Status))
	}
}

func init() { auth.Register(&Plugin{}) }

// The compiler needs main, but it never runs.
func main() {}
