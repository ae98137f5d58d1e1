package lint

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"regexp"
	"testing"
)

// The markers are split so that this file does not match them.
var (
	workMarker  = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)
	machinePath = regexp.MustCompile(`(^|[\s"'(` + "`" + `=])/(home|root|Users|work)/\w`)
)

// TestForbiddenText rejects markers of unfinished work and paths that exist on only one machine.
func TestForbiddenText(t *testing.T) {
	t.Parallel()
	err := walk(func(name string, text []byte) error {
		for i, line := range bytes.Split(text, []byte("\n")) {
			if m := workMarker.Find(line); m != nil {
				t.Errorf("%s:%d: %s: finish the work or track it outside the source", name, i+1, m)
			}
			if m := machinePath.Find(line); m != nil {
				t.Errorf("%s:%d: %s…: machine-specific path", name, i+1, bytes.TrimSpace(m))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func exists(name string) bool {
	_, err := fs.Stat(repository, name)
	return err == nil
}

// TestDependencies checks that the documents give a reason for each direct dependency in go.mod.
func TestDependencies(t *testing.T) {
	t.Parallel()
	const name = "docs/internals/dependencies.md"
	page, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	var mod struct {
		Require []struct {
			Path     string
			Indirect bool
		}
	}
	if err := json.Unmarshal(run(t, "go", "mod", "edit", "-json"), &mod); err != nil {
		t.Fatal(err)
	}
	for _, r := range mod.Require {
		if !r.Indirect && !bytes.Contains(page, []byte("`"+r.Path+"`")) {
			t.Errorf("go.mod requires %s, but %s does not give the reason", r.Path, name)
		}
	}
}

// TestStreamsRecipes checks that the streams guide quotes each of the tested jobs as it is.
func TestStreamsRecipes(t *testing.T) {
	t.Parallel()
	checkRecipes(t, "docs/develop/streams/recipes.md", "examples/everyday/jobs.go")
	checkRecipes(t, "docs/develop/streams/large-aggregates.md", "examples/traffic/jobs.go")
}

func checkRecipes(t *testing.T, guidePath, sourcePath string) {
	guide, err := fs.ReadFile(repository, guidePath)
	if err != nil {
		t.Fatal(err)
	}
	source, err := fs.ReadFile(repository, sourcePath)
	if err != nil {
		t.Fatal(err)
	}
	jobs := regexp.MustCompile(`(?ms)^func .*?^}`).FindAll(source, -1)
	if len(jobs) == 0 {
		t.Fatal("the example has no jobs")
	}
	for _, job := range jobs {
		if !bytes.Contains(guide, job) {
			t.Errorf("the guide lacks this recipe:\n%s", job)
		}
	}
}

// TestStreamsDeploymentGuide checks that the guide quotes the tested program and manifest as they are.
func TestStreamsDeploymentGuide(t *testing.T) {
	t.Parallel()
	guide, err := fs.ReadFile(repository, "docs/develop/streams/deploy.md")
	if err != nil {
		t.Fatal(err)
	}
	for language, path := range map[string]string{
		"go":   "examples/accounts/main.go",
		"yaml": "examples/accounts/deployment.yaml",
	} {
		source, err := fs.ReadFile(repository, path)
		if err != nil {
			t.Fatal(err)
		}
		quoted := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(guide)
		if quoted == nil || !bytes.Contains(source, quoted[1]) {
			t.Errorf("the guide's first block of %s is not in %s", language, path)
		}
	}
}
