package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// bootName is the file in a log directory that lists the operating system boot IDs under which
// unsynced data may have been written. It outlives the broker process. If it lists a boot ID other
// than the current one, the page cache was lost.
const (
	bootName    = "moldau.boot"
	bootVersion = "version: 0"
	bootKey     = "boot: "
	unknownBoot = "unknown" // stands for a boot whose ID is not known
)

// BeginBoot records the current boot ID and returns the kind of the last shutdown. Call it before
// writing to any log. trusted means that the directory has no unsynced data: it is new, or the last
// shutdown was clean. No write can have been lost then, so the kind is ShutdownKilled if the boot
// ID is known. Unless trusted is set, earlier boot IDs stay listed until ForgetEarlierBoots, so
// that they survive a crash during recovery.
func (d *Directory) BeginBoot(boot string, trusted bool) (commitlog.ShutdownKind, error) {
	if boot == "" {
		boot = unknownBoot
	}
	saved, err := d.readBoots()
	if err != nil {
		return commitlog.ShutdownUnknown, err
	}
	var boots []string
	if !trusted {
		boots = saved
		if len(saved) == 0 {
			boots = []string{unknownBoot}
		}
	}
	kind := classifyShutdown(boots, boot)
	if !slices.Contains(boots, boot) {
		boots = append(slices.Clone(boots), boot)
	}
	if slices.Equal(saved, boots) {
		return kind, nil
	}
	return kind, d.writeBoots(boots)
}

// ForgetEarlierBoots removes all boot IDs but the current one. Call it after every log in the
// directory has been recovered.
func (d *Directory) ForgetEarlierBoots(boot string) error {
	if boot == "" {
		boot = unknownBoot
	}
	before, err := d.readBoots()
	if err != nil {
		return err
	}
	if slices.Equal(before, []string{boot}) {
		return nil
	}
	return d.writeBoots([]string{boot})
}

// classifyShutdown compares the boot IDs under which data was written with the current one.
// ShutdownKilled means that only the process died, so that the page cache survived.
func classifyShutdown(boots []string, current string) commitlog.ShutdownKind {
	switch {
	case slices.Contains(boots, unknownBoot) || current == unknownBoot:
		return commitlog.ShutdownUnknown
	case slices.ContainsFunc(boots, func(boot string) bool { return boot != current }):
		return commitlog.ShutdownRebooted
	}
	return commitlog.ShutdownKilled
}

// readBoots reads the list of boot IDs. A missing file is an empty list, and an unparsable entry
// becomes unknownBoot.
func (d *Directory) readBoots() ([]string, error) { return readBoots(d.fsys, d.path) }

func readBoots(fsys env.FS, dir string) ([]string, error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, bootName), 1<<16 /* max bytes */)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s of %s: %w", bootName, dir, err)
	}
	return parseBoots(string(b)), nil
}

// LastShutdownKind returns the kind of unclean shutdown that a broker starting under the given boot
// ID would assume for the log directory dir.
func LastShutdownKind(fsys env.FS, dir, boot string) commitlog.ShutdownKind {
	boots, err := readBoots(fsys, dir)
	if err != nil || len(boots) == 0 || boot == "" {
		return commitlog.ShutdownUnknown
	}
	return classifyShutdown(boots, boot)
}

func parseBoots(text string) (boots []string) {
	version, rest, _ := strings.Cut(text, "\n")
	if version != bootVersion {
		return []string{unknownBoot}
	}
	for line := range strings.Lines(rest) {
		boot, ok := strings.CutPrefix(strings.TrimSpace(line), bootKey)
		if !ok || boot == "" {
			boot = unknownBoot
		}
		boots = append(boots, boot)
	}
	return boots
}

func (d *Directory) writeBoots(boots []string) error {
	text := bootVersion + "\n"
	for _, boot := range boots {
		text += bootKey + boot + "\n"
	}
	if err := env.WriteFile(d.fsys, d.path, bootName, []byte(text)); err != nil {
		return fmt.Errorf("write %s of %s: %w", bootName, d.path, err)
	}
	return nil
}
