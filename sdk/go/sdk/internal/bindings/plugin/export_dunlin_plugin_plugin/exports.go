//go:build wasip1

// Package export_dunlin_plugin_plugin connects the generated exports to the SDK. The generator dictates its names.
package export_dunlin_plugin_plugin

import wit "go.bytecodealliance.org/pkg/wit/types"

// Functions of the interface plugin, set by the package guest.
var (
	Describe  func() string
	Configure func(config string) wit.Result[wit.Unit, string]
)
