// Package console tests the web console in headless Chromium.
//
// By default only a sample runs, and only if chromium is on the PATH or in MOLDAU_TEST_CHROMIUM.
// `make test-long` runs all flows, and checks each page and dialog with axe-core. With it,
// MOLDAU_TEST_SCREENSHOTS=DIR saves pictures of them.
package console

import (
	"cmp"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"
	"github.com/go-rod/rod/lib/utils"

	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

const patience = 90 * time.Second

func runsAllFlows() bool { return long.IsOn() }

func skipInSample(t *testing.T) {
	t.Helper()
	if !runsAllFlows() {
		t.Skip("run with make test-long")
	}
}

// tab is a browser tab. The test fails if a script throws, if the page violates its
// Content-Security-Policy or opens an alert, or if it sends a request to another host.
type tab struct {
	t    *testing.T
	page *rod.Page
	base string

	inspectedDialogs map[string]bool // by title
}

func openTab(t *testing.T, base string) *tab {
	t.Helper()
	subject.SkipIfExternal(t)
	path, err := exec.LookPath(cmp.Or(os.Getenv("MOLDAU_TEST_CHROMIUM"), "chromium"))
	if err != nil && !runsAllFlows() && os.Getenv("CI") == "" {
		t.Skip("chromium is not installed")
	}
	must(t, err)
	l := launcher.New().Bin(path).Leakless(false).NoSandbox(os.Geteuid() == 0).Set("disable-gpu").Set("disable-quic").
		Set("disable-component-update").Set("ignore-certificate-errors").Set("lang", "en-US").
		Set("host-resolver-rules", "MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	address, err := l.Launch()
	must(t, err)
	browser := rod.New().ControlURL(address).NoDefaultDevice()
	must(t, browser.Connect())
	b := &tab{t: t, page: browser.MustPage(), base: base, inspectedDialogs: map[string]bool{}}
	b.page.MustSetViewport(desktopWidth, windowHeight, 1, false /* mobile */)
	page, stop := b.page.WithCancel()
	var watcher sync.WaitGroup
	watcher.Go(page.EachEvent(
		func(e *proto.RuntimeExceptionThrown) {
			t.Errorf("uncaught exception: %s", e.ExceptionDetails.Exception.Description)
		},
		func(e *proto.PageJavascriptDialogOpening) { t.Errorf("the page opened an alert: %s", e.Message) },
		func(e *proto.LogEntryAdded) {
			if e.Entry.Source == proto.LogLogEntrySourceSecurity {
				t.Errorf("policy violation: %s", e.Entry.Text)
			}
		},
		func(e *proto.NetworkRequestWillBeSent) {
			if strings.HasPrefix(e.DocumentURL, base) && !strings.HasPrefix(e.Request.URL, base) &&
				!strings.HasPrefix(e.Request.URL, "data:") {
				t.Errorf("request to another host: %s", e.Request.URL)
			}
		}))
	t.Cleanup(func() {
		if t.Failed() {
			b.screenshot("failed")
		}
		stop()
		watcher.Wait()
		if browser.Close() != nil {
			l.Kill()
		}
		l.Cleanup()
	})
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// visit opens a path and waits for the texts.
func (tb *tab) visit(path string, texts ...string) {
	tb.t.Helper()
	must(tb.t, tb.page.Navigate(tb.base+path))
	tb.see(texts...)
}

// await waits until a JavaScript function returns true.
func (tb *tab) await(function string, args ...any) {
	tb.t.Helper()
	if err := tb.page.Timeout(patience).Sleeper(sleeper).Wait(rod.Eval(function, args...)); err != nil {
		tb.t.Fatalf("waiting for %s with %q: %v\nthe page shows: %s",
			function, args, err, strings.Join(strings.Fields(tb.text()), " "))
	}
}

func (tb *tab) text() string { return tb.page.MustEval(`() => document.body.innerText`).Str() }

// see waits until all texts are visible. Any white space matches one space.
func (tb *tab) see(texts ...string) {
	tb.t.Helper()
	tb.await(`(texts) => (texts ?? []).every((text) => document.body?.innerText.replace(/\s+/g, ' ').includes(text))`,
		texts)
}

func (tb *tab) awaitGone(text string) {
	tb.t.Helper()
	tb.await(`(text) => !document.body.innerText.includes(text)`, text)
}

func (tb *tab) awaitCount(selector string, n int) {
	tb.t.Helper()
	tb.await(`(selector, n) => document.querySelectorAll(selector).length === n`, selector, n)
}

// find is a JavaScript function that returns the first match in the open dialog, or else in the page.
const find = `(selector, text) => [...(document.querySelector('dialog[open]') ?? document).querySelectorAll(selector)]
	.find((e) => !e.disabled && e.checkVisibility() && (!text || e.textContent === text))`

// click clicks the button or link with a text.
func (tb *tab) click(text string) { tb.t.Helper(); tb.clickOn("button, a", text) }

// clickOn finds and clicks in one step, because a refresh may replace the element. Every dialog is left
// with a click, so it inspects them.
func (tb *tab) clickOn(selector, text string) {
	tb.t.Helper()
	tb.inspectNewDialog()
	tb.await(`(selector, text) => !!(`+
		find+`)(selector, text)?.dispatchEvent(new MouseEvent('click', {bubbles: true, cancelable: true})).toString()`,
		selector, text)
}

// fill sets form controls, given as pairs of a selector or name, and a value.
func (tb *tab) fill(pairs ...string) {
	tb.t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		tb.await(`(name, value) => {
			const control = (`+find+`)(name.includes('[') ? name : '[name=' + name + ']');
			if (!control) return false;
			control.value = value;
			for (const type of ['input', 'change']) control.dispatchEvent(new Event(type, {bubbles: true}));
			return true;
		}`, pairs[i], pairs[i+1])
	}
}

// acceptRisk checks the box with which a form overrides a refusal.
func (tb *tab) acceptRisk() { tb.t.Helper(); tb.clickOn("[name=accepted]", "") }

func sleeper() utils.Sleeper {
	return utils.BackoffSleeper(20*time.Millisecond, 250*time.Millisecond, nil)
}
