// Package acl is for plugins that authorize publishing, subscribing and receiving. Implement [Plugin], and pass it to
// [Register].
package acl

import (
	"time"

	"dunlin"
)

// Plugin authorizes clients. It cannot wait for other services, because other clients wait for its answer. It may also
// implement [dunlin.Configurer]. A panic is logged and fails the call.
type Plugin interface {
	// Authorize decides whether the client may perform the action of the question.
	Authorize(client Client, question Question) Answer
}

// Register makes a pointer to a struct the plugin of this component. Its exported fields receive the configuration,
// see [dunlin.Configure]. Call Register in func init, because func main never runs.
func Register(plugin Plugin) {
	register(plugin)
}

// Client is a connected client.
type Client struct {
	ID         string
	Username   string            // Verified user name. Empty if Anonymous is set.
	Anonymous  bool              // Whether the client has no user name.
	Attributes dunlin.Properties // From the authenticator.
	Address    string            // IP address and port. Empty for Unix sockets.
	Listener   string            // Name of the listener that the client is connected to.
}

// Question asks whether a client may do something.
type Question struct {
	Action         Action
	Topic          string // Topic name, or topic filter for [Subscribe].
	QoS            uint8
	Retain         bool
	UserProperties dunlin.Properties // Of the PUBLISH or SUBSCRIBE packet. Empty for [Receive].
}

// Action is what a client wants to do.
type Action uint8

// Actions, in the order of the plugin API.
const (
	Publish   Action = iota // Publish a message.
	Receive                 // Receive a message.
	Subscribe               // Subscribe. Messages that the client then receives are authorized separately.
)

// Answer is the decision about a [Question].
type Answer struct {
	Effect Effect
	// TTL is the time for which the broker may cache the answer, at most 49 days. It must be zero if the answer depends
	// on QoS, RETAIN flag or user properties.
	TTL time.Duration
	// Scope is a topic filter that matches the topic of the question. The cached answer applies to all topics that
	// match it. If empty, the answer only applies to that topic.
	Scope string
}

// Effect is the decision in an [Answer].
type Effect uint8

// Effects of an answer.
const (
	Next  Effect = iota // Leave the decision to the next authorizer. If none decides, the action is denied.
	Allow               // Allow the action, unless another authorizer denies it.
	Deny                // Deny the action.
)
