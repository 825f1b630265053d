package dunlin

// NameType is the type of a subject alternative name (RFC 5280, 4.2.1.6).
type NameType uint8

// Types of alternative names, in the order of the plugin API.
const (
	DNSName   NameType = iota // Host name.
	EmailName                 // Email address.
	URIName                   // URI, such as a SPIFFE ID.
	IPName                    // IPv4 or IPv6 address.
)

// AlternativeNames returns the names of a type in the certificate of the client that is being authenticated. There
// are none without a certificate, or if a proxy has only reported its common name. Only for auth plugins.
func AlternativeNames(nameType NameType) []string {
	return alternativeNames(nameType)
}

// Fingerprint returns the SHA-256 hash of the certificate of the client that is being authenticated, as 64 lower-case
// hexadecimal digits. It returns false without a certificate, or if a proxy has only reported its common name. Only
// for auth plugins.
func Fingerprint() (string, bool) {
	return fingerprint()
}
