package streams

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/moldau/moldau/bench/subject"
)

// baselineTarget is the least throughput that the library may have, relative to an older revision.
const baselineTarget = 0.9

// buildBaseline extracts a Git revision of this repository into dir, and compiles its application.
// It returns the path of the program.
func buildBaseline(ctx context.Context, revision, dir string) (string, error) {
	root, err := subject.ExtractRevision(ctx, revision, dir)
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "baseline-app")
	build := exec.CommandContext(ctx, "go", "build", "-C", root, "-ldflags=-s -w", "-o", binary, "./bench/streams/app")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build revision %s: %w\n%s", revision, err, out)
	}
	return binary, nil
}
