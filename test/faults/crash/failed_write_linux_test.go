package crash

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

// TestFailedWritesLeaveThePageCache lets a disk fail the writeback of several logs. Linux keeps such pages
// as clean ones, so the next start would find nothing wrong unless the broker has dropped them.
func TestFailedWritesLeaveThePageCache(t *testing.T) {
	if testing.Short() {
		t.Skip("formats a disk")
	}
	const partitions = 4
	volume := subject.MountVolume(t, 128)
	dir := filepath.Join(mountThinDisk(t, volume), "data")
	b := subject.Start(t, dir)
	// The writes must be acknowledged before their writeback fails.
	topic := subject.CreateTopic(t, b.Address, partitions, "flush.messages=1000000", "flush.ms=2000")
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Address), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	produce := func(size int) {
		var records []*kgo.Record
		for p := range int32(partitions) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: bytes.Repeat([]byte("!"), size)})
		}
		if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	produce(1) // creates the files
	unix.Sync()
	filler := subject.FillVolume(t, volume)
	produce(500_000)
	poll.Every(10*time.Millisecond).Until(t, "the broker exits", func() bool { return !b.Alive() })
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}

	segments, err := filepath.Glob(filepath.Join(dir, topic+"-*", "*.log"))
	if err != nil || len(segments) != partitions {
		t.Fatalf("segments %q: %v", segments, err)
	}
	damaged := 0
	for _, path := range segments {
		cached, stored := readCachedAndStored(t, path)
		if !bytes.Equal(cached, stored) {
			t.Errorf("the page cache has bytes of %s that the disk has lost", path)
		}
		if bytes.Count(stored, []byte("!")) < 500_000 {
			damaged++
		}
	}
	if damaged == 0 {
		t.Error("no write has failed")
	}
}

// mountThinDisk mounts ext4 on a sparse file in volume. While the volume is full, writes to new blocks fail.
func mountThinDisk(t *testing.T, volume string) (dir string) {
	run := func(name string, args ...string) string {
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		t.Skipf("SKIPPED, failed writes are not tested: %v", err)
	}
	image := filepath.Join(volume, "image")
	run("truncate", "--size=1G", image)
	run("mkfs.ext4", "-q", "-O", "^has_journal", image) // a failure of the journal would stop the file system
	dir = t.TempDir()
	run("mount", "-o", "loop,errors=continue", image, dir)
	t.Cleanup(func() { run("umount", dir) })
	return dir
}

// readCachedAndStored returns what a program can read of a file now, and what it could after a reboot. A
// lost block reads as zeros or fails, depending on the kernel.
func readCachedAndStored(t *testing.T, path string) (cached, stored []byte) {
	read := func() []byte {
		content, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, unix.EIO) {
			t.Fatal(err)
		}
		return content
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cached = read()
	_ = f.Sync() // it may report the failure again
	if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	return cached, read()
}
