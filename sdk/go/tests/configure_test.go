package tests

import (
	"errors"
	"strings"
	"testing"

	"dunlin"
)

var errNoURL = errors.New("no URL")

type plugin struct {
	URL string `json:"url"`
}

func (p *plugin) Configure() error {
	if p.URL == "" {
		return errNoURL
	}
	return nil
}

func TestThePluginChecksItsDecodedConfiguration(t *testing.T) {
	if err := dunlin.Configure(&plugin{}, `{"url": "x"}`); err != nil {
		t.Error(err)
	}
	if err := dunlin.Configure(&plugin{}, `{}`); !errors.Is(err, errNoURL) {
		t.Errorf("got %v", err)
	}
}

func TestASettingWithoutAFieldIsRefused(t *testing.T) {
	err := dunlin.Configure(&plugin{}, `{"url": "x", "tenant": "a"}`)
	if err == nil || !strings.Contains(err.Error(), `"tenant"`) {
		t.Errorf("got %v", err)
	}
}
