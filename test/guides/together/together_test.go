// Package together looks at a cluster in which every feature is in use, through every command and every
// route of the console that only reads. Each feature has tests of its own, which cannot notice that it
// breaks the view of another.
package together

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/livedin"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

func TestEveryViewOfALivedInCluster(t *testing.T) {
	c := livedin.Start(t)
	exported := c.Run("export")
	check(t, os.WriteFile(filepath.Join(c.Dir, "all.yaml"), []byte(exported.Stdout), 0o600))
	views := commandViews(c)

	t.Run("every command is covered", func(t *testing.T) { checkCommandsAreCovered(t, c, views) })
	t.Run("every route is covered", checkRoutesAreCovered)
	t.Run("commands", func(t *testing.T) {
		inParallel(views, func(v view) { checkView(t, c, v) })
	})
	t.Run("routes", func(t *testing.T) {
		inParallel(routeFacts(), func(f routeFact) { checkRoute(t, c, f) })
	})
	t.Run("views agree", func(t *testing.T) { checkCountsAgree(t, c) })
	t.Run("any object", func(t *testing.T) {
		sweepCommands(t, c, linesForAnyObject(), "")
		sweepRoutes(t, c)
	})
	if after := c.Run("export"); after != exported {
		t.Errorf("reading has changed the cluster from %v\nto %v", exported, after)
	}

	if long.IsOn() {
		lines := linesForAnyObject()
		for _, v := range views {
			if v.creates == "" {
				lines = append(lines, v.line)
			}
		}
		t.Run("few permissions", func(t *testing.T) {
			checkView(t, c, view{line: "topic list " + c.AsAlice, text: `orders`, hides: `ledger`})
			sweepCommands(t, c, lines, c.AsAlice)
		})
		t.Run("dead node", func(t *testing.T) {
			c.Nodes[2].Kill()
			checkView(t, c, view{line: "topic list --under-replicated", text: `\norders .* under-replicated`, json: `"orders"`})
			sweepCommands(t, c, lines, "")
			sweepRoutes(t, c)
		})
	}
	for i, node := range c.Nodes {
		if log := node.Output(); strings.Contains(log, "panic") {
			t.Errorf("node %d has panicked:\n%s", i+1, log)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func inParallel[T any](items []T, visit func(T)) {
	slots := make(chan struct{}, 4)
	var wg sync.WaitGroup
	for _, item := range items {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			visit(item)
		})
	}
	wg.Wait()
}

// errCrash is a fault that no later attempt makes up for.
var errCrash = errors.New("crash")

// eventually repeats a check, because some facts take a moment: an upload, a push of metrics, or the
// console's next sample.
func eventually(t *testing.T, subject string, check func() error) {
	var err error
	poll.Every(300 * time.Millisecond).For(time.Minute).Wait(func() bool {
		err = check()
		return err == nil || errors.Is(err, errCrash)
	})
	if err != nil {
		t.Errorf("%s: %v", subject, err)
	}
}

// run runs a command, and returns an error unless it has ended in an orderly way, even if with a refusal.
func run(c *livedin.Cluster, line string) (livedin.Result, error) {
	r := c.Run(line)
	output := r.Stdout + r.Stderr
	if r.Code < 0 || strings.Contains(r.Stderr, "goroutine ") || strings.Contains(output, "%!") {
		return r, fmt.Errorf("%w: %v", errCrash, r)
	}
	if strings.Contains(line, "-o json") {
		for values := json.NewDecoder(strings.NewReader(r.Stdout)); values.More(); {
			if err := values.Decode(new(any)); err != nil {
				return r, fmt.Errorf("%w: invalid JSON (%w) with %v", errCrash, err, r)
			}
		}
	}
	return r, nil
}

var whiteSpace = regexp.MustCompile(`\s+`)

// randomID matches a JSON field with the ID of a topic, in which any short text can occur, such as "__".
var randomID = regexp.MustCompile(`"id": "[\w-]{22}"`)

func checkView(t *testing.T, c *livedin.Cluster, v view) {
	expect := func(line, pattern string, normalize func(string) string) {
		eventually(t, "moldau "+line, func() error {
			r, err := run(c, line)
			if v.creates != "" {
				_ = os.Remove(filepath.Join(c.Dir, v.creates)) // if it is missing, the command has failed
			}
			output := normalize(r.Stdout + r.Stderr)
			isRight := r.Code == v.code && regexp.MustCompile(pattern).MatchString(output)
			withoutIDs := randomID.ReplaceAllString(r.Stdout, "")
			showsHidden := v.hides != "" && regexp.MustCompile(v.hides).MatchString(withoutIDs)
			if err == nil && (!isRight || showsHidden) {
				return fmt.Errorf("want exit code %d with %q and without %q, got %v", v.code, pattern, v.hides, r)
			}
			return err
		})
	}
	expect(v.line, v.text, func(s string) string { return s })
	if v.json == "" { // an error is text in both formats
		v.json = whiteSpace.ReplaceAllString(v.text, "")
	}
	expect(v.line+" -o json", v.json, func(s string) string { return whiteSpace.ReplaceAllString(s, "") })
}

func sweepCommands(t *testing.T, c *livedin.Cluster, lines []string, flags string) {
	inParallel(lines, func(line string) {
		for _, format := range []string{"", " -o json"} {
			if _, err := run(c, line+" "+flags+format); err != nil {
				t.Errorf("moldau %s %s%s: %v", line, flags, format, err)
			}
		}
	})
}

// request sends a request of the console's API. It returns an error unless the response is well-formed.
func request(c *livedin.Cluster, path string) (status int, body string, err error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+c.Nodes[0].HTTP+"/api/"+path, nil)
	if err != nil {
		return 0, "", err
	}
	if topic, isPost := strings.CutPrefix(path, "topic/records?name="); isPost {
		req.Method = http.MethodPost
		req.Body = io.NopCloser(strings.NewReader(fmt.Sprintf(`{"name":%q,"from":"end"}`, topic)))
	}
	req.Header.Set("X-Moldau-Console", "1")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", fmt.Errorf("%w: %w", errCrash, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	isWellFormed := json.Valid(text) || resp.Header.Get("Content-Type") == "image/svg+xml"
	if err != nil || !isWellFormed || resp.StatusCode == http.StatusInternalServerError {
		err = errors.Join(fmt.Errorf("%w: status %d with %s", errCrash, resp.StatusCode, text), err)
	}
	return resp.StatusCode, string(text), err
}

func checkRoute(t *testing.T, c *livedin.Cluster, f routeFact) {
	eventually(t, "/api/"+f.path, func() error {
		path := f.path
		if strings.HasSuffix(path, "instance=") {
			var metrics []struct{ InstanceID string }
			if json.Unmarshal([]byte(c.Run("client metrics billing -o json").Stdout), &metrics) == nil && len(metrics) > 0 {
				path += metrics[0].InstanceID
			}
		}
		status, body, err := request(c, path)
		if err == nil && (status != http.StatusOK || !regexp.MustCompile(f.pattern).MatchString(body)) {
			return fmt.Errorf("want %q, got status %d with %s", f.pattern, status, body)
		}
		return err
	})
}

func sweepRoutes(t *testing.T, c *livedin.Cluster) {
	paths := pathsForAnyObject()
	for _, f := range routeFacts() {
		paths = append(paths, f.path)
	}
	inParallel(paths, func(path string) {
		if _, _, err := request(c, path); err != nil {
			t.Errorf("/api/%s: %v", path, err)
		}
	})
}

// checkCountsAgree compares the numbers of the user's topics in both lists and both overviews, and those of the
// groups.
func checkCountsAgree(t *testing.T, c *livedin.Cluster) {
	type topic struct{ Internal bool }
	var listed, inConsole []topic
	var info struct{ Topics, InternalTopics int }
	var overview struct {
		Info           struct{ Topics int }
		InternalTopics int
		Groups         int
	}
	var groups []any
	fromConsole := func(path string) string {
		_, body, err := request(c, path)
		check(t, err)
		return body
	}
	eventually(t, "the counts", func() error {
		err := errors.Join(
			json.Unmarshal([]byte(c.Run("topic list -o json").Stdout), &listed),
			json.Unmarshal([]byte(c.Run("cluster info -o json").Stdout), &info),
			json.Unmarshal([]byte(c.Run("group list -o json").Stdout), &groups),
			json.Unmarshal([]byte(fromConsole("topics")), &inConsole),
			json.Unmarshal([]byte(fromConsole("cluster")), &overview))
		counts := []int{
			len(listed),
			info.Topics - info.InternalTopics,
			len(slices.DeleteFunc(inConsole, func(t topic) bool { return t.Internal })),
			overview.Info.Topics - overview.InternalTopics,
		}
		if err == nil && slices.Min(counts) != slices.Max(counts) {
			return fmt.Errorf("they are %v", counts)
		}
		if err == nil && len(groups) != overview.Groups {
			return fmt.Errorf("the list has %d groups, and the overview %d", len(groups), overview.Groups)
		}
		return err
	})
}

// checkCommandsAreCovered walks the command tree as a shell's completion does.
func checkCommandsAreCovered(t *testing.T, c *livedin.Cluster, views []view) {
	excused := map[string]bool{}
	for _, commands := range excusedCommands {
		for command := range strings.SplitSeq(commands, ",") {
			excused[strings.TrimSpace(command)] = true
		}
	}
	var walk func(command string)
	walk = func(command string) {
		help := c.Run(command + " --help").Stdout
		if !excused[command] && strings.Contains(help, " [command]\n") {
			for line := range strings.Lines(c.Run("__completeNoDesc " + command + " " + livedin.EmptyArgument).Stdout) {
				if !strings.HasPrefix(line, ":") { // the last line is a directive for the shell
					walk(strings.TrimSpace(command + " " + line))
				}
			}
			return
		}
		hasDryRun := strings.Contains(help, " --dry-run  ")
		isCovered := slices.ContainsFunc(views, func(v view) bool {
			return strings.HasPrefix(v.line+" ", command+" ") && (!hasDryRun || strings.Contains(v.line, "--dry-run"))
		})
		switch {
		case !isCovered && !excused[command]:
			t.Errorf("add moldau %s to commandViews, or with a reason to excusedCommands", command)
		case excused[command] && isCovered:
			t.Errorf("moldau %s has a view, so remove it from excusedCommands", command)
		}
		delete(excused, command)
	}
	walk("")
	for command := range excused {
		t.Errorf("excusedCommands has moldau %s, which does not exist", command)
	}
}

// checkRoutesAreCovered reads the console's table of routes. The console does not export it.
func checkRoutesAreCovered(t *testing.T) {
	root, err := process.ModuleRoot()
	check(t, err)
	source, err := os.ReadFile(filepath.Join(root, "internal/web/console/routes.go"))
	check(t, err)
	routes := regexp.MustCompile(`(?:"GET |recordsRoute += "POST )/api/([^"]+)"`).FindAllSubmatch(source, -1)
	covered := map[string]bool{}
	for _, f := range routeFacts() {
		route, _, _ := strings.Cut(f.path, "?")
		covered[route] = true
	}
	for _, route := range routes {
		if !covered[string(route[1])] {
			t.Errorf("add /api/%s to routeFacts", route[1])
		}
	}
	if len(routes) < len(covered) {
		t.Errorf("found only %d routes for the %d of routeFacts", len(routes), len(covered))
	}
}
