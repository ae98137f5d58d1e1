package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// EpochName is the file of a log directory that holds the broker epoch of the running broker.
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

// WriteBrokerEpoch durably records that a broker of the given epoch uses the directory. A negative
// epoch removes the record, which a power loss may undo. fsys is a parameter so that the caller can
// bypass a wrapper that rejects all operations after a failure.
func (d *Directory) WriteBrokerEpoch(fsys env.FS, epoch ident.BrokerEpoch) error {
	if epoch >= 0 {
		return env.WriteFile(fsys, d.path, EpochName, fmt.Appendf(nil, epochFormat, epoch))
	}
	if err := fsys.Remove(filepath.Join(d.path, EpochName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
