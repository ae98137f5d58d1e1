package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
)

// bootName is the file of a log directory that lists the lives of the operating system whose writes may not all be synced. It is
// there while a broker runs, and stays after it: a start that finds another life than its own knows that the page cache was lost.
const (
	bootName    = "moldau.boot"
	bootVersion = "version: 0"
	bootKey     = "boot: "
	unknownBoot = "unknown"
)

// BeginBoot notes that a broker begins to write in the life boot of the operating system, and returns how the last one ended. It
// comes before anything is written. trusted says that nothing unsynced is there: the directory is new, or the last stop was
// clean. The lives before stay on the list until ForgetEarlierBoots, so that a crash in the midst of a recovery leaves them known.
func (d *Directory) BeginBoot(boot string, trusted bool) (ShutdownKind, error) {
	if boot == "" {
		boot = unknownBoot
	}
	before, err := d.readBoots()
	if err != nil {
		return ShutdownUnknown, err
	}
	var after []string
	if !trusted {
		after = before
		if len(before) == 0 {
			after = []string{unknownBoot}
		}
	}
	kind := classifyShutdown(after, boot)
	if !slices.Contains(after, boot) {
		after = append(slices.Clone(after), boot)
	}
	if slices.Equal(before, after) {
		return kind, nil
	}
	return kind, d.writeBoots(after)
}

// ForgetEarlierBoots notes that every log which an earlier life has written has been recovered.
func (d *Directory) ForgetEarlierBoots(boot string) error {
	if boot == "" {
		boot = unknownBoot
	}
	if before, err := d.readBoots(); err != nil || slices.Equal(before, []string{boot}) {
		return err
	}
	return d.writeBoots([]string{boot})
}

// classifyShutdown tells what lies between the lives in which something was written and the present one.
func classifyShutdown(boots []string, current string) ShutdownKind {
	switch {
	case slices.Contains(boots, unknownBoot) || current == unknownBoot:
		return ShutdownUnknown
	case slices.ContainsFunc(boots, func(l string) bool { return l != current }):
		return ShutdownRebooted
	}
	return ShutdownKilled
}

// readBoots reads the list; an absent file is empty, and what it cannot read is a life that is not known.
func (d *Directory) readBoots() ([]string, error) { return readBoots(d.fsys, d.path) }

func readBoots(fsys env.FS, dir string) ([]string, error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, bootName), 1<<16)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s of %s: %w", bootName, dir, err)
	}
	return parseBoots(string(b)), nil
}

// LastShutdownKind tells how the last life of the log directory dir ended, where that was not clean, as a start in the life boot of the
// operating system would see it.
func LastShutdownKind(fsys env.FS, dir, boot string) ShutdownKind {
	boots, err := readBoots(fsys, dir)
	if err != nil || len(boots) == 0 || boot == "" {
		return ShutdownUnknown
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
