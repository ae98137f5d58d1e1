// Package peers downloads and runs Apache Kafka for tests and benchmarks: the broker as a reference
// implementation, the Java client, and the command-line tools.
//
// The jars are fetched once from Maven Central with mvn, into the user's cache directory (or
// $MOLDAU_CACHE). Nothing else is installed. On a machine without java (25 or later) or mvn, the
// tests that need them are skipped with a prominent message. With CI=true they fail instead.
package peers

import (
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Version is the Apache Kafka version. A test checks that pom.xml has the same one.
const Version = "4.4.0"

//go:embed pom.xml
var pom []byte

//go:embed log4j2.xml
var log4j []byte

// CacheDir returns the directory for downloaded dependencies, creating it if necessary.
func CacheDir() (string, error) {
	dir := os.Getenv("MOLDAU_CACHE")
	if dir == "" {
		user, err := os.UserCacheDir()
		if err != nil {
			return "", fmt.Errorf("no cache directory, set MOLDAU_CACHE to one: %w", err)
		}
		dir = filepath.Join(user, "moldau")
	}
	return dir, os.MkdirAll(dir, 0o755)
}

// EnsureCached returns the path of the cache subdirectory dir, populating it unless an earlier run
// did. fill receives an empty directory, which is marked complete if fill succeeds. A file lock
// ensures that only one process at a time runs fill.
func EnsureCached(dir string, fill func(dir string) error) (string, error) {
	cache, err := CacheDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(cache, dir)
	complete := filepath.Join(path, ".complete")
	if _, err := os.Stat(complete); err == nil {
		return path, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	lock, err := os.Create(path + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	if _, err := os.Stat(complete); err == nil {
		return path, nil
	}
	if err := os.RemoveAll(path); err != nil {
		return "", err
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return "", err
	}
	if err := fill(path); err != nil {
		return "", err
	}
	return path, os.WriteFile(complete, nil, 0o644)
}

// CheckPrerequisites returns an error if java or mvn is not on the PATH.
func CheckPrerequisites() error {
	for _, p := range []string{"java", "mvn"} {
		if _, err := exec.LookPath(p); err != nil {
			return fmt.Errorf("%s not found: Apache Kafka needs java (25 or later) and mvn", p)
		}
	}
	return nil
}

// SkipOrFail ends a test that lacks a required tool. It fails the test if CI=true and skips it
// otherwise. t is a testing.TB, or what a command uses in its place.
func SkipOrFail(t Owner, err error) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("a test dependency is missing in CI: %v", err)
	}
	t.Skipf("SKIPPED, NOT TESTED: %v", err)
}

// ClassPath downloads Apache Kafka if necessary and returns a class path with two entries: all its
// jars, and the directory with the logging configuration.
func ClassPath() (string, error) {
	if err := CheckPrerequisites(); err != nil {
		return "", err
	}
	dir, err := EnsureCached("kafka-"+Version, downloadJars)
	if err != nil {
		return "", fmt.Errorf("get Apache Kafka %s: %w", Version, err)
	}
	return filepath.Join(dir, "*") + string(os.PathListSeparator) + dir, nil
}

func downloadJars(dir string) error {
	fmt.Fprintf(os.Stderr, "fetching Apache Kafka %s from Maven Central into %s (once, 150 MB)\n", Version, dir)
	if err := os.WriteFile(filepath.Join(dir, "log4j2.xml"), log4j, 0o644); err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "moldau-mvn-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := os.WriteFile(filepath.Join(work, "pom.xml"), pom, 0o644); err != nil {
		return err
	}
	mvn := exec.Command("mvn", "-B", "-q", "dependency:copy-dependencies", "-DoutputDirectory="+dir)
	mvn.Dir = work
	if out, err := mvn.CombinedOutput(); err != nil {
		return fmt.Errorf("mvn: %w\n%s", err, out)
	}
	return nil
}
