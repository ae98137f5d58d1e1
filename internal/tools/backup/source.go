package backup

import (
	"context"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/ident"
)

// source is what a backup copies: a running cluster or a stopped broker. The files of its logs do
// not change, except that a running broker appends to the last segment. It is safe for concurrent use.
type source interface {
	// snapshot returns what the backup must contain.
	snapshot() *snapshot
	// list returns the segment and snapshot files of l.
	list(ctx context.Context, l sourceLog) (backupctl.Listing, error)
	// read returns a piece of a file of l from byte position on. The piece is empty at the end of
	// the file. It may overwrite buf.
	read(ctx context.Context, l sourceLog, name string, position int64, buf []byte) ([]byte, error)
	// release tells the source that l will not be read again, and describes its corruption, if any.
	release(ctx context.Context, l sourceLog, corruption string)
	// currentMetadata returns the metadata as it is now.
	currentMetadata(ctx context.Context) (*metadata.Image, error)
	close()
}

// snapshot is the state of a source at one point in time.
type snapshot struct {
	clusterID string
	brokers   []int32 // ascending, not empty
	image     *metadata.Image
	logs      []sourceLog    // one for each partition in image
	member    *StoppedMember // nil unless the source is one stopped node of a larger cluster
}

// sourceLog is a partition of a snapshot. End is math.MaxInt64 for a stopped broker, so that all
// complete batches are copied.
type sourceLog struct {
	backupctl.Log // its ID and offsets, or why it cannot be copied
	name          moldau.TopicPartition
	// broker has the files. It is ident.NoBroker if no running broker has any to offer.
	broker ident.BrokerID
}

// interruptedError is a failure of the source after which a new snapshot may succeed.
type interruptedError struct{ error }

func (e *interruptedError) Unwrap() error { return e.error }

func isInterrupted(err error) bool {
	var interrupted *interruptedError
	return errors.As(err, &interrupted)
}

// sourceFile is an io.ReaderAt for one file of a source. It keeps the piece that it has read last.
type sourceFile struct {
	read func(position int64, buf []byte) ([]byte, error)
	// zeroFill makes the bytes after the end of the file read as zeros. It is for a reader that
	// reads ahead of the bytes that it needs, where the log may have been truncated.
	zeroFill bool
	piece    []byte
	position int64 // of piece
}

func (f *sourceFile) ReadAt(p []byte, position int64) (n int, err error) {
	for n < len(p) {
		at := position + int64(n)
		if at < f.position || at >= f.position+int64(len(f.piece)) {
			if f.piece, err = f.read(at, f.piece); err != nil {
				return n, err
			}
			f.position = at
			switch {
			case len(f.piece) == 0 && f.zeroFill:
				clear(p[n:])
				return len(p), nil
			case len(f.piece) == 0:
				return n, &interruptedError{errors.New("a segment became shorter during the copy")}
			}
		}
		n += copy(p[n:], f.piece[at-f.position:])
	}
	return n, nil
}
