package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// consoleStarts is the number of times that each binary is started.
const consoleStarts = 15

// noConsole replaces internal/cli/console.go, so that neither the console nor the libraries that only
// it uses are linked.
const noConsole = `package cli

import "github.com/moldau/moldau/internal/node/broker"

var newConsole func(broker.ConsoleOptions) (broker.Console, error)
`

// measureConsole compares the memory of an idle broker with that of a build without the web console.
// It builds both from source, so that they differ in nothing else.
func measureConsole(ctx context.Context, dir string, f *subject.Metrics) error {
	fmt.Fprintln(os.Stderr, "starting with and without the web console")
	overlay, err := writeOverlay(dir)
	if err != nil {
		return err
	}
	with, withErr := subject.Build(filepath.Join(dir, "with-console"), ".", "./cmd/moldau")
	without, withoutErr := subject.Build(filepath.Join(dir, "without-console"), ".", "./cmd/moldau",
		"-overlay", overlay)
	if err := errors.Join(withErr, withoutErr); err != nil {
		return err
	}
	withBytes, withErr := evictBinary(ctx, with)
	withoutBytes, withoutErr := evictBinary(ctx, without)
	if err := errors.Join(withErr, withoutErr); err != nil {
		return err
	}
	resident := map[string][]float64{}
	anonymous := map[string][]float64{}
	for i := range consoleStarts {
		for _, binary := range []string{with, without} {
			r, a, err := idleMemory(ctx, binary, binary+"-"+strconv.Itoa(i))
			if err != nil {
				return err
			}
			resident[binary] = append(resident[binary], mib(r))
			anonymous[binary] = append(anonymous[binary], mib(a))
		}
	}
	f.Add("idle memory without the console", subject.Median(resident[without]), "MiB")
	f.AtMost(5, "unused console: added resident memory",
		subject.Median(resident[with])-subject.Median(resident[without]), "MiB")
	f.Add("unused console: of which anonymous",
		subject.Median(anonymous[with])-subject.Median(anonymous[without]), "MiB")
	f.Add("console: size in the binary", mib(withBytes-withoutBytes), "MiB")
	return nil
}

// evictBinary removes a binary from the page cache, as a reboot does, and returns its size. A file
// that has just been written may be cached in blocks of up to 2 MiB. Linux maps such a block as a whole,
// so the resident size would depend on how the file was written, and include code that never runs.
func evictBinary(ctx context.Context, binary string) (int64, error) {
	if out, err := exec.CommandContext(ctx, "dd", "of="+binary, "count=0", "oflag=nocache",
		"conv=notrunc,fdatasync").CombinedOutput(); err != nil {
		return 0, fmt.Errorf("evict %s from the page cache: %w: %s", binary, err, out)
	}
	info, err := os.Stat(binary)
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// writeOverlay returns the path of a file for go build -overlay that removes the console.
func writeOverlay(dir string) (string, error) {
	root, err := subject.Root()
	if err != nil {
		return "", err
	}
	source := filepath.Join(dir, "console.go")
	overlay := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{
		"Replace": map[string]string{filepath.Join(root, "internal/cli/console.go"): source},
	})
	return overlay, errors.Join(err, os.WriteFile(source, []byte(noConsole), 0o644), os.WriteFile(overlay, text, 0o644))
}

// idleMemory starts a broker on an empty directory, and returns its resident and anonymous bytes.
func idleMemory(ctx context.Context, binary, dir string) (resident, anonymous int64, err error) {
	b, err := subject.StartMoldau(binary, dir)
	if err != nil {
		return 0, 0, err
	}
	defer b.Kill()
	if err := b.AwaitReady(ctx); err != nil {
		return 0, 0, err
	}
	time.Sleep(200 * time.Millisecond) // let the broker become idle
	if resident, err = b.Memory(); err != nil {
		return 0, 0, err
	}
	anonymous, err = b.MemoryAnonymous()
	return resident, anonymous, err
}
