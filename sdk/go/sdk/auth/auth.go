// Package auth is for plugins that authenticate clients. Implement [Plugin], and pass it to [Register].
package auth

import (
	"fmt"

	"dunlin"
)

// Plugin authenticates clients. It may wait for other services, and may also implement [Resumer] and
// [dunlin.Configurer]. A panic is logged and fails the call.
type Plugin interface {
	// Authenticate decides about a connecting client.
	Authenticate(request Request) Outcome
}

// Resumer is implemented by plugins that return a [Step], or set [Grant.Recheck].
type Resumer interface {
	// Resume continues an enhanced authentication with the state of the previous [Step] and the client's response,
	// possibly in another instance. An exchange has at most 8 steps.
	//
	// For a recheck, the request has the granted user name and no password or method, and state and data are empty.
	// [BadCredentials] and [NotAuthorized] then disconnect the client. Other outcomes change nothing.
	Resume(request Request, state, data []byte) Outcome
}

// Register makes a pointer to a struct the plugin of this component. Its exported fields receive the configuration,
// see [dunlin.Configure]. Call Register in func init, because func main never runs.
func Register(plugin Plugin) {
	register(plugin)
}

// Request is the content of a CONNECT packet, or of an AUTH packet that starts a re-authentication (MQTT 5, 4.12.1).
type Request struct {
	ClientID       string       // Assigned by the broker if the client sent an empty one.
	Username       string       // Not verified.
	HasUsername    bool         // Whether the client sent a user name, which may be empty.
	Password       string       // May be binary data.
	HasPassword    bool         // Whether the client sent a password, which may be empty.
	Address        string       // IP address and port. Empty for Unix sockets.
	Listener       string       // Name of the listener that the client is connected to.
	Certificate    *Certificate // Nil unless the listener has verified one.
	UserProperties dunlin.Properties
	Method         string // Authentication Method. Empty without enhanced authentication.
	Data           []byte // Authentication Data.
}

// Certificate is the subject of a verified client certificate. See also [dunlin.AlternativeNames] and
// [dunlin.Fingerprint].
type Certificate struct {
	CommonName string // Most specific common name. Empty if there is none.
	Subject    string // In RFC 2253 format.
}

// Login returns a request with a user name and a password, for unit tests.
func Login(username, password string) Request {
	return Request{Username: username, HasUsername: true, Password: password, HasPassword: true}
}

// String describes the request for the log, without the password and the authentication data.
func (r Request) String() string {
	return fmt.Sprintf("client %q, user %q, address %q, listener %q", r.ClientID, r.Username, r.Address, r.Listener)
}
