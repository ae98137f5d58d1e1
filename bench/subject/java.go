package subject

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// CompileStreamsApplication compiles a Java source file below dir, and returns a class path with
// its classes and with Kafka Streams, which it downloads if necessary.
func CompileStreamsApplication(ctx context.Context, source, dir string) (classPath string, err error) {
	jars, err := KafkaClassPath(ctx, "streams", dir)
	if err != nil {
		return "", err
	}
	classes := filepath.Join(dir, "classes")
	if out, err := exec.CommandContext(ctx, "javac", "-cp", jars, "-d", classes, source).CombinedOutput(); err != nil {
		return "", fmt.Errorf("javac (a JDK of version 25 or later is needed): %w\n%s", err, out)
	}
	return classes + string(os.PathListSeparator) + jars, nil
}

// KafkaClassPath returns the class path of Apache Kafka's "streams" or "tools", which it downloads if necessary.
// It builds a program in dir.
func KafkaClassPath(ctx context.Context, part, dir string) (string, error) {
	tool, err := BuildKafka(dir)
	if err != nil {
		return "", err
	}
	get := exec.CommandContext(ctx, tool, part)
	get.Stderr = os.Stderr // shows download progress
	out, err := get.Output()
	if err != nil {
		return "", fmt.Errorf("get the jars of Kafka's %s: %w", part, err)
	}
	return strings.TrimSpace(string(out)), nil
}
