package subject

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/testkit/process"
)

// BuildCommit returns the path of a moldau binary built from a commit of this repository. It builds
// each commit once and keeps the binary in the user's cache directory. It skips the test if the
// history lacks the commit, as a shallow clone or a source archive does.
func BuildCommit(t testing.TB, commit string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(cache, "moldau", "commits", commit, "moldau")
	if _, err := os.Stat(path); err == nil {
		return path
	}
	root, err := process.ModuleRoot()
	if err != nil {
		t.Fatal(err)
	}
	if err := runIn(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Skipf("commit %s is not in the git history; run git fetch --unshallow: %v", commit, err)
	}
	if err := buildCommit(root, commit, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// buildCommit creates path by a rename, so that an interrupted or concurrent build leaves no partial
// binary there.
func buildCommit(root, commit, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	source, err := os.MkdirTemp(filepath.Dir(path), "source-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(source)
	archive := filepath.Join(source, "source.tar")
	if err := runIn(root, "git", "archive", "-o", archive, commit); err != nil {
		return err
	}
	if err := runIn(source, "tar", "-xf", archive); err != nil {
		return err
	}
	if err := runIn(source, "go", "build", "-buildvcs=false", "-o", "built", "./cmd/moldau"); err != nil {
		return err
	}
	return os.Rename(filepath.Join(source, "built"), path)
}

func runIn(dir, program string, args ...string) error {
	command := exec.Command(program, args...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, out)
	}
	return nil
}
