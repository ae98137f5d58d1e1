package writes

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"github.com/moldau/moldau/bench/subject"
)

// The values of -disk.
const (
	localDisk      = "local"
	cachedVolume   = "volume"
	uncachedVolume = "volume-nocache"
)

// volumeDirtyBytesMax limits the dirty pages of each volume, as a machine with 8 GiB does.
const volumeDirtyBytesMax = 1600 << 20

// volume is a running test/support/volume/cloud.
type volume struct {
	program  *exec.Cmd
	commands io.WriteCloser
	replies  *bufio.Reader
}

// volumes are those of one cluster. A cluster on the local disk has none.
type volumes []*volume

// mountVolume mounts an emulated volume at dir. The caller must close it.
func (b *benchmark) mountVolume(dir string) (*volume, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("an emulated volume needs root")
	}
	if b.volumeProgram == "" {
		path, err := subject.Build(filepath.Join(b.dir, "bin", "volume"), "test" /* module */, "./support/volume/cloud")
		if err != nil {
			return nil, err
		}
		b.volumeProgram = path
	}
	program := exec.Command(b.volumeProgram, "-dir", dir, fmt.Sprint("-no-cache=", b.disk == uncachedVolume),
		fmt.Sprint("-dirty-bytes=", volumeDirtyBytesMax))
	program.Stderr = b.progress
	commands, err1 := program.StdinPipe()
	replies, err2 := program.StdoutPipe()
	if err := errors.Join(err1, err2, os.MkdirAll(dir, 0o755)); err != nil {
		return nil, err
	}
	if err := program.Start(); err != nil {
		return nil, err
	}
	v := &volume{program: program, commands: commands, replies: bufio.NewReader(replies)}
	if _, err := v.replies.ReadString('\n'); err != nil {
		return nil, fmt.Errorf("mount a volume at %s: %w", dir, errors.Join(err, volumes{v}.close()))
	}
	return v, nil
}

// do runs a command on each volume.
func (vs volumes) do(command string) error {
	for _, v := range vs {
		_, sendErr := fmt.Fprintln(v.commands, command)
		_, replyErr := v.replies.ReadString('\n')
		if err := errors.Join(sendErr, replyErr); err != nil {
			return fmt.Errorf("%s a volume: %w", command, err)
		}
	}
	return nil
}

func (vs volumes) close() (err error) {
	for _, v := range vs {
		err = errors.Join(err, v.commands.Close(), v.program.Wait())
	}
	return err
}

// hideDirtyPages returns a script in dir that runs Moldau as if the machine had no dirty pages. Moldau chooses how to
// sync by their number, but a node that has a volume of its own would not share its machine either.
func hideDirtyPages(binary, dir string) (string, error) {
	meminfo, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return "", err
	}
	binary, err = filepath.Abs(binary)
	if err != nil {
		return "", err
	}
	const text = `#!/bin/sh
exec unshare --mount sh -ec 'mount --bind "$0.meminfo" /proc/meminfo; exec "$0.binary" "$@"' "$0" "$@"
`
	script := filepath.Join(dir, "serve")
	return script, errors.Join(
		os.WriteFile(script+".meminfo", dirtyPageLines.ReplaceAll(meminfo, []byte("$1: 0 kB")), 0o644),
		os.Symlink(binary, script+".binary"),
		os.WriteFile(script, []byte(text), 0o755))
}

var dirtyPageLines = regexp.MustCompile(`(?m)^(Dirty|Writeback):.*`)
