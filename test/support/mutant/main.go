// Command mutant runs the mutation tests. It applies each deliberate bug in mutants.go through a
// build overlay, which leaves the source tree unchanged, and runs the tests that must catch it. It
// fails if any mutant survives. See docs/internals/verification.md.
//
//	go run ./support/mutant                all mutants; the same as make mutate
//	go run ./support/mutant crc-unchecked  one mutant
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/testkit/soak"
)

// defaultTimeout exceeds the two minutes for which a test of a cluster waits before it fails.
const defaultTimeout = 5 * time.Minute

func main() {
	timeout := flag.Duration("timeout", defaultTimeout, "time limit for the tests of one mutant, excluding compilation")
	flag.Parse()
	if err := run(*timeout, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "mutant:", err)
		os.Exit(1)
	}
}

// run tests the named mutants, or all of them if names is empty.
func run(timeout time.Duration, names []string) error {
	selected, err := selectMutants(names)
	if err != nil {
		return err
	}
	tree, err := readSourceTree()
	if err != nil {
		return err
	}
	missed := 0
	for _, m := range selected {
		start := time.Now()
		failedTest, err := testMutant(tree, m, timeout)
		if err != nil {
			missed++
			fmt.Printf("MISSED  %-28s %s: %v\n", m.name, m.bug, err)
			continue
		}
		fmt.Printf("caught  %-28s %6.1f s  %s\n", m.name, time.Since(start).Seconds(), failedTest)
	}
	if missed > 0 {
		return fmt.Errorf("%d of %d mutants were not caught", missed, len(selected))
	}
	return nil
}

func selectMutants(names []string) ([]mutant, error) {
	if len(names) == 0 {
		return mutants, nil
	}
	var selected []mutant
	for _, name := range names {
		i := slices.IndexFunc(mutants, func(m mutant) bool { return m.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown mutant %q", name)
		}
		selected = append(selected, mutants[i])
	}
	return selected, nil
}

var failLine = regexp.MustCompile(`(?m)^--- FAIL: (\S+)`)

// testMutant runs the tests of m against the mutated code and returns the first one that failed. It
// returns an error if they pass, time out or do not compile.
func testMutant(tree *sourceTree, m mutant, timeout time.Duration) (string, error) {
	dir, err := os.MkdirTemp("", "moldau-mutant-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	env, err := writeOverlay(tree, m, dir)
	if err != nil {
		return "", err
	}
	pkg, err := tree.testPackage(m)
	if err != nil {
		return "", err
	}
	pattern := "^(" + strings.Join(m.tests, "|") + ")$"
	cmd := exec.Command("go", "test", "-vet=off", "-count=1", "-failfast", "-timeout", timeout.String(),
		"-run", pattern, ".")
	if slices.Contains(tree.packagesWithTestText(`"pgregory.net/rapid"`), pkg) {
		cmd.Args = append(cmd.Args, "-rapid.nofailfile") // do not save the failure as a regression case
	}
	cmd.Dir = pkg
	cmd.Env = append(env, soak.Variable+"=1") // some mutants fail only in rare cases
	out, err := cmd.CombinedOutput()
	if err == nil {
		return "", errors.New("the tests pass")
	}
	match := failLine.FindSubmatch(out)
	if match == nil {
		return "", fmt.Errorf("no test reported a failure: %w\n%s", err, out)
	}
	return string(match[1]), nil
}

// writeOverlay writes the mutated file and an overlay for it to dir. It returns an environment in
// which the go command applies the overlay. The flag is passed in GOFLAGS so that it also reaches
// tests that build the broker binary.
func writeOverlay(tree *sourceTree, m mutant, dir string) (env []string, err error) {
	original, err := tree.locate(m)
	if err != nil {
		return nil, err
	}
	mutated := filepath.Join(dir, filepath.Base(original))
	overlay := filepath.Join(dir, "overlay.json")
	config, err := json.Marshal(map[string]map[string]string{"Replace": {original: mutated}})
	if err != nil {
		return nil, err
	}
	text := strings.Replace(tree.production[original], m.oldText, m.newText, 1)
	if err := errors.Join(os.WriteFile(mutated, []byte(text), 0o644),
		os.WriteFile(overlay, config, 0o644)); err != nil {
		return nil, err
	}
	return append(os.Environ(), fmt.Sprintf("GOFLAGS=%s '-overlay=%s'", os.Getenv("GOFLAGS"), overlay)), nil
}
