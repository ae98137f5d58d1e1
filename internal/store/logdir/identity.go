package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const metaName = "meta.properties"

// formatKey is the meta.properties key that marks a directory as formatted by Moldau. Its value is
// the format version. Kafka and Moldau share file formats but each has files that the other does
// not maintain, so neither may use the other's directory.
const (
	formatKey     = "moldau.version"
	formatVersion = "1"
	// journaledVersion replaces formatVersion while the journal may have records that the logs lack. Earlier releases
	// refuse it. Some would ignore the journal, and then change the logs to which its entries refer.
	journaledVersion = "2"
)

// Identity is the content of a log directory's meta.properties.
type Identity struct {
	ClusterID   string
	NodeID      ident.BrokerID
	DirectoryID ident.DirectoryID
	Apache      bool // formatted by Apache Kafka

	isJournaled bool
}

// ErrForeign is returned when opening or formatting a directory that this broker must not use. It
// belongs to Apache Kafka, another cluster or node, or a later Moldau version, or its owner is
// unknown.
var ErrForeign = errors.New("not a directory of this broker")

// ErrApache wraps ErrForeign for a directory formatted by Apache Kafka.
var ErrApache = fmt.Errorf("%w: it was formatted by Apache Kafka, and Moldau does not change it", ErrForeign)

func (id Identity) encode() []byte {
	version := formatVersion
	if id.isJournaled {
		version = journaledVersion
	}
	return fmt.Appendf(nil, "#\nversion=1\ncluster.id=%s\nnode.id=%d\ndirectory.id=%v\n%s=%s\n",
		id.ClusterID, id.NodeID, id.DirectoryID, formatKey, version)
}

// readIdentity reads the meta.properties of Moldau or Apache Kafka. If the file is missing,
// formatted is false. The file of a Kafka with ZooKeeper or without directory IDs is an error.
func readIdentity(fsys env.FS, dir string) (id Identity, formatted bool, err error) {
	id, formatted, err = readMarkedIdentity(fsys, dir)
	id.isJournaled = false // it says nothing about who the directory is, and must not pass to a new one
	return id, formatted, err
}

func readMarkedIdentity(fsys env.FS, dir string) (id Identity, formatted bool, err error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, metaName), 1<<20 /* max bytes */)
	if errors.Is(err, fs.ErrNotExist) {
		return id, false, nil
	}
	if err == nil {
		id, err = parseIdentity(string(b))
	}
	if err != nil {
		return id, false, fmt.Errorf("read %s: %w", metaName, err)
	}
	return id, true, nil
}

// ReadProperties reads the meta.properties of a Moldau or Kafka log directory without validating
// it.
func ReadProperties(fsys env.FS, dir string) (map[string]string, error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, metaName), 1<<20 /* max bytes */)
	if err != nil {
		return nil, err
	}
	return parseProperties(string(b)), nil
}

func parseIdentity(text string) (id Identity, err error) {
	props := parseProperties(text)
	version, isMoldau := props[formatKey]
	id.Apache = !isMoldau && props["version"] == "1"
	id.isJournaled = version == journaledVersion
	switch {
	case props["version"] != "1":
		return id, fmt.Errorf("version is %q, want 1", props["version"])
	case isMoldau && version != formatVersion && !id.isJournaled:
		return id, fmt.Errorf("%w: %s is %q, but this program supports at most %s: "+
			"use the version that wrote it, or a later one", ErrForeign, formatKey, version, journaledVersion)
	case props["cluster.id"] == "":
		return id, errors.New("cluster.id is missing")
	}
	node, err := strconv.ParseUint(props["node.id"], 10, 31) // fits an int32
	if err != nil {
		return id, fmt.Errorf("node.id is %q, want a number", props["node.id"])
	}
	id.ClusterID = props["cluster.id"]
	id.NodeID = ident.BrokerID(node)
	if id.DirectoryID, err = ident.ParseUUID(props["directory.id"]); err != nil {
		return id, fmt.Errorf("directory.id: %w", err)
	}
	return id, nil
}

// parseProperties parses a subset of the Java properties format: key=value lines, comments, and the
// escaped colons and equals signs that Java writes.
func parseProperties(text string) map[string]string {
	unescape := strings.NewReplacer(`\:`, ":", `\=`, "=")
	props := make(map[string]string)
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		key, value, _ := strings.Cut(line, "=")
		props[strings.TrimSpace(key)] = unescape.Replace(strings.TrimSpace(value))
	}
	return props
}
