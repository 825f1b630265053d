//go:build wasip1

// Package export_dunlin_plugin_acl connects the generated exports to the SDK. The generator dictates its names.
package export_dunlin_plugin_acl

import api "dunlin/internal/bindings/dunlin_plugin_acl"

// Authorize is the function of the interface acl, set by acl.Register.
var Authorize func(client api.Client, questions []api.Question) []api.Answer
