package cli

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/security/pki"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// startLogged runs a command until it is stopped or the test ends, and collects its log.
func (s shell) startLogged(args ...string) background {
	ctx, cancel := context.WithCancel(context.Background())
	b := background{text: new(sharedText)}
	done := make(chan struct{})
	code := 0
	go func() {
		defer close(done)
		code = Run(ctx, "", args, s.env, nil, b.text, b.text)
	}()
	b.stop = func() int {
		cancel()
		<-done
		return code
	}
	s.t.Cleanup(func() {
		if b.stop(); s.t.Failed() {
			s.t.Logf("the log of %q:\n%s", args, b.text.String())
		}
	})
	return b
}

// awaitURL returns the URL in a message of the log.
func (b background) awaitURL(t *testing.T, message string) string {
	t.Helper()
	b.await(t, message)
	return regexp.MustCompile(message + `".* url=(\S+)`).FindStringSubmatch(b.text.String())[1]
}

func signForSlack(secret, body string, at time.Time) http.Header {
	mac := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(mac, "v0:%d:%s", at.Unix(), body)
	return http.Header{"X-Slack-Request-Timestamp": {fmt.Sprint(at.Unix())}, "X-Slack-Signature": {fmt.Sprintf("v0=%x", mac.Sum(nil))}}
}

func sendRequest(t *testing.T, client *http.Client, method, url, body string, header http.Header) (status int, text string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header = header
	request.Close = true
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(answer)
}

func TestHookStoresOnlyWhatIsSigned(t *testing.T) {
	s := pipeShell(t, "unused")
	s.mustRun("", "topic", "create", "events", "-p", "1", "-c", "max.message.bytes=2000")
	ca, err := pki.NewCA(pki.Request{Name: "ca", NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	site, err := ca.Issue(pki.Request{Name: "site", Hosts: []string{"127.0.0.1"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range map[string]string{"site.pem": string(site.KeyStore()), "old.txt": "\ufeffwhisper\r\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.CertPEM)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	s.env = append(s.env, "NEW=hush")
	process := s.startLogged("hook", "chat", "--to", "events", "--verify", "slack", "--key", ".value.id", "--address", "127.0.0.1:0",
		"--secret-env", "NEW", "--secret-file", filepath.Join(dir, "old.txt"), "--certificate", filepath.Join(dir, "site.pem"))
	url := process.awaitURL(t, "serving hooks") + "chat"
	process.await(t, "the hook is running")

	expect := func(wantStatus int, wantText, method, url, body string, header http.Header) {
		t.Helper()
		if status, text := sendRequest(t, client, method, url, body, header); status != wantStatus || !strings.Contains(text, wantText) {
			t.Errorf("%s %s with %.50s: %d %s", method, url, body, status, text)
		}
	}
	post := func(wantStatus int, wantText, secret, body string) {
		t.Helper()
		expect(wantStatus, wantText, "POST", url+"?key=.value.x&retry=1", body, signForSlack(secret, body, time.Now()))
	}
	post(200, "", "hush", `{"id": 1}`)
	post(200, "", "whisper", `{"id":2}`)
	post(200, `{"challenge":"abc"}`, "hush", `{"type":"url_verification","challenge":"abc"}`)
	post(401, "does not match", "wrong", `{"type":"url_verification","challenge":"abc"}`)
	post(401, "does not match", "", `{"id":3}`)
	post(422, "has no result", "hush", `{}`)
	post(413, "limit", "hush", `{"id":4}`+strings.Repeat(" ", 1990))
	post(413, "limit", "hush", `{"id":4}`+strings.Repeat(" ", 3000))
	expect(401, "missing", "POST", url, `{"id":5}`, nil)
	expect(401, "five minutes", "POST", url, `{"id":6}`, signForSlack("hush", `{"id":6}`, time.Now().Add(-6*time.Minute)))
	expect(405, "", "GET", url, "", nil)
	for _, path := range []string{"/../../metrics", "s", "/x"} {
		expect(404, "", "POST", url+path, `{"id":7}`, signForSlack("hush", `{"id":7}`, time.Now()))
	}
	s.expectRecords("events", "%k=%v", `1={"id": 1} 2={"id":2}`)
	poll.Until(t, "the hook reports", func() bool { return s.run("", "hook", "status", "chat").code == exitOK })
	if code, log := process.stop(), process.text.String(); code != exitOK || strings.Contains(log, "hush") {
		t.Errorf("exit code %d", code)
	}
}

func TestHookRefusesUnsafeFlags(t *testing.T) {
	s := newShell(t, "SECRET=x")
	for flags, want := range map[string]string{
		"":                                  "--verify is required",
		"--verify github":                   "needs --secret-file",
		"--verify github --secret-env NO":   "the variable NO is not set",
		"--verify none --secret-env SECRET": "would ignore the secret",
		"--verify hmac --secret-env SECRET": "--signature-header",
		"--verify none --address 0.0.0.0:0": "add --certificate, or --behind-proxy",
		"--verify none --headers X-Api-Key": "may hold a credential",
	} {
		s.expect("hook h --to t "+flags, exitUsage, want)
	}
}
