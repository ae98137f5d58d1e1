package server

import (
	"errors"
	"fmt"
	"io"
	"net"
)

const (
	// sendfileMin is the smallest region, in bytes, that is sent with sendfile. A smaller one is
	// cheaper to copy and write together with the surrounding bytes.
	sendfileMin = 32 << 10
	// gatherMax limits the region bytes that are copied into memory at a time, however large the
	// response is.
	gatherMax = 256 << 10
)

// errUnreadable marks a failure to send a region that is due to its file, not to the connection.
var errUnreadable = errors.New("unreadable file")

// read fills b with the bytes of the region that start at its byte at, and verifies them. Each byte must be read
// once, in order.
func (r Region) read(b []byte, at int) error {
	n, err := r.File.ReadAt(b, r.Pos+int64(at))
	if n == len(b) {
		return r.verify(b)
	}
	if err == nil || err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("%w: read %s at %d: %w", errUnreadable, r.File.Name(), r.Pos+int64(at), err)
}

// verify checks the next bytes of the region, if it has a Check.
func (r Region) verify(b []byte) error {
	if r.Check == nil {
		return nil
	}
	if err := r.Check.Verify(b); err != nil {
		return fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return nil
}

// readAndVerify checks a region that is then sent with sendfile. That copies its bytes once instead of twice.
func (r Region) readAndVerify() error {
	const pieceBytes = 128 << 10 // stays in the processor's cache
	b := buffers.get(min(r.Len, pieceBytes))
	defer buffers.put(b)
	for at := 0; at < r.Len; at += len(b) {
		if err := r.read(b[:min(len(b), r.Len-at)], at); err != nil {
			return err
		}
	}
	return nil
}

// reportIfUnreadable tells the region's owner if err is due to the file. It returns err.
func (r Region) reportIfUnreadable(err error) error {
	if errors.Is(err, errUnreadable) && r.Owner != nil {
		r.Owner.ReportCorruption(err)
	}
	return err
}

// writeBatch collects the buffers of one writev: slices of a Reply and copies of small regions.
type writeBatch struct {
	pieces net.Buffers
	copies [][]byte // the pieces that go back to the pool
	size   int      // bytes in copies
}

func (w *writeBatch) recycle() {
	for _, b := range w.copies {
		buffers.put(b)
	}
	clear(w.copies)
	clear(w.pieces)
	w.pieces = w.pieces[:0]
	w.copies = w.copies[:0]
	w.size = 0
}

// send writes a reply, using writev for bytes and small regions and sendfile for large regions. A
// partial write breaks the framing, so any error must close the connection.
func (c *conn) send(r *Reply) error {
	// Muting delays the connection's next request by the throttle time. It comes first, because the
	// client may send as soon as it has the response.
	c.mute(r.mute)
	if c.tls != nil {
		return c.sendEncrypted(r)
	}
	if len(r.splices) == 0 {
		return c.write(r.Buf)
	}
	batch := &r.batch
	defer batch.recycle()
	from := 0
	for _, splice := range r.splices {
		if splice.at > from {
			batch.pieces = append(batch.pieces, r.Buf[from:splice.at])
			from = splice.at
		}
		if err := c.sendRegion(batch, splice.region); err != nil {
			return splice.region.reportIfUnreadable(err)
		}
	}
	if from < len(r.Buf) {
		batch.pieces = append(batch.pieces, r.Buf[from:])
	}
	return c.writev(batch, false /* more */)
}

// sendRegion either flushes the batch and sends the region directly from its file or source, or
// copies the region into the batch.
func (c *conn) sendRegion(batch *writeBatch, region Region) error {
	if region.Source != nil { // the bytes are not in a local file, but come from tiered storage
		if err := c.writev(batch, true /* more */); err != nil {
			return err
		}
		return region.Source.Send(ContextUntil(c.closed), c.write)
	}
	if region.Len < sendfileMin || !c.canSendfile(region) {
		return c.copyRegion(batch, region)
	}
	if err := c.writev(batch, true /* more */); err != nil {
		return err
	}
	return c.sendFromFile(region, c.write, func(part Region) error {
		if part.Check != nil {
			if err := part.readAndVerify(); err != nil {
				return err
			}
			part.Check = nil
		}
		if err := c.sendfile(part); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		return c.copyRegion(batch, part)
	})
}

// copyRegion copies a region into the batch, which it writes whenever it is full.
func (c *conn) copyRegion(batch *writeBatch, region Region) error {
	for at := 0; at < region.Len; {
		b := buffers.get(min(region.Len-at, gatherMax))
		batch.copies = append(batch.copies, b)
		if err := region.read(b, at); err != nil {
			return err
		}
		batch.pieces = append(batch.pieces, b)
		batch.size += len(b)
		at += len(b)
		if batch.size >= gatherMax {
			if err := c.writev(batch, true /* more */); err != nil {
				return err
			}
		}
	}
	return nil
}

// writev writes and resets the batch. more indicates that further bytes of the same response
// follow immediately.
func (c *conn) writev(batch *writeBatch, more bool) error {
	if len(batch.pieces) == 0 {
		return nil
	}
	defer batch.recycle()
	if len(batch.pieces) == 1 && more {
		return c.writeMore(batch.pieces[0])
	}
	if len(batch.pieces) == 1 {
		return c.write(batch.pieces[0])
	}
	c.writeDeadline.arm(batch.size) // the base timeout covers the fields around the regions
	defer c.writeDeadline.disarm()
	pieces := batch.pieces // WriteTo consumes it
	_, err := pieces.WriteTo(c.nc)
	return err
}

// write sends b. The connection reaper closes the connection if the client stops reading.
func (c *conn) write(b []byte) error {
	c.writeDeadline.arm(len(b))
	defer c.writeDeadline.disarm()
	_, err := c.stream.Write(b)
	return err
}
