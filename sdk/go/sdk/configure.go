// Package dunlin contains the functions of the Dunlin MQTT broker that plugins can call: log, metrics, HTTP,
// cryptography and client certificates. In unit tests, they use a [Fake].
//
// Start reading at the package dunlin/auth or dunlin/acl. A plugin imports one of them.
//
// The broker creates several instances of a plugin, and replaces one that panics or exceeds a limit. Use variables
// only as a cache. Goroutines only run during a call, and only while the calling goroutine waits.
package dunlin

import (
	"encoding/json"
	"fmt"
	"strings"
)

// Configurer is implemented by plugins that check their configuration, or prepare something from it.
type Configurer interface {
	// Configure is called once per instance, after its fields are set. An error stops the plugin from loading.
	Configure() error
}

// Configure decodes a JSON configuration into the exported fields of a plugin, and then calls its [Configurer].
// The SDK does that for the registered plugin, so only unit tests need this function.
func Configure(plugin any, config string) error {
	decoder := json.NewDecoder(strings.NewReader(config))
	// A setting without a field would have no effect.
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(plugin); err != nil {
		return fmt.Errorf("the configuration doesn't fit the exported fields of %T: %w", plugin, err)
	}
	if configurer, ok := plugin.(Configurer); ok {
		return configurer.Configure()
	}
	return nil
}
