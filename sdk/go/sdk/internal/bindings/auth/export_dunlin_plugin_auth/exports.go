//go:build wasip1

// Package export_dunlin_plugin_auth connects the generated exports to the SDK. The generator dictates its names.
package export_dunlin_plugin_auth

import api "dunlin/internal/bindings/dunlin_plugin_auth"

// Functions of the interface auth, set by auth.Register.
var (
	Authenticate func(request api.Request) api.Outcome
	Resume       func(request api.Request, state, data []byte) api.Outcome
)
