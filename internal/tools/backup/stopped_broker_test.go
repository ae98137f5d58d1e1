package backup

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/cluster"
)

func TestMetadataDirAloneAsksForLogDirs(t *testing.T) {
	fsys := memfs.New()
	if err := fsys.MkdirAll(filepath.Join("/metadata", cluster.MetadataDir)); err != nil {
		t.Fatal(err)
	}
	if _, err := inspectDirs(fsys, []string{"/metadata"}); !strings.Contains(fmt.Sprint(err), "log.dirs") {
		t.Errorf("got %v, want an error that asks for log.dirs", err)
	}
}
