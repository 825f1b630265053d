package dunlin

import (
	"encoding/json"
	"errors"
	"fmt"
)

// Errors of [VerifyToken], for [errors.Is].
var (
	ErrTokenInvalid    = errors.New("the token is malformed or has an invalid signature")
	ErrTokenExpired    = errors.New("the token has expired or is not valid yet")
	ErrTokenClaims     = errors.New("a claim of the token is missing or not accepted")
	ErrKeysUnavailable = errors.New("the key set is unavailable")
)

// VerifyPassword reports whether a password matches a hash from `dunlin passwd` or `mosquitto_passwd`. It returns an
// error for an invalid hash, and in ACL plugins for a slow one. Needs "crypto" in the grants of plugin.json.
func VerifyPassword(hash, password string) (bool, error) {
	return verifyPassword(hash, password)
}

// VerifyToken verifies a JSON Web Token with one of the plugin's key_sets, and decodes its claims like
// [json.Unmarshal]. Needs "crypto" in the grants of plugin.json.
func VerifyToken(keySet, token string, claims any) error {
	text, err := verifyToken(keySet, token)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), claims); err != nil {
		return fmt.Errorf("%w: %w", ErrTokenClaims, err)
	}
	return nil
}

// HMACSHA256 computes an HMAC (RFC 2104) with SHA-256. Needs "crypto" in the grants of plugin.json.
func HMACSHA256(key, data []byte) []byte {
	return hmacSHA256(key, data)
}
