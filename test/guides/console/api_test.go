package console

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/moldau/moldau/test/support/subject"
)

// callAPI sends what a page sends: a GET, or with a body a POST.
func callAPI(t *testing.T, node *subject.Node, path string, body any) (status int, response []byte) {
	t.Helper()
	return callAPIWith(t, http.DefaultClient, node, path, body)
}

func callAPIWith(
	t *testing.T, browser *http.Client, node *subject.Node, path string, body any,
) (status int, response []byte) {
	t.Helper()
	method := http.MethodGet
	var encoded []byte
	if body != nil {
		method = http.MethodPost
		encoded, _ = json.Marshal(body) // maps of plain values
	}
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+node.HTTP+"/api/"+path, bytes.NewReader(encoded))
	must(t, err)
	req.Header.Set("X-Moldau-Console", "1")
	resp, err := browser.Do(req)
	must(t, err)
	defer resp.Body.Close()
	response, err = io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, response
}

func askAPI[T any](t *testing.T, node *subject.Node, path string, body any) (result T) {
	t.Helper()
	status, response := callAPI(t, node, path, body)
	if status != http.StatusOK {
		t.Fatalf("%s: status %d: %s", path, status, response)
	}
	must(t, json.Unmarshal(response, &result))
	return result
}

// askCommand decodes the output of a command, whatever its exit status.
func askCommand[T any](t *testing.T, node *subject.Node, line string) (result T) {
	t.Helper()
	stdout, stderr, _ := subject.RunCommand(t, append([]string{"-b", node.Address, "-o", "json"}, strings.Fields(line)...)...)
	if err := json.Unmarshal([]byte(stdout), &result); err != nil {
		t.Fatalf("moldau %s: %v: %s%s", line, err, stdout, stderr)
	}
	return result
}
