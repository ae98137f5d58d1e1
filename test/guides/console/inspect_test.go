package console

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// The sizes of the window, in pixels.
const (
	desktopWidth = 1360
	phoneWidth   = 390
	windowHeight = 860
)

// inspect fails the test if axe-core finds a violation in either theme, if the page is wider than a
// phone, or if a phone lacks a main column. It saves pictures if MOLDAU_TEST_SCREENSHOTS is set. The
// sample of the flows skips it.
func (tb *tab) inspect(name string) {
	tb.t.Helper()
	if !runsAllFlows() {
		return
	}
	tb.await(`() => [...document.querySelectorAll('.loading, .collecting, .plot > div:first-child:empty')]
		.every((e) => !e.checkVisibility())`)
	chosen := tb.page.MustEval(`() => document.documentElement.dataset.theme`).Str()
	for _, theme := range []string{"dark", "light"} {
		if found := tb.violations(theme); found != "" {
			tb.t.Errorf("%s, %s theme:\n%s", name, theme, found)
		}
		tb.screenshot(name + "-" + theme)
	}
	tb.page.MustSetViewport(phoneWidth, windowHeight, 1, false /* mobile */)
	if width := tb.page.MustEval(`() => document.documentElement.scrollWidth`).Int(); width > phoneWidth {
		tb.t.Errorf("%s: the page is %d pixels wide on a phone", name, width)
	}
	if hidden := tb.page.MustEval(findHiddenColumns).Join(", "); hidden != "" {
		tb.t.Errorf("%s: a phone does not show the columns %s", name, hidden)
	}
	tb.screenshot(name + "-phone")
	tb.page.MustSetViewport(desktopWidth, windowHeight, 1, false /* mobile */)
	tb.setTheme(chosen)
}

// findHiddenColumns is a JavaScript function that returns the main columns which are beyond the edge of the window.
const findHiddenColumns = `() => [...document.querySelectorAll('th.main')].filter((e) => e.checkVisibility())
	.filter((e) => { const {left, right} = e.getBoundingClientRect(); return left < 0 || right > innerWidth + 1; })
	.map((e) => e.textContent)`

func TestPhoneShowsTheMainColumns(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	long := strings.Repeat("x", 120)
	runCommand(t, node, "queue create "+long)
	report(t, node, admin.Pipes, admin.ConnectorStatus{
		Kind:   admin.ConnectorPipe,
		Name:   "copy",
		State:  admin.ConnectorRunning,
		Tables: []admin.ConnectorTable{{Table: long, Topic: long}},
	})
	b := openTab(t, "http://"+node.HTTP)
	b.page.MustSetViewport(phoneWidth, windowHeight, 1, true /* mobile */)
	for path, column := range map[string]string{"connectors": "Lag", "queues": "Dead", "broker?id=1&tab=configs": "Value"} {
		b.visit("/" + path)
		b.await(`(name) => document.querySelector('td.main') && document.querySelector('th.main').textContent.includes(name)`, column)
		if hidden := b.page.MustEval(findHiddenColumns).Join(", "); hidden != "" {
			t.Errorf("%s: a phone does not show the columns %s", path, hidden)
		}
	}
	b.visit("/queues", "xxx")
	b.await(`() => {
		document.querySelector('th.main').style.position = 'static';
		return (` + findHiddenColumns + `)().length > 0; // so the check can fail
	}`)
}

func TestInspectionFindsViolations(t *testing.T) {
	skipInSample(t)
	b := openTab(t, "http://"+subject.StartNode(t).HTTP)
	b.visit("/topics", "No topics yet")
	b.page.MustEval(`() => {
		document.querySelector('h1').style.color = '#222';
		document.querySelector('main').append(document.createElement('input'));
	}`)
	if found := b.violations("dark"); !strings.HasPrefix(found, "color-contrast") {
		t.Errorf("the violations in the dark theme are %q", found)
	}
	if found := b.violations("light"); !strings.HasPrefix(found, "label") {
		t.Errorf("the violations in the light theme are %q", found)
	}
}

// violations switches to a theme, and describes what axe-core finds.
func (tb *tab) violations(theme string) string {
	tb.t.Helper()
	if !tb.page.MustEval(`() => 'axe' in window`).Bool() {
		tb.page.MustEval("() => {" + axeSource(tb.t) + "\n}")
	}
	tb.setTheme(theme)
	return tb.page.Timeout(patience).MustEval(findViolations, theme).Join("\n")
}

// findViolations is a JavaScript function. The dark theme differs only in its colors. A refresh can remove
// an element during a run, which axe-core then reports, so only violations that recur count.
const findViolations = `async (theme) => {
	const options = {preload: false, resultTypes: ['violations']};
	if (theme === 'dark') options.runOnly = ['color-contrast', 'link-in-text-block'];
	let {violations} = await axe.run(options);
	if (violations.length) ({violations} = await axe.run({...options, runOnly: violations.map((v) => v.id)}));
	return violations.map((v) => v.id + ' at ' + v.nodes[0].html.slice(0, 200) + ': ' + v.nodes[0].failureSummary);
}`

func (tb *tab) setTheme(theme string) {
	tb.page.MustEval(`(theme) => { document.documentElement.dataset.theme = theme; }`, theme)
}

// inspectNewDialog inspects the open dialog, unless one with its title has been inspected in this tab.
func (tb *tab) inspectNewDialog() {
	tb.t.Helper()
	title := tb.page.MustEval(`() => document.querySelector('dialog[open]')?.ariaLabel ?? ''`).Str()
	if title == "" || tb.inspectedDialogs[title] {
		return
	}
	tb.inspectedDialogs[title] = true
	tb.inspect("dialog-" + strings.NewReplacer(" ", "-", "?", "").Replace(title))
}

func (tb *tab) screenshot(name string) {
	if dir := os.Getenv("MOLDAU_TEST_SCREENSHOTS"); dir != "" {
		file := fmt.Sprintf("%s-%s.png", strings.TrimPrefix(tb.t.Name(), "Test"), name)
		tb.page.MustScreenshot(filepath.Join(dir, file))
	}
}

// axeSource installs axe-core if necessary, and returns its script.
func axeSource(t *testing.T) string {
	t.Helper()
	const list = "testdata/package.json"
	packages, err := os.ReadFile(list)
	must(t, err)
	dir, err := peers.EnsureCached("node-"+peers.Fingerprint(t, list), func(dir string) error {
		if err := os.WriteFile(filepath.Join(dir, "package.json"), packages, 0o644); err != nil {
			return err
		}
		command := exec.Command("npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error")
		command.Dir = dir
		command.Stderr = t.Output()
		return command.Run()
	})
	must(t, err)
	source, err := os.ReadFile(filepath.Join(dir, "node_modules", "axe-core", "axe.min.js"))
	must(t, err)
	return string(source)
}
