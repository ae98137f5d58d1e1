package streams

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/moldau/moldau/bench/subject"
)

// baselineTarget is the least throughput that the library may have, relative to an older revision.
const baselineTarget = 0.9

// buildBaseline extracts a Git revision of this repository into dir, and compiles its application.
// It returns the revision's root directory and the program.
func buildBaseline(ctx context.Context, revision, dir string) (root, binary string, err error) {
	repository, err := subject.Root()
	if err != nil {
		return "", "", err
	}
	root = filepath.Join(dir, "baseline")
	binary = filepath.Join(dir, "baseline-app")
	if err := os.Mkdir(root, 0o755); err != nil {
		return "", "", err
	}
	archive := filepath.Join(dir, "baseline.tar")
	for _, args := range [][]string{
		{"git", "-C", repository, "archive", "-o", archive, revision},
		{"tar", "-xf", archive, "-C", root},
		{"go", "build", "-C", root, "-ldflags=-s -w", "-o", binary, "./bench/streams/app"},
	} {
		if out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return "", "", fmt.Errorf("build revision %s: %s: %w\n%s", revision, args[0], err, out)
		}
	}
	return root, binary, nil
}
