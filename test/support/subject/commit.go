package subject

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/testkit/process"
)

// previousRelease is the commit of the newest release, which need not have a tag.
const previousRelease = "5fef9fb36c292466c13b2ec920b7f4126af5fd19"

// BuildPreviousRelease returns the path of a moldau binary of the newest release, or of the commit or tag in
// MOLDAU_TEST_PREVIOUS_RELEASE. It builds each release once, from the repository's history, and keeps the
// binary in the user's cache directory.
func BuildPreviousRelease(t testing.TB) string {
	t.Helper()
	release := cmp.Or(os.Getenv("MOLDAU_TEST_PREVIOUS_RELEASE"), previousRelease)
	resolved, err := exec.Command("git", "rev-parse", "--verify", release+"^{commit}").Output()
	if err != nil {
		t.Fatalf("the repository's history lacks the release %s: %v", release, err)
	}
	commit := strings.TrimSpace(string(resolved))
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
	overlay := filepath.Join(source, "overlay.json")
	if err := writeOverlay(overlay, root, commit, source); err != nil {
		return err
	}
	binary := filepath.Join(source, "built")
	err = runIn(root, "go", "build", "-buildvcs=false", "-overlay", overlay, "-o", binary, "./cmd/moldau")
	if err != nil {
		return err
	}
	return os.Rename(binary, path)
}

// writeOverlay writes a build overlay that makes root look like the commit, whose files are in source.
// The build cache is keyed by directory, so only a build in root reuses the unchanged packages.
func writeOverlay(path, root, commit, source string) error {
	changed, err := exec.Command("git", "-C", root, "diff", "-z", "--name-only", "--no-renames", commit).Output()
	if err != nil {
		return fmt.Errorf("git diff: %w", err)
	}
	untracked, err := exec.Command("git", "-C", root, "ls-files", "-z", "--others", "--exclude-standard").Output()
	if err != nil {
		return fmt.Errorf("git ls-files: %w", err)
	}
	replace := map[string]string{}
	for name := range strings.FieldsFuncSeq(string(changed)+string(untracked), func(r rune) bool { return r == 0 }) {
		original := filepath.Join(source, name)
		if _, err := os.Stat(original); err != nil {
			original = "" // hides a file that the commit lacks
		}
		replace[filepath.Join(root, name)] = original
	}
	encoded, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(path, encoded, 0o600)
}

func runIn(dir, program string, args ...string) error {
	command := exec.Command(program, args...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, out)
	}
	return nil
}
