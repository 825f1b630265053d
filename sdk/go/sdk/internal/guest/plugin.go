//go:build wasip1

// Package guest contains what all components need: the exports describe and configure, and memory management.
package guest

import (
	"encoding/base64"
	"strings"

	wit "go.bytecodealliance.org/pkg/wit/types"

	exports "dunlin/internal/bindings/plugin/export_dunlin_plugin_plugin"
	_ "dunlin/internal/bindings/plugin/wit_exports"
)

// manifest is the plugin's manifest in base64. `dunlin plugin build` sets it with the linker flag -X.
var manifest string

// Configure passes the configuration to the registered plugin. Nil until a plugin is registered.
var Configure func(config string) error

func init() {
	exports.Describe = describe
	exports.Configure = configure
}

func describe() string {
	decoded, err := base64.StdEncoding.DecodeString(manifest)
	if err != nil || len(decoded) == 0 {
		panic("the component has no manifest; build it with `dunlin plugin build`")
	}
	return string(decoded)
}

func configure(config string) wit.Result[wit.Unit, string] {
	if Configure == nil {
		return wit.Err[wit.Unit]("no plugin is registered; call Register in func init, because func main never runs")
	}
	Enter()
	err := Configure(config)
	Leave()
	if err != nil {
		return wit.Err[wit.Unit](strings.ToValidUTF8(err.Error(), "\uFFFD"))
	}
	return wit.Ok[wit.Unit, string](wit.Unit{})
}
