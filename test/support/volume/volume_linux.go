package volume

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Device holds the properties that a volume keeps while it is mounted. Every device has a queue of 64 operations
// of up to 256 KiB.
type Device struct {
	// Overlaps lets the latencies of queued reads and writes overlap. The loop driver starts none during a flush.
	Overlaps bool
	// WritesThrough means that the device has no volatile write cache, and so gets no flushes.
	WritesThrough bool
	ReadAheadKiB  int
	DirtyBytesMax int64 // that the page cache holds for this device
}

// Limits slow a device down. The zero value does not.
type Limits struct {
	BytesPerSecond, IOPS float64       // of reads and writes together; both or neither must be set
	Burst                time.Duration // of unused capacity that the device saves up
	Latency              time.Duration // of each read, write and flush
	Hangs                bool          // reads and writes wait for other limits
}

// Volume is a mounted volume.
type Volume struct {
	dir      string
	requests *json.Encoder // to the image's server
	replies  *bufio.Reader
	undo     []func() error // the steps of Close, last one first
}

// Mount mounts a new volume without limits at an existing directory. The caller must close it, and the program
// must call [ServeIfAsked] when it starts.
func Mount(dir string, d Device) (*Volume, error) {
	v := &Volume{dir: dir}
	if err := v.mount(d); err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

func (v *Volume) mount(d Device) error {
	image, err := v.startServer()
	if err != nil {
		return err
	}
	directIO := "--direct-io=off"
	if d.Overlaps {
		directIO = "--direct-io=on"
	}
	device, err := run("losetup", "--find", "--show", directIO, image)
	if err != nil {
		return err
	}
	v.runAtClose("losetup", "--detach", device)
	if err := v.configure(device, d); err != nil {
		return err
	}
	if _, err := run("mkfs.ext4", "-q", "-E", "nodiscard,assume_storage_prezeroed=1", device); err != nil {
		return err
	}
	if _, err := run("mount", device, v.dir); err != nil {
		return err
	}
	v.runAtClose("umount", v.dir)
	v.undo = append(v.undo, func() error { return v.SetLimits(Limits{}) })
	return os.Remove(filepath.Join(v.dir, "lost+found")) // Apache Kafka takes it for a damaged partition
}

// startServer runs this program again to serve the image, and returns the image's path. A process that used a
// file system on its own image could not be killed.
func (v *Volume) startServer() (image string, err error) {
	imageDir, err := os.MkdirTemp("", "moldau-volume-")
	if err != nil {
		return "", err
	}
	v.undo = append(v.undo, func() error { return os.Remove(imageDir) })
	server := exec.Command(os.Args[0])
	// A waiting operation blocks a thread, and must not keep the others from running.
	server.Env = append(os.Environ(), imageDirEnv+"="+imageDir, "GOMAXPROCS=80")
	server.Stderr = os.Stderr
	requests, err1 := server.StdinPipe()
	replies, err2 := server.StdoutPipe()
	if err := errors.Join(err1, err2); err != nil {
		return "", err
	}
	if err := server.Start(); err != nil {
		return "", err
	}
	v.undo = append(v.undo, server.Wait, requests.Close)
	v.requests, v.replies = json.NewEncoder(requests), bufio.NewReader(replies)
	return filepath.Join(imageDir, imageName), v.SetLimits(Limits{}) // the reply shows that the image is served
}

func (v *Volume) configure(device string, d Device) error {
	cache := "write back"
	if d.WritesThrough {
		cache = "write through"
	}
	for name, value := range map[string]any{
		"queue/rotational":     0,
		"queue/max_sectors_kb": 256,
		"queue/nr_requests":    64,
		"queue/read_ahead_kb":  d.ReadAheadKiB,
		"queue/write_cache":    cache,
		"bdi/strict_limit":     1,
		"bdi/max_bytes":        d.DirtyBytesMax,
	} {
		path := filepath.Join("/sys/block", filepath.Base(device), name)
		before, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, fmt.Append(nil, value), 0); err != nil {
			return err
		}
		v.undo = append(v.undo, func() error {
			_ = os.WriteFile(path, before, 0) // for the device's next user, if it still applies
			return nil
		})
	}
	return nil
}

// SetLimits returns once the limits apply to new operations.
func (v *Volume) SetLimits(l Limits) error {
	if err := v.requests.Encode(l); err != nil {
		return fmt.Errorf("limit the volume %s: %w", v.dir, err)
	}
	if _, err := v.replies.ReadString('\n'); err != nil {
		return fmt.Errorf("limit the volume %s: %w", v.dir, err)
	}
	return nil
}

// Trim frees the memory of the files whose deletion has been synced.
func (v *Volume) Trim() error {
	_, err := run("fstrim", v.dir)
	return err
}

// Close unmounts the volume, on which no file may be open, and discards its content.
func (v *Volume) Close() (err error) {
	for _, undo := range slices.Backward(v.undo) {
		err = errors.Join(err, undo())
	}
	return err
}

func (v *Volume) runAtClose(program string, args ...string) {
	v.undo = append(v.undo, func() error {
		_, err := run(program, args...)
		return err
	})
}

func run(program string, args ...string) (string, error) {
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %v: %w: %s", program, args, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}
