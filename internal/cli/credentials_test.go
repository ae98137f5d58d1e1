package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

func TestOversizedCredentialFileIsRejected(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "ca.pem")
	for size, wantError := range map[int]bool{tlsconfig.StoreBytesMax: false, tlsconfig.StoreBytesMax + 1: true} {
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := command.ReadLimited(path); (err != nil) != wantError {
			t.Errorf("a file of %d bytes gives the error %v", size, err)
		}
	}
}
