package commitlog

import (
	"encoding/binary"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
)

func TestOpenReplacesAnUnreadableSnapshotOnlyIfItCanBeRebuilt(t *testing.T) {
	for name, test := range map[string]struct {
		base, at  moldau.Offset // of the only segment, and of the unreadable snapshot
		err, want error
	}{
		"first segment":       {base: 5, at: 5, err: syscall.EIO, want: syscall.EIO},
		"start of the log":    {base: 0, at: 0, err: syscall.EIO},
		"end of the log":      {base: 5, at: 6, err: syscall.EIO},
		"lack of descriptors": {base: 5, at: 6, err: syscall.EMFILE, want: syscall.EMFILE},
	} {
		t.Run(name, func(t *testing.T) {
			disk := memfs.New()
			write := func(file string, b []byte) {
				if err := env.WriteFile(disk, "/t-0", file, b); err != nil {
					t.Fatal(err)
				}
			}
			if err := disk.MkdirAll("/t-0"); err != nil {
				t.Fatal(err)
			}
			builder := record.NewBuilder(0)
			builder.Add(record.Record{Value: []byte("v")})
			batch, _ := builder.Build(nil)
			binary.BigEndian.PutUint64(batch, uint64(test.base))
			write(filePrefix(test.base)+logExt, batch)
			write(filePrefix(test.base)+snapshotExt, new(producerTable).encode())
			o := Options{FS: disk, Now: time.Now, Dir: "/t-0", Config: DefaultConfig()}
			l, err := Open(o)
			if err == nil {
				err = l.Close() // writes the snapshot at the end
			}
			if err != nil {
				t.Fatal(err)
			}

			snapshot := filePrefix(test.at) + snapshotExt
			wasRead := false
			disk.SetHook(func(op memfs.Op) error {
				if op.Kind == "read" && op.Name == "/t-0/"+snapshot {
					wasRead = true
					return test.err
				}
				return nil
			})
			o.Clean = test.at > test.base // otherwise the snapshot at the end is not read
			l, err = Open(o)
			if err == nil {
				defer l.Close()
			}
			if !wasRead || !errors.Is(err, test.want) {
				t.Fatalf("got %v, want %v; the snapshot was read: %v", err, test.want, wasRead)
			}
			if _, err := disk.Stat("/t-0/" + snapshot); test.want != nil && err != nil {
				t.Errorf("the snapshot is gone: %v", err)
			}
		})
	}
}

func TestOversizedSnapshotIsLost(t *testing.T) {
	disk := memfs.New()
	if err := env.WriteFile(disk, "/", "snapshot", make([]byte, 2)); err != nil {
		t.Fatal(err)
	}
	if _, err := env.ReadFile(disk, "/snapshot", 1 /* limit */); !isSnapshotLost(err) {
		t.Errorf("%v does not count as a lost snapshot", err)
	}
}
