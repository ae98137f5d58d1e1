package overload

import (
	"testing"
	"time"

	"github.com/moldau/moldau/test/support/volume"
)

const (
	// The rates of a disk, in bytes per second.
	hungRate  = 0
	smallRate = 20e6
	// operationBytesMin is the least that an operation costs, which makes 1,000 IOPS at smallRate.
	operationBytesMin = 20_000
	// burst is the unused capacity that a disk or a link saves up. It makes up for sleeps that end late.
	burst = 50 * time.Millisecond
)

// disk is ext4 on a device that serves a queue of 64 operations in order, like a cloud volume.
type disk struct {
	t      *testing.T
	dir    string
	volume *volume.Volume
}

func mountDisk(t *testing.T) *disk {
	dir := t.TempDir()
	v, err := volume.Mount(dir, volume.Device{
		ReadAheadKiB:  4096,      // as with Btrfs, or a server that is tuned for throughput
		DirtyBytesMax: 400 << 20, // as on a machine with 2 GiB
	})
	must(t, err)
	t.Cleanup(func() { must(t, v.Close()) })
	return &disk{t: t, dir: dir, volume: v}
}

// setRate limits the disk until the test ends.
func (d *disk) setRate(bytesPerSecond float64) {
	must(d.t, d.volume.SetLimits(volume.Limits{
		BytesPerSecond: bytesPerSecond,
		IOPS:           bytesPerSecond / operationBytesMin,
		Burst:          burst,
		Hangs:          bytesPerSecond == hungRate,
	}))
	d.t.Cleanup(func() { must(d.t, d.volume.SetLimits(volume.Limits{})) })
}
