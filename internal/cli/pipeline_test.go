package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
)

const workersFile = `run: {user: shop}
topics:
  - {name: orders.eu, configs: {retention.ms: 9d}}
queues:
  - {name: partner, attempts: 8}
sources:
  - {name: shop, dsn: {env: UNSET}, tables: [orders, crm.*], partitions: 3, maxCompactionLag: 30d}
hooks:
  - {name: stripe, to: payments, verify: stripe, secret: [{env: UNSET}, {file: absent}], key: .value.id}
pipes:
  - name: orders
    topics: shop.public.orders
    mode: table
    destinations: [orders.eu, orders.world]
    to: if .value.country == "DE" then "orders.eu" else "orders.world" end
    map: .value |= {id, customer:(.customer | hmac($salt))}
    secret: {salt: {file: absent}}
    rejects: rejected
  - {name: people, topics: shop.crm.people, to: '"people-\(.value.kind)"', mode: events}
deliveries:
  - name: partner
    topic: orders.eu
    url: https://partner.example/orders/\(.key.id)
    method: PUT
    headers: {X-Tenant: a, Authorization: {env: UNSET}}
sinks:
  - {name: dwh, dsn: {file: absent}, topics: [orders.*, payments]}
`

func writeFile(t *testing.T, path, content string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestApplyCreatesWhatWorkersNeed(t *testing.T) {
	s := newApplyShell(t)
	const ofSource = "\n    partitions: 3\n    cleanup.policy: compact\n"
	s.apply(workersFile, "", exitOK,
		"+ topic shop.public.orders"+ofSource+"    flush.messages: 1\n", "+ topic shop.crm.people"+ofSource,
		"+ topic orders.world"+ofSource, "+ topic orders.eu\n    partitions: 3\n    retention.ms: 9d\n    cleanup.policy: compact\n",
		"+ topic payments\n+", "+ topic rejected\n+",
		"+ queue partner\n    topic: orders.eu\n    moldau.queue.order: key\n    share.delivery.count.limit: 8\n")
	acls := s.mustRun("", "acl", "list")
	for _, want := range []string{`WRITE .*PREFIXED +people-`, `WRITE .*LITERAL +payments`, `READ .*PREFIXED +moldau-pipe-orders\.`} {
		if !regexp.MustCompile("(?i)" + want).MatchString(acls) {
			t.Errorf("%s is not in\n%s", want, acls)
		}
	}
	s.mustRun("", "topic", "create", "shop.crm.later", "people-a", "stray")
	s.apply(workersFile, "--prune topics,configs,queues --scope * --dry-run", exitOK, "- topic stray\n0 to create, 0 to update, 1 to delete")
	s.apply("topics: []\nsinks: [{name: s, dsn: {env: A}, topics: str*}]\n", "--prune topics --scope stray --dry-run", exitOK, "no changes")

	s.apply("pipes: [{name: p, topics: orders.eu, to: b, filter: .value.a}]\n", "", exitFailed, "stdin:1: pipe p needs mode: table")
	s.apply("pipes: [{name: p, topics: absent, to: b}]\n", "", exitFailed, "stdin:1: pipe p reads the topic absent, which does not exist")
	s.apply("pipes: [{name: p, topics: [payments, orders.eu], to: b}]\n", "", exitFailed, "the inputs of pipe p differ in cleanup.policy")
	s.apply("pipes: [{name: p, topics: b, to: c}, {name: q, topics: orders.eu, to: b}]\n", "--dry-run", exitOK, "+ topic c"+ofSource, "retention.ms: 9d")
}

func TestMistakesOfWorkersNameTheirLines(t *testing.T) {
	s := newShell(t)
	for change, want := range map[[2]string]string{
		{"partitions: 3", "partitions: hunter2"}:                  "stdin:7: partitions must be a whole number",
		{"dsn: {env: UNSET}", "dsn: postgres://hunter2"}:          "stdin:7: dsn must be {file: PATH} or {env: NAME}",
		{"dsn: {env: UNSET}", "dsn:hunter2"}:                      "stdin:7: dsn needs a space after its colon",
		{"verify: stripe, ", ""}:                                  "stdin:9: stripe: verify is required",
		{"{env: UNSET}, {file: absent}", "hunter2"}:               "stdin:9: secret must be {file: PATH} or {env: NAME}",
		{"topics: shop.public", "topic: shop.public"}:             `stdin:12: unknown field "topic" in pipes; expected one of name, topics,`,
		{"mode: table", "mode: events"}:                           "stdin:14: orders: destinations needs mode table",
		{"customer:(", "customer:(("}:                             "stdin:16: orders: invalid mapping",
		{"{salt:", "{pepper:"}:                                    "stdin:16: orders: invalid mapping: there is no secret salt; add secret: {salt: {file: PATH}}",
		{"//partner", "//u:hunter2@partner"}:                      "stdin:23: partner: url has a login",
		{"method: PUT", "method: GET"}:                            "stdin:24: method must be one of",
		{"Authorization: {env: UNSET}", "Authorization: hunter2"}: "stdin:25: partner: headers has a credential",
		{"name: people", "name: orders"}:                          "stdin:19: pipe orders is already declared at stdin:11",
		{"user: shop", "hooksAddress: ':0'"}:                      "stdin:1: hooksAddress reaches other machines, so add certificate, or behindProxy",
	} {
		s.apply(strings.Replace(workersFile, change[0], change[1], 1), "", exitFailed, want)
	}
	if r := s.run(workersFile, "run", "-"); r.code == exitOK || !strings.Contains(r.stderr, "stdin:9: stripe: the secret in file number 1:") {
		t.Errorf("without secrets: %+v", r)
	}
}

func TestExpressionsAreTriedWithoutACluster(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+deadAddress)
	file := writeFile(t, filepath.Join(t.TempDir(), "shop.yaml"), workersFile)
	const input = "\ufeff" + `{"key":{"id":1},"value":{"id":1,"country":"DE","customer":null},"valueFormat":"avro","valueSchema":"3"}` + "\r\n\r\n" +
		`{"key":{"id":2},"value":null}`
	for name, want := range map[string][]string{
		"orders":      {`{"topic":"orders.eu","key":{"id":1},"keyFormat":"json","value":{"id":1,"customer":null}`, `{"topic":"orders.world","key":{"id":2},"keyFormat":"json","value":null}`},
		"partner":     {`{"method":"PUT","url":"https://partner.example/orders/1"`, `{"method":"DELETE","url":"https://partner.example/orders/2"`},
		"hook/stripe": {`{"topic":"payments","key":"1",`, "-:3: the expression for the key has no result", "1 of 2 records failed"},
	} {
		r := s.run(input, "run", file, "--try", name, "--input", "-")
		isMissing := func(text string) bool { return !strings.Contains(r.stdout+r.stderr, text) }
		if slices.ContainsFunc(want, isMissing) || (r.code == exitOK) == (name == "hook/stripe") {
			t.Errorf("%s: %+v", name, r)
		}
	}
	r := s.run(`{"value":{"a":1}}`+"\n"+`{"value":{"b":2}}`, "pipe", "p", "--to", "out", "--map", "del(.value.a)", "--input", "-")
	if r.code != exitFailed || !strings.Contains(r.stdout, `"value":{}`) || !strings.Contains(r.stderr, "-:2: the mapping has failed") {
		t.Errorf("%+v", r)
	}
}

func TestRunKeepsOtherWorkersGoing(t *testing.T) {
	s := pipeShell(t, "in")
	delivered := make(chan string, 10)
	api := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		delivered <- r.URL.Path + " " + r.Header.Get("Authorization") + " " + string(body)
	}))
	t.Cleanup(api.Close)
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "mask.jq"), `del(.value.email) | .value.kind = "a"`)
	writeFile(t, filepath.Join(dir, "token"), "Bearer hunter2\n")
	file := writeFile(t, filepath.Join(dir, "shop.yaml"), `run: {user: shop, hooksAddress: "127.0.0.1:0"}
hooks: [{name: chat, to: in, verify: slack, secret: {env: SECRET}, key: .value.id}]
pipes:
  - {name: mask, topics: in, to: out, map: {file: mask.jq}}
  - {name: broken, topics: in, to: never, map: del(.value.emial)}
deliveries: [{name: api, topic: out, url: '`+api.URL+`/\(.key)', headers: {Authorization: {file: token}}}]
sinks: [{name: dwh, topics: out, dsn: {env: DSN}}]
`)
	s.mustRun("", "apply", "-f", file)
	s.mustRun(`0:{"email":"a"}`, "produce", "in", "-K:")
	s.mustRun("", "pipe", "mask", "--topics", "in", "--to", "out", "--map", "del(.value.email)", "--until", "end")

	s.env = append(s.env, "SECRET=hunter2", "DSN=postgres://u:hunter2@"+deadAddress+"/db")
	process := s.startLogged("run", file, "--metrics-address", "127.0.0.1:0")
	page := func(path string) (int, string) {
		url := strings.TrimSuffix(process.awaitURL(t, "serving metrics"), "/metrics") + path
		return sendRequest(t, http.DefaultClient, "GET", url, "", nil)
	}
	poll.Until(t, "the process is ready", func() bool { status, _ := page("/readyz"); return status == 200 })
	process.await(t, "this worker has stopped")
	const body = `{"id":7,"email":"b"}`
	url := process.awaitURL(t, "serving hooks") + "chat"
	if status, text := sendRequest(t, http.DefaultClient, "POST", url, body, signForSlack("hunter2", body, time.Now())); status != 200 {
		t.Fatal(status, text)
	}
	got := []string{<-delivered, <-delivered}
	if slices.Sort(got); !slices.Equal(got, []string{`/0 Bearer hunter2 {}`, `/7 Bearer hunter2 {"id":7,"kind":"a"}`}) {
		t.Errorf("the API has got %q", got)
	}

	s.awaitOutput("run status "+file, "pipe broken: record 0 of partition 0 of in")
	s.awaitOutput("run status "+file, "sink dwh: ")
	s.expect("run status "+file, exitFailed, "not working: pipe broken, sink dwh")
	if status, text := page("/status"); status != 503 || !strings.Contains(text, `{"kind":"pipe","name":"broken","state":"stopped","working":false}`) {
		t.Errorf("/status gives %d %s", status, text)
	}
	_, metrics := page("/metrics")
	if !regexp.MustCompile(`moldau_pipe_running\S+mask"} 1\nmoldau_pipe_running\S+broken"} 0\n`).MatchString(metrics) ||
		strings.Count(metrics, "# TYPE moldau_pipe_running") != 1 || !strings.Contains(metrics, "moldau_delivery_running") {
		t.Errorf("the metrics are:\n%s", metrics)
	}

	s.expectOutput("apply -f "+file, exitOK, "^no changes")
	other := func(pipe string) string {
		return "apply --dry-run -f " + writeFile(t, filepath.Join(dir, "other.yaml"), "pipes: ["+pipe+"]")
	}
	s.expect(other("{name: mask2, topics: in, to: out}"), exitFailed, "would repeat what the pipe mask has written")
	s.expect(other("{name: mask2, topics: in, to: out, from: start}"), exitOK, "no changes")
	s.expect(other("{name: mask, topics: in, to: out2}"), exitOK, "pipe mask has another destination")
	writeFile(t, filepath.Join(dir, "mask.jq"), `del(.value.email) | .value.kind = "b"`)
	s.expect("apply -f "+file, exitOK, "shop.yaml:4: pipe mask has a changed expression, which applies once it restarts: a string in --map")
	status := s.mustRun("", "run", "status", "-o", "json")
	if code := process.stop(); code != exitOK || strings.Contains(process.text.String()+status, "hunter2") {
		t.Errorf("exit code %d, with the status %s", code, status)
	}
	writeFile(t, filepath.Join(dir, "mask.jq"), `del(.value.mail)`)
	s.expect("apply -f "+file, exitOK, `.value.kind = "…"' -> --map 'del(.value.mail)'`)
}

func TestDevRunsThePipeline(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	file := writeFile(t, filepath.Join(t.TempDir(), "shop.yaml"), "run: {user: shop}\ntopics: [{name: in}]\npipes: [{name: p, topics: in, to: out, map: .value *= 2}]\n")
	process := newShell(t).startLogged("dev", "--brokers", "1", "--port", "0", "--apply", file)
	process.await(t, "the pipe is running")
	s := newShell(t, "MOLDAU_BOOTSTRAP="+regexp.MustCompile(`bootstrap servers: (\S+)`).FindStringSubmatch(process.text.String())[1])
	s.mustRun("1\n", "produce", "in")
	s.expectRecords("out", "%v", "2")
	if code := process.stop(); code != exitOK || strings.Contains(process.text.String(), "level=WARN") {
		t.Errorf("exit code %d", code)
	}
}
