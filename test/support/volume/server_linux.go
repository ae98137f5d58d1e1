package volume

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// imageDirEnv makes a program serve an image in that directory.
	imageDirEnv = "MOLDAU_VOLUME_IMAGE_DIR"
	imageName   = "image"
)

// ServeIfAsked serves an image and exits, if Mount has started this process. Otherwise it returns at once.
func ServeIfAsked() {
	dir := os.Getenv(imageDirEnv)
	if dir == "" {
		return
	}
	if err := serve(dir); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

// serve reads Limits from standard input until that ends, and confirms each with a line.
func serve(dir string) error {
	if err := prioritizeThreads(); err != nil {
		return err
	}
	file, err := newImage()
	if err != nil {
		return err
	}
	root := new(fs.Inode)
	_, err = fs.Mount(dir, root, &fs.Options{
		MountOptions: fuse.MountOptions{
			DirectMountStrict: true,
			AllowOther:        true,
			DisableSplice:     true,
			MaxWrite:          256 << 10,
			MaxBackground:     256,
			ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		},
		OnAdd: func(ctx context.Context) {
			root.AddChild(imageName, root.NewPersistentInode(ctx, file, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		return fmt.Errorf("mount a FUSE file system (needs root and /dev/fuse): %w", err)
	}
	requests := json.NewDecoder(os.Stdin)
	for {
		limits := new(Limits)
		if err := requests.Decode(limits); err != nil {
			return syscall.Unmount(dir, syscall.MNT_DETACH)
		}
		file.limits.Store(limits)
		fmt.Println("ok")
	}
}

// prioritizeThreads lets this process run before its users, because a real device does not wait for their CPU. Later
// threads inherit that.
func prioritizeThreads() error {
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		_ = unix.Setpriority(unix.PRIO_PROCESS, id, -15) // a container may forbid it
	}
	return err
}
