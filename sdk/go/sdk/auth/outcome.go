package auth

import (
	"time"

	"dunlin"
)

// Outcome is the answer to a [Request]: a [Grant], a [Denial], [Unavailable], a [Step] or [Next].
type Outcome interface {
	isOutcome()
}

// Grant accepts the client.
type Grant struct {
	// Username is the verified user name. It is ignored if Anonymous is set.
	Username  string
	Anonymous bool
	// Rules are all that the client may do, at most 1,024. An empty list allows nothing.
	Rules []Rule
	// WithoutRules leaves authorization to the broker's other access rules and plugins. Rules must be empty.
	WithoutRules bool
	// Attributes are passed to ACL and filter plugins, at most 64.
	Attributes dunlin.Properties
	// Expires is the time when the client must authenticate again, at least a second from now. Zero for never.
	Expires time.Time
	// Recheck is the interval at which the broker calls [Resumer] while the client is connected. Zero for never.
	Recheck time.Duration
	// Data is the Authentication Data for the CONNACK or final AUTH packet.
	Data []byte
}

// Rule is an access rule, which the broker evaluates.
type Rule struct {
	Permission Permission
	// Filter is a topic filter. The levels %c and %u are replaced by the client ID and the user name. If that name
	// contains "/", "+" or "#", the rule matches no topic; a deny rule then matches any name.
	Filter string
}

// Permission is the access that a [Rule] gives.
type Permission uint8

// Permissions, in the order of the plugin API.
const (
	Deny      Permission = iota // Neither receiving nor publishing. Takes precedence over all other rules.
	Read                        // Receiving.
	Write                       // Publishing.
	ReadWrite                   // Receiving and publishing.
)

// Denial refuses the client without asking other authenticators.
type Denial string

// Reasons for refusing a client.
const (
	BadCredentials Denial = "bad-credentials" // Unknown user name or wrong password (0x86).
	NotAuthorized  Denial = "not-authorized"  // The client is not allowed to connect (0x87).
	BadMethod      Denial = "bad-method"      // Unknown authentication method (0x8C).
)

// Unavailable refuses the client because the plugin cannot decide now (0x88). The text is the reason for the log.
type Unavailable string

// Step asks the client for more data (MQTT 5, 4.12). The broker passes its response to [Resumer].
type Step struct {
	Data  []byte // Authentication Data for the AUTH packet.
	State []byte // At most 16 KiB. The client doesn't see it.
}

// Next leaves the decision to the next authenticator.
const Next next = "next"

type next string

func (Grant) isOutcome()       {}
func (Denial) isOutcome()      {}
func (Unavailable) isOutcome() {}
func (Step) isOutcome()        {}
func (next) isOutcome()        {}
