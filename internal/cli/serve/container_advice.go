package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
)

// isInContainer reports whether the program runs in a container. Moldau's image sets the variable
// "container", and so do engines such as Podman.
func isInContainer(c *command.CLI) bool { return c.Env.Get("container") != "" }

// imageAddress returns the image's default address if a single listener from KAFKA_ADVERTISED_LISTENERS
// has replaced it, and otherwise "". The broker then needs both ports, because it cannot see whether
// localhost:19092 is mapped to the exposed port or, as with Kafka's image, to 19092.
func imageAddress(settings *config.Settings, file []config.Setting, listeners []config.Listener) string {
	effective, _ := settings.Explicit("listeners")
	isDerived := strings.HasSuffix(effective.Variable, "_ADVERTISED_LISTENERS")
	// No other file's listeners give way to derived ones.
	isImageFile := slices.ContainsFunc(file, func(s config.Setting) bool { return s.Key == "listeners" })
	if !isDerived || !isImageFile || len(listeners) != 1 || listeners[0].Port == 9092 {
		return ""
	}
	return ":9092"
}

// withVolumeHint adds the remedy to an error that says that the broker may not use one of its log
// directories. It returns other errors unchanged.
func withVolumeHint(c *command.CLI, err error, logDirs []string) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return err
	}
	path := absolutePath(failed.Path)
	at := slices.IndexFunc(logDirs, func(dir string) bool {
		// The broker also creates the missing parents of a log directory.
		return isWithin(path, absolutePath(dir)) || isWithin(absolutePath(dir), path)
	})
	if at < 0 {
		return err
	}
	dir := logDirs[at]
	owner := fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	isDenied := errors.Is(failed, fs.ErrPermission)
	var hint string
	switch {
	case env.ReadOnlyVolume(failed):
		hint = fmt.Sprintf("mount a writable volume for %s, or set log.dirs to a directory on one", dir)
	case isDenied && isInContainer(c):
		hint = fmt.Sprintf("the container runs as user %s: give it the volume with 'chown -R %[1]s' on the host, or "+
			"run it as the volume's owner (--user); in Kubernetes, set fsGroup; with SELinux, mount it with :Z", owner)
	case isDenied && runtime.GOOS == "windows":
		hint = "set log.dirs to a directory that this user may write"
	case isDenied:
		hint = fmt.Sprintf("the broker runs as user %s: run 'mkdir -p %s && chown -R %[1]s %[2]s' as root, "+
			"or set log.dirs to another directory", owner, dir)
	default:
		return err
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}

// unreachableInContainer says why nobody can connect to a broker that listens only on loopback.
const unreachableInContainer = "the broker listens only on the container's loopback interface, which no port " +
	"mapping reaches; run the image's default command, and configure it with KAFKA_* variables"

// warnAboutContainer warns about the settings that are mistakes only in a container.
func warnAboutContainer(c *command.CLI, logger *slog.Logger, settings config.Broker) {
	if !isInContainer(c) {
		return
	}
	isReachable := func(l config.Listener) bool { return l.Host != "localhost" && !net.ParseIP(l.Host).IsLoopback() }
	if settings.IsBroker() && !slices.ContainsFunc(settings.Listeners, isReachable) {
		logger.Warn(unreachableInContainer + ", such as KAFKA_LISTENERS=PLAINTEXT://:9092")
	}
}

// absolutePath returns path unchanged if the working directory is unknown.
func absolutePath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		return absolute
	}
	return path
}

// isWithin reports whether path is dir or lies below it.
func isWithin(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}
