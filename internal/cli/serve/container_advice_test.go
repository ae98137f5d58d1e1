package serve

import (
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/config"
)

func TestVolumeHints(t *testing.T) {
	inContainer := command.Environ{"container=oci"}
	for _, c := range []struct {
		env   command.Environ
		path  string
		cause error
		want  string // empty for no hint
	}{
		{path: "/b/data/.lock", cause: syscall.EACCES, want: "mkdir -p /b/data && chown -R"},
		{path: "/b", cause: syscall.EACCES, want: "mkdir -p /b/data"},
		{env: inContainer, path: "/a/t-0/0.log", cause: syscall.EACCES, want: "fsGroup"},
		{env: inContainer, path: "/b/data", cause: syscall.EROFS, want: "mount a writable volume for /b/data"},
		{path: "/b/database/key.pem", cause: syscall.EACCES},
		{path: "/a/.lock", cause: syscall.EIO},
	} {
		err := fmt.Errorf("start: %w", &fs.PathError{Op: "open", Path: c.path, Err: c.cause})
		hint := hintOf(withVolumeHint(&command.CLI{Env: c.env}, err, []string{"/a", "/b/data"}))
		if (hint == "") != (c.want == "") || !strings.Contains(hint, c.want) {
			t.Errorf("%+v: the hint is %q", c, hint)
		}
	}
}

func TestTemporaryStorage(t *testing.T) {
	mounts := `1 0 0:1 / / rw - overlay overlay rw
2 1 8:1 /var/lib/docker/volumes/` + strings.Repeat("0f", 32) + `/_data /anonymous rw - ext4 /dev/sda rw
3 2 8:1 /var/lib/docker/volumes/moldau/_data /anonymous/named rw shared:1 - ext4 /dev/sda rw
4 1 0:2 / /memory rw - tmpfs tmpfs rw
5 1 8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/data /empty rw - ext4 /dev/sda rw
6 1 8:2 / /my\040disk rw - xfs /dev/sdb rw
`
	for path, want := range map[string]string{
		"/tmp/logs":             "the container's own file system",
		"/anonymous/data":       "an anonymous volume",
		"/anonymous/named":      "",
		"/anonymous/named-data": "an anonymous volume",
		"/memory/data":          "memory",
		"/empty/data":           "an emptyDir volume",
		"/my disk/data":         "",
	} {
		if got := parseMounts(mounts).of(path).temporary; got != want {
			t.Errorf("%s is in %q, want %q", path, got, want)
		}
	}
}

func TestImageKeepsItsPortForOneAdvertisedListener(t *testing.T) {
	text, err := os.ReadFile("../../../deploy/image/server.properties")
	if err != nil {
		t.Fatal(err)
	}
	image, err := config.ParseProperties("image", strings.NewReader(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	const mapped = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092"
	for _, c := range []struct {
		file          []config.Setting
		environ, want string
	}{
		{file: image, environ: mapped, want: ":9092"},
		{file: image},
		{file: image, environ: "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092"},
		{file: image, environ: mapped + ",SSL://kafka:9093"},
		{file: image, environ: mapped + " KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:19092"},
		{environ: mapped},
	} {
		settings, err := config.Merge(c.file, strings.Fields(c.environ), nil /* flags */)
		if err != nil {
			t.Fatal(err)
		}
		resolved, err := config.ResolveBroker(settings.Static())
		if got := imageAddress(settings, c.file, resolved.Listeners); got != c.want || err != nil {
			t.Errorf("%s: got %q and error %v, want %q", c.environ, got, err, c.want)
		}
	}
}

func TestUnusedVolumeIsRefused(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the paths are those of Linux")
	}
	const (
		named    = "/var/lib/docker/volumes/kafka/_data"
		emptyDir = "/var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/data"
		imageDir = "/var/lib/moldau/data"
	)
	anonymous := "/var/lib/docker/volumes/" + strings.Repeat("0f", 32) + "/_data"
	for _, c := range []struct{ source, point, logDir, want string }{
		{named, "/var/lib/kafka/data", imageDir, "KAFKA_LOG_DIRS=/var/lib/kafka/data,"},
		{named, "/bitnami", imageDir, "KAFKA_LOG_DIRS=/bitnami/kafka/data,"},
		{named, "/tmp/kraft-combined-logs", imageDir, "KAFKA_LOG_DIRS=/tmp/kraft-combined-logs,"},
		{named, "/var/lib/kafka/data", "/tmp/kraft-combined-logs", "KAFKA_LOG_DIRS=/var/lib/kafka/data,"},
		{named, "/var/lib/moldau", "/var/lib/kafka/data", "KAFKA_LOG_DIRS=/var/lib/moldau/data,"},
		{emptyDir, "/var/lib/kafka", imageDir, "KAFKA_LOG_DIRS=/var/lib/kafka/data,"},

		{named, "/var/lib/kafka/data", "/var/lib/kafka/data", ""},
		{named, "/var/lib/moldau", imageDir, ""},
		{emptyDir, "/var/lib/moldau", imageDir, ""},
		{anonymous, "/var/lib/kafka/data", imageDir, ""},
		{named, "/etc/kafka/secrets", imageDir, ""},
	} {
		ms := parseMounts("1 0 0:1 / / rw - overlay overlay rw\n" +
			"2 1 8:1 " + anonymous + " /var/lib/moldau rw - ext4 /dev/sda rw\n" +
			"3 1 8:1 " + c.source + " " + c.point + " rw - ext4 /dev/sda rw\n")
		err := ms.check(slog.New(slog.DiscardHandler), []string{c.logDir})
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(hintOf(err), c.want)) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
