package chaos

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/journal"
	"github.com/moldau/moldau/internal/store/logdir"
)

// cutAllPower kills all nodes, and makes them start as after a reboot. In a round whose topics opt out, it only
// kills them, because the clients could not finish after a loss.
func (inj *injection) cutAllPower() {
	for _, n := range inj.nodes {
		n.kill()
	}
	time.Sleep(inj.duration / 3)
	for _, n := range inj.nodes {
		if inj.synced {
			n.eraseJournaledRecords()
			boot := fmt.Appendf(nil, "version: 0\nboot: %d\n", inj.rand.Int())
			must(inj.t, os.WriteFile(filepath.Join(n.dataDir(), "moldau.boot"), boot, 0o600))
		}
		n.start()
	}
}

// eraseJournaledRecords zeroes the parts of the segments that the journal vouches for. A tmpfs does not know
// what has been synced; package powerloss has a disk that does.
func (n *node) eraseJournaledRecords() {
	fsys := env.Real().FS
	properties, _ := logdir.ReadProperties(fsys, n.dataDir()) // the node may not have come that far
	contents, err := journal.Read(fsys, n.dataDir(), properties["moldau.version"] == "2")
	must(n.t, errors.Join(err, contents.Damage))
	dirs, err := logdir.PartitionDirs(fsys, n.dataDir())
	must(n.t, err)
	for _, e := range contents.Logs {
		for _, p := range dirs {
			if e.ID != (journal.LogID{Topic: p.TopicID, Partition: p.Partition.Partition}) {
				continue
			}
			segment, err := fsys.Open(filepath.Join(p.Dir, fmt.Sprintf("%020d.log", e.Segment)))
			if errors.Is(err, fs.ErrNotExist) { // retention has deleted it
				continue
			}
			must(n.t, err)
			_, err = segment.WriteAt(make([]byte, len(e.Batches)), e.Position)
			must(n.t, errors.Join(err, segment.Close()))
		}
	}
}
