package peers

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// quickJVM returns the flags for a JVM that runs for seconds. The optimizing compiler and a
// concurrent garbage collector would cost more CPU time than they save.
func quickJVM() []string { return []string{"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"} }

// JavaCommandLine returns the command line of a short-lived JVM with the given arguments. The heap
// is limited to 256 MiB, unless args has another -Xmx.
func JavaCommandLine(args ...string) []string {
	const allowCodecs = "--enable-native-access=ALL-UNNAMED" // or the JVM warns when it loads Kafka's native codecs
	return slices.Concat([]string{"java", "-Xmx256m", allowCodecs}, quickJVM(), args)
}

// JavaCommand returns a command for [JavaCommandLine].
func JavaCommand(ctx context.Context, args ...string) *exec.Cmd {
	line := JavaCommandLine(args...)
	return exec.CommandContext(ctx, line[0], line[1:]...)
}

// CompileJava compiles source files to classes in dir.
func CompileJava(classPath, dir string, sources ...string) error {
	args := []string{"-proc:none", "-cp", classPath, "-d", dir}
	for _, flag := range quickJVM() {
		args = append(args, "-J"+flag)
	}
	out, err := exec.Command("javac", append(args, sources...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("javac: %w\n%s", err, out)
	}
	return nil
}

// ToolFlags returns the flags of a JVM that runs with Kafka's jars and the classes in classDirs, and
// logs warnings to standard error. The first call on a machine downloads the jars.
func ToolFlags(classDirs ...string) ([]string, error) {
	classPath, err := ClassPath()
	if err != nil {
		return nil, err
	}
	archive, err := classArchive(classPath)
	if err != nil {
		return nil, err
	}
	for _, dir := range classDirs {
		classPath += string(os.PathListSeparator) + dir
	}
	flags := []string{
		"-XX:CompileThresholdScaling=10", // most code runs too briefly to repay its compilation
		"-XX:SharedArchiveFile=" + archive,
		"-Xlog:disable", // another JDK ignores the archive, and would say so on standard output
		// Configuring Log4j Core would take a fifth of a tool's time.
		"-Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory",
		"-Dlog4j2.simplelogLevel=WARN",
		"-cp", classPath,
	}
	return flags, nil
}

//go:embed LoadClasses.java
var loadClassesSource []byte

// classArchive returns the path of a class data sharing archive (JEP 350) with the classes of
// Kafka's clients and tools, and of the Java compiler. It halves a tool's CPU time. classPath has
// two entries: a wildcard for all jars, and the directory with the logging configuration.
func classArchive(classPath string) (string, error) {
	const name = "tools.jsa"
	// An archive is made from jars alone, and is valid for any class path that starts with them.
	entries := filepath.SplitList(classPath)
	jars, configDir := entries[0], entries[1]
	dir, err := EnsureCached("kafka-"+Version+"-classes", func(dir string) error {
		source := filepath.Join(dir, "LoadClasses.java")
		if err := os.WriteFile(source, loadClassesSource, 0o644); err != nil {
			return err
		}
		java := JavaCommand(context.Background(),
			"-XX:ArchiveClassesAtExit="+filepath.Join(dir, name),
			"-Dlog4j2.configurationFile="+filepath.Join(configDir, "log4j2.xml"),
			"-cp", jars,
			source)
		out, err := java.CombinedOutput()
		if err != nil {
			// Some builds of the JDK cannot make archives. The tools also run without one.
			fmt.Fprintf(os.Stderr, "Kafka's tools will start slowly: archive their classes: %v\n%s", err, tail(out))
		}
		return nil
	})
	return filepath.Join(dir, name), err
}
