package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moldau/moldau/test/support/peers"
)

// The check runs with the arguments that systemd has parsed from the unit.
func TestConnectorUnitRefusesBackslashesOfAPipe(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		peers.SkipOrFail(t, err)
	}
	dir := t.TempDir()
	text, err := os.ReadFile(repositoryFile(t, "deploy/systemd/moldau-connector@.service"))
	must(t, err)
	local := strings.NewReplacer("/etc/moldau/connectors", dir, "/usr/local/bin/moldau", "/bin/true")
	unit := filepath.Join(dir, "moldau-connector@mask.service")
	must(t, os.WriteFile(unit, []byte(local.Replace(string(text))), 0o644))
	verify := exec.Command("systemd-analyze", "verify", unit)
	verify.Env = append(os.Environ(), "SYSTEMD_LOG_LEVEL=debug") // prints the unit
	dump, err := verify.Output()                                 // its log on standard error would split a line
	must(t, err)
	check := regexp.MustCompile(`ExecStartPre:\s+Command Line: (.*)`).FindSubmatch(dump)
	if check == nil {
		t.Fatalf("the unit has no check:\n%s", dump)
	}
	for file, wantsRefusal := range map[string]bool{
		`ARGS=pipe mask --map '.value.card |= gsub("\\d"; "*")'`:                true,
		"ARGS=pipe mask \\\n  --map '.key = \"\\(.value.id)\"'":                 true,
		"# C:\\masks\r\nARGS=pipe mask \\\r\n  --map @mask.jq\r\n":              false,
		"MOLDAU_SASL_PASSWORD='a\\b'\nARGS=pipe mask --map 'del(.value.email)'": false,
	} {
		must(t, os.WriteFile(filepath.Join(dir, "mask.env"), []byte(file+"\n"), 0o644))
		out, err := exec.Command("sh", "-c", string(check[1])).CombinedOutput()
		if (err != nil) != wantsRefusal || strings.Contains(string(out), "--map @mask.jq") != wantsRefusal {
			t.Errorf("%s: %v: %s", file, err, out)
		}
	}
}
