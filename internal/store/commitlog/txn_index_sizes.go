package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// txnSizesName is the file in which Flush and Close list the sizes of the transaction indexes. A
// segment without aborted transactions has no such index, so Open could not otherwise notice a lost
// one, and aborted records would appear committed.
//
// The file is not synced, and is ignored if it is unreadable. A wrong row can only cause an
// unnecessary rebuild.
const txnSizesName = "moldau.txnsizes"

// txnIndexSize is the size in bytes of a segment's transaction index. It applies only while the
// segment has logBytes, which a later append, truncation or compaction changes.
type txnIndexSize struct {
	base                 moldau.Offset
	logBytes, indexBytes int64
}

// refreshTxnIndexSizes saves the sizes for the sealed segments, if those have changed. Recovery
// does not scan them once they are flushed. A failed attempt only weakens a check. The next flush
// repeats it, except on a full disk, where the list is missing until the segments change again.
func (l *Log) refreshTxnIndexSizes() {
	if !l.txnSizesStale.Swap(false) { // a roll, a compaction or a recovery sets it
		return
	}
	v := l.view.Load()
	if err := l.saveTxnIndexSizes(v, len(v.segs)-1); err != nil {
		l.txnSizesStale.Store(true)
	}
}

// saveTxnIndexSizes replaces the list with the sizes for the first count segments of v, or removes
// it if none of them has a transaction index. A full disk is not an error.
func (l *Log) saveTxnIndexSizes(v *view, count int) error {
	var rows []txnIndexSize
	for i, s := range v.segs[:count] {
		n, err := s.txnIndexBytes()
		if err != nil {
			return err
		}
		if n > 0 {
			rows = append(rows, txnIndexSize{base: s.base, logBytes: v.bounds(i).pos, indexBytes: n})
		}
	}
	if len(rows) == 0 && !l.hasTxnSizes {
		return nil
	}
	name := filepath.Join(l.dir, txnSizesName)
	if err := l.fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	l.hasTxnSizes = len(rows) > 0
	if !l.hasTxnSizes {
		return nil
	}
	f, err := l.fsys.Create(name)
	if err == nil {
		_, err = f.WriteAt(encodeCheckpoint(len(rows), func(b []byte, i int) []byte {
			return fmt.Appendf(b, "%d %d %d", int64(rows[i].base), rows[i].logBytes, rows[i].indexBytes)
		}), 0)
		err = errors.Join(err, f.Close())
	}
	if env.NoSpace(err) {
		return nil
	}
	return err
}

// txnIndexBytes returns the size of the segment's transaction index without loading it.
func (s *segment) txnIndexBytes() (int64, error) {
	if list := s.aborted.Load(); list != nil {
		return int64(len(*list)) * abortedEntryLen, nil
	}
	info, err := s.fsys.Stat(s.path + txnExt)
	if errors.Is(err, fs.ErrNotExist) {
		// Open gives a segment without the file an empty list, so this one has lost it since. Any
		// positive saved size makes the next Open rebuild it.
		return abortedEntryLen, nil
	}
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// readTxnIndexSizes returns the saved sizes, by base offset.
func (l *Log) readTxnIndexSizes() (map[moldau.Offset]txnIndexSize, error) {
	sizes := make(map[moldau.Offset]txnIndexSize)
	err := ReadCheckpoint(l.fsys, l.dir, txnSizesName, 3 /* fields */, func(f []string) error {
		var n [3]int64
		for i := range n {
			var err error
			if n[i], err = strconv.ParseInt(f[i], 10, 64); err != nil {
				return err
			}
		}
		sizes[moldau.Offset(n[0])] = txnIndexSize{base: moldau.Offset(n[0]), logBytes: n[1], indexBytes: n[2]}
		return nil
	})
	return sizes, err
}

// invalidateShortTxnIndexes durably removes the offset index of each segment whose transaction
// index is shorter than its saved size. Recovery scans a segment without an offset index,
// and restores that file only after the rebuilt transaction indexes are durable, so the rebuild
// survives a crash.
func (r *recoverer) invalidateShortTxnIndexes() error {
	if !r.log.hasTxnSizes {
		return nil
	}
	sizes, err := r.log.readTxnIndexSizes()
	if err != nil {
		r.addNote("could not check the sizes of the transaction indexes: %v", err)
		return nil
	}
	for _, s := range r.segs {
		want, ok := sizes[s.base]
		if !ok || want.logBytes != s.size {
			continue
		}
		have, err := s.txnIndexBytes()
		if err != nil {
			return err
		}
		if have >= want.indexBytes {
			continue
		}
		r.addNote("rebuilding the transaction index of segment %d, which has %d of %d bytes",
			s.base, have, want.indexBytes)
		if err := r.log.fsys.Remove(s.path + indexExt); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := r.log.fsys.SyncDir(r.log.dir); err != nil {
			return err
		}
	}
	return nil
}
