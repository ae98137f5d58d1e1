package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// EpochName is the file of a log directory that holds the broker epoch of the running broker. It is
// never synced, because it is trusted only while the page cache has survived, that is, until the
// machine reboots.
const EpochName = "moldau.epoch"

const epochFormat = "version: 0\nbroker.epoch: %d\n"

// ReadBrokerEpoch returns the epoch that WriteBrokerEpoch recorded, or -1 if the file is missing,
// incomplete or unreadable.
func (d *Directory) ReadBrokerEpoch() ident.BrokerEpoch {
	b, err := env.ReadFile(d.fsys, filepath.Join(d.path, EpochName), smallFileBytesMax)
	if err != nil {
		return -1
	}
	var epoch ident.BrokerEpoch
	_, err = fmt.Sscanf(string(b), epochFormat, &epoch)
	isComplete := err == nil && string(b) == fmt.Sprintf(epochFormat, epoch)
	if !isComplete {
		return -1
	}
	return epoch
}

// WriteBrokerEpoch records that the directory has all writes of the given broker epoch and of
// earlier ones. A negative epoch removes the record. fsys is a parameter so that the caller can
// bypass a wrapper that rejects all operations after a failure.
func (d *Directory) WriteBrokerEpoch(fsys env.FS, epoch ident.BrokerEpoch) error {
	path := filepath.Join(d.path, EpochName)
	if err := fsys.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if epoch < 0 {
		return nil
	}
	f, err := fsys.Create(path)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(fmt.Appendf(nil, epochFormat, epoch), 0)
	return errors.Join(err, f.Close())
}
