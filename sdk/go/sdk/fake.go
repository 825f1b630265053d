package dunlin

// Fake takes the place of the broker in unit tests. Set the fields that the plugin needs, and check the recorded ones.
type Fake struct {
	// HTTP answers the requests of [Send] and [PostJSON]. If nil, they fail.
	HTTP func(HTTPRequest) (HTTPResponse, error)
	// Passwords has the password for each hash that [VerifyPassword] knows. Other hashes are invalid.
	Passwords map[string]string
	// Tokens returns the JSON claims for [VerifyToken]. If nil, no key set is available.
	Tokens func(keySet, token string) (string, error)
	// AlternativeNames has the results of [AlternativeNames].
	AlternativeNames map[NameType][]string
	// Fingerprint is the result of [Fingerprint]. Empty without a certificate.
	Fingerprint string

	// Recorded calls.
	Requests []HTTPRequest
	Lines    []Line
	Counters map[string]uint64
	Gauges   map[string]float64
}

// Line is a log line that a [Fake] has recorded.
type Line struct {
	Level Level
	Text  string
}

// fake is the broker of the running test, or nil.
var fake *Fake

// NewFake installs a new [Fake] until the test ends. Pass the *testing.T of a test that doesn't run in parallel.
func NewFake(test interface{ Cleanup(func()) }) *Fake {
	previous := fake
	test.Cleanup(func() { fake = previous })
	fake = &Fake{Counters: map[string]uint64{}, Gauges: map[string]float64{}}
	return fake
}
