package serve

import (
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// dataVolume is a place where people mount the volume of a broker, with the log directory on it.
type dataVolume struct{ mountPoint, logDir string }

// dataVolumes returns those of Moldau's image and of the images of Kafka.
func dataVolumes() []dataVolume {
	return []dataVolume{
		{"/var/lib/moldau/data", "/var/lib/moldau/data"},
		{"/var/lib/moldau", "/var/lib/moldau/data"},
		{"/var/lib/kafka/data", "/var/lib/kafka/data"}, // Confluent and Apache
		{"/var/lib/kafka", "/var/lib/kafka/data"},
		{"/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"}, // Apache
		{"/tmp/kafka-logs", "/tmp/kafka-logs"},
		{"/bitnami/kafka/data", "/bitnami/kafka/data"},
		{"/bitnami/kafka", "/bitnami/kafka/data"},
		{"/bitnami", "/bitnami/kafka/data"},
		{"/kafka/data", "/kafka/data"}, // Debezium
		{"/kafka", "/kafka/data"},      // wurstmeister
	}
}

// checkVolumes fails if a container would keep data in temporary storage although it has a volume for
// that data. Without such a volume, it warns.
func checkVolumes(c *command.CLI, logger *slog.Logger, logDirs []string) error {
	if !isInContainer(c) {
		return nil
	}
	mountInfo, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil // the file exists only on Linux
	}
	return parseMounts(string(mountInfo)).check(logger, logDirs)
}

// mount is a mounted file system.
type mount struct {
	point     string
	temporary string // describes the storage if it does not outlive the container, or is ""
}

const emptyDirVolume = "an emptyDir volume"

// mounts are in the order in which they were mounted.
type mounts []mount

func (ms mounts) check(logger *slog.Logger, logDirs []string) error {
	for _, dir := range logDirs {
		storage := ms.of(absolutePath(dir))
		if storage.temporary == "" {
			continue
		}
		// The broker does not move to the volume by itself: that would hide the data of its earlier runs.
		if unused, ok := ms.findVolumeBesides(storage); ok {
			return &admin.Error{
				Message: fmt.Sprintf("a volume is mounted at %s, but the data would be in %s, which is in %s "+
					"and ends with this container", unused.mountPoint, dir, storage.temporary),
				Hint: fmt.Sprintf("set KAFKA_LOG_DIRS=%s, or mount the volume at %s; the directory must not hold "+
					"Kafka's own files. If %[2]s has data to keep, copy it to the volume first", unused.logDir, dir),
			}
		}
		logger.Warn("the data ends with this container; to keep it, mount a named volume or a persistent "+
			"volume at the log directory or above it, as in 'docker run -v moldau:/var/lib/moldau'",
			"directory", dir, "stored_in", storage.temporary)
	}
	return nil
}

// findVolumeBesides returns a volume that was mounted for a broker's data, other than used. An emptyDir
// counts, because it outlives the restarts of a container.
func (ms mounts) findVolumeBesides(used mount) (_ dataVolume, ok bool) {
	for _, v := range dataVolumes() {
		m := ms.of(v.mountPoint)
		isVolume := m.temporary == "" || (m.temporary == emptyDirVolume && used.temporary != emptyDirVolume)
		if m.point == v.mountPoint && isVolume {
			return v, true
		}
	}
	return dataVolume{}, false
}

// of returns the innermost and latest mount that holds an absolute path.
func (ms mounts) of(name string) (found mount) {
	for _, m := range ms {
		if isWithin(name, m.point) && len(m.point) >= len(found.point) {
			found = m
		}
	}
	return found
}

// parseMounts parses the format of /proc/self/mountinfo.
func parseMounts(mountInfo string) (ms mounts) {
	const sourceField, mountPointField = 3, 4
	anonymousVolume := regexp.MustCompile(`/volumes/[0-9a-f]{64}(/_data)?$`) // containerd's have no _data
	for line := range strings.Lines(mountInfo) {
		before, driver, _ := strings.Cut(line, " - ")
		fields := strings.Fields(before)
		if len(fields) <= mountPointField {
			continue
		}
		m := mount{point: strings.ReplaceAll(fields[mountPointField], `\040`, " ")} // the file escapes spaces
		fileSystem, _, _ := strings.Cut(driver, " ")
		switch source := fields[sourceField]; {
		case fileSystem == "tmpfs":
			m.temporary = "memory"
		case m.point == "/" && strings.Contains(fileSystem, "overlay"):
			m.temporary = "the container's own file system"
		case anonymousVolume.MatchString(source):
			m.temporary = "an anonymous volume"
		case strings.Contains(source, "/kubernetes.io~empty-dir/"):
			m.temporary = emptyDirVolume
		}
		ms = append(ms, m)
	}
	return ms
}
