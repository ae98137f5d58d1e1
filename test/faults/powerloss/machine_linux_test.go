package powerloss

import (
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/moldau/moldau/test/support/subject"
)

// machine has a simulated disk that is mounted at dir. Its log directory "data" has a tiny journal.
type machine struct {
	t      *testing.T
	disk   *disk
	dir    string
	umount func() error
}

// newMachine must precede the start of the broker, which the test's end then kills before the unmount.
func newMachine(t *testing.T) *machine {
	m := &machine{t: t, disk: newDisk(), dir: t.TempDir()}
	m.mount()
	t.Cleanup(func() {
		if err := m.umount(); err != nil {
			t.Error(err)
		}
	})
	subject.WriteTinyJournal(t, filepath.Join(m.dir, "data"))
	return m
}

func (m *machine) mount() {
	m.t.Helper()
	umount, err := m.disk.mount(m.dir)
	if err != nil {
		m.t.Fatal(err)
	}
	m.umount = umount
}

// losePower discards the unsynced data of a broker that has been killed. The disk then has a random speed.
func (m *machine) losePower(mode lossMode, r *rand.Rand) {
	m.t.Helper()
	if err := m.umount(); err != nil {
		m.t.Fatal(err)
	}
	m.disk.losePower(mode, r)
	m.disk.speed = speed(r.IntN(int(numSpeeds)))
	m.mount()
}
