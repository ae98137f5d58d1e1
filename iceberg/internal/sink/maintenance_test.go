package sink

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

func TestMergeLeavesLargeFilesAndTheirDeletes(t *testing.T) {
	newFile := func(content iceberg.ManifestEntryContent, path string, rows int64) iceberg.DataFile {
		builder, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, content, path, iceberg.ParquetFile,
			nil, nil, nil, rows, 50*rows)
		if err != nil {
			t.Fatal(err)
		}
		return builder.Build()
	}
	newTask := func(path string, rows int64, deletes ...iceberg.DataFile) table.FileScanTask {
		return table.FileScanTask{File: newFile(iceberg.EntryContentData, path, rows), DeleteFiles: deletes}
	}
	shared := newFile(iceberg.EntryContentPosDeletes, "shared", 1)
	tasks := []table.FileScanTask{
		newTask("touched", 1e6, shared),
		newTask("medium", 1e5),
		newTask("sparse", 1e6, newFile(iceberg.EntryContentPosDeletes, "own", 2e5)),
	}
	tasks = append(tasks, slices.Repeat([]table.FileScanTask{newTask("small", 10, shared)}, mergeFilesMin)...)
	chosen := chooseFiles(tasks)
	var removed []string
	for _, task := range chosen {
		removed = append(removed, task.File.FilePath())
	}
	for _, deletes := range exclusiveDeletes(chosen, countUsers(tasks)) {
		removed = append(removed, deletes.FilePath())
	}
	if got := strings.Join(removed, " "); got != "sparse small small small small small own" {
		t.Errorf("the merge removes: %s", got)
	}
}
