//go:build !wasip1

package acl

// register does nothing, because unit tests call the plugin directly.
func register(Plugin) {}
