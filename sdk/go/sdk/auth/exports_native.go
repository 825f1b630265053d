//go:build !wasip1

package auth

// register does nothing, because unit tests call the plugin directly.
func register(Plugin) {}
