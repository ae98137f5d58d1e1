package command

import (
	"slices"
	"strings"
	"testing"
)

func TestBootstrapAddressPrecedence(t *testing.T) {
	withContexts := Environ{"MOLDAU_CONFIG_DIR=" + t.TempDir()}
	err := (&CLI{Env: withContexts}).writeContexts(contextFile{Current: "used", Contexts: map[string]namedContext{
		"used":  {Bootstrap: []string{"used:1"}},
		"named": {Bootstrap: []string{"named:1"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		bootstrap []string
		context   string
		env       []string
		want      string
	}{
		{nil, "", nil, "used:1"},
		{nil, "", []string{"MOLDAU_CONTEXT=named"}, "named:1"},
		{nil, "", []string{"MOLDAU_CONTEXT=named", "MOLDAU_BOOTSTRAP=env:1, env:2"}, "env:1 env:2"},
		{nil, "named", []string{"MOLDAU_BOOTSTRAP=env:1"}, "named:1"},
		{[]string{"flag"}, "named", []string{"MOLDAU_BOOTSTRAP=env:1"}, "flag:9092"},
		{[]string{"::1", "[::2]:7"}, "", nil, ""},
		{[]string{"[::1]", "[::2]:7"}, "", nil, "[::1]:9092 [::2]:7"},
	} {
		inv := &CLI{Env: append(slices.Clone(withContexts), c.env...), bootstrap: c.bootstrap, context: c.context}
		target, err := inv.Target()
		got := target.Addresses
		if strings.Join(got, " ") != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
	}
	none := &CLI{Env: Environ{"MOLDAU_CONFIG_DIR=" + t.TempDir()}}
	if got, err := none.Target(); err != nil || !slices.Equal(got.Addresses, []string{defaultAddress}) {
		t.Errorf("no configuration: %v, %v, want %s", got, err, defaultAddress)
	}
}
