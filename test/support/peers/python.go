package peers

import (
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
)

// Python returns the interpreter of a cached virtual environment that has the PyPI packages listed
// in the requirements file. pipFlags are passed to `pip install`. The cache is keyed by the file
// alone, so all calls with one file must pass the same flags.
func Python(t testing.TB, requirements string, pipFlags ...string) string {
	t.Helper()
	base, err := exec.LookPath("python3")
	if err != nil {
		SkipOrFail(t, fmt.Errorf("python3 not found: the Python clients need it"))
	}
	return PythonFrom(t, base, requirements, pipFlags...)
}

// PythonFrom is like [Python], but creates the environment from the interpreter base.
func PythonFrom(t testing.TB, base, requirements string, pipFlags ...string) string {
	t.Helper()
	path, err := filepath.Abs(requirements)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := EnsureCached("python-"+Fingerprint(t, path), func(dir string) error {
		if out, err := exec.Command(base, "-m", "venv", dir).CombinedOutput(); err != nil {
			return fmt.Errorf("python3 -m venv: %w\n%s", err, out)
		}
		pip := exec.Command(filepath.Join(dir, "bin", "python"), "-m", "pip", "install", "--quiet",
			"--disable-pip-version-check", "-r", path)
		pip.Args = append(pip.Args, pipFlags...)
		if out, err := pip.CombinedOutput(); err != nil {
			return fmt.Errorf("pip install: %w\n%s", err, out)
		}
		return nil
	})
	if err != nil {
		SkipOrFail(t, err)
	}
	return filepath.Join(dir, "bin", "python")
}

// Fingerprint returns a checksum of the file for use as a cache key, so that a changed package list
// is reinstalled.
func Fingerprint(t testing.TB, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE(b)), 16)
}
