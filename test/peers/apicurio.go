package peers

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// apicurioVersion is the version of Apicurio Registry, a schema registry with Confluent's REST API.
const apicurioVersion = "2.3.1.Final"

// StartApicurio runs an in-memory schema registry until the test ends, and returns the base URL of
// its Confluent-compatible API.
func StartApicurio(t testing.TB) string {
	t.Helper()
	if err := CheckPrerequisites(); err != nil {
		SkipOrFail(t, err)
	}
	dir, err := EnsureCached("apicurio-"+apicurioVersion, downloadApicurio)
	if err != nil {
		SkipOrFail(t, fmt.Errorf("get Apicurio Registry %s: %w", apicurioVersion, err))
	}
	port, err := freePort(0)
	if err != nil {
		t.Fatal(err)
	}
	var output bytes.Buffer // read only after the process has exited
	command := exec.Command("java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dquarkus.http.host=127.0.0.1",
		fmt.Sprint("-Dquarkus.http.port=", port), "-jar", filepath.Join(dir, "apicurio-registry-app-"+apicurioVersion+"-runner.jar"))
	command.Dir, command.Stdout, command.Stderr = t.TempDir(), &output, &output
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		_ = command.Wait() // the output shows why it exited
		close(exited)
	}()
	t.Cleanup(func() {
		_ = command.Process.Kill() // fails only if already exited
		if <-exited; t.Failed() {
			t.Logf("output of Apicurio Registry:\n%s", tail(output.Bytes()))
		}
	})
	url := fmt.Sprintf("http://127.0.0.1:%d/apis/ccompat/v6", port)
	for deadline := time.After(startTimeout); !responds(url + "/subjects"); {
		select {
		case <-exited:
			t.Fatal("Apicurio Registry exited during startup")
		case <-deadline:
			t.Fatalf("Apicurio Registry is not ready after %v", startTimeout)
		case <-time.After(100 * time.Millisecond):
		}
	}
	return url
}

func responds(url string) bool {
	response, err := (&http.Client{Timeout: time.Minute}).Get(url)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func downloadApicurio(dir string) error {
	fmt.Fprintf(os.Stderr, "fetching Apicurio Registry %s from Maven Central into %s (once, 100 MB)\n", apicurioVersion, dir)
	archive := "apicurio-registry-app-" + apicurioVersion + "-all.tar.gz"
	for _, args := range [][]string{
		{"mvn", "-B", "-q", "dependency:copy", "-DoutputDirectory=.", "-Dartifact=io.apicurio:apicurio-registry-app:" + apicurioVersion + ":tar.gz:all"},
		{"tar", "xzf", archive},
	} {
		command := exec.Command(args[0], args[1:]...)
		command.Dir = dir
		if out, err := command.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", args[0], err, out)
		}
	}
	return os.Remove(filepath.Join(dir, archive))
}
