package kerberos

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"AdmitKerberosLogin request": golden.JSON[Authenticator](),
		replayFileName:               golden.JSON[map[string]clientHistory](),
	})
}
