package command

import (
	"testing"
)

func TestAnotherIdentityInheritsOnlyASuitableMechanism(t *testing.T) {
	for _, c := range []struct {
		flags      Credentials
		base, want string
	}{
		{flags: Credentials{TokenFile: "token"}, base: "SCRAM-SHA-512", want: ""},
		{flags: Credentials{Username: "bob"}, base: "OAUTHBEARER", want: ""},
		{flags: Credentials{Username: "bob"}, base: "PLAIN", want: "PLAIN"},
	} {
		if got := c.flags.over(Credentials{Mechanism: c.base}).Mechanism; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
