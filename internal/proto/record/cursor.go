package record

import "fmt"

// cursorBytesMax bounds the decompressed size of a batch in a Cursor. It admits every batch that
// produce accepts, even after compaction has lengthened the timestamp delta of each record.
const cursorBytesMax = 3 * MaxDecompressedBytes

// Cursor walks the records of one batch at the pace of its caller, who may hold several at once to merge batches. The zero
// value stands at the end of an empty batch. It is reused from batch to batch.
type Cursor struct {
	batch Batch
	scan  scanner
	it    rawRecord
	at    int32  // number of the record that comes next
	plain []byte // decompressed
}

// Open puts the cursor before the first record of b, which is borrowed until the next Open, and decompresses it if need be.
// The CRC is not checked here.
func (c *Cursor) Open(codecs *Codecs, b Batch) error {
	payload := b.payload()
	if b.Codec() != Uncompressed {
		var err error
		if c.plain, err = codecs.Decompress(c.plain[:0], b.Codec(), payload, cursorBytesMax); err != nil {
			c.batch, c.at = nil, 0
			return fmt.Errorf("read %v: %w", b, err)
		}
		payload = c.plain
	}
	c.batch, c.at = b, 0
	c.scan = scanner{bytes: payload, headers: true}
	return nil
}

// Next reads the next record into r and reports whether there was one. What r points to is valid until Open, its headers
// until Next. An error ends the batch: what is left of it cannot be read.
func (c *Cursor) Next(r *Record) (bool, error) {
	if c.batch == nil || c.at == c.batch.Count() {
		return false, nil
	}
	if err := c.scan.next(&c.it); err != nil {
		err = fmt.Errorf("read %v: record %d: %w", c.batch, c.at, err)
		c.batch = nil
		return false, err
	}
	c.at++
	*r = c.batch.record(&c.it)
	return true, nil
}

// Keys appends the keys of all records that are left to dst, nil where there is none, and moves nothing. They are valid until Open. Where a
// record cannot be read it stops: Next tells.
func (c *Cursor) Keys(dst [][]byte) [][]byte {
	if c.batch == nil {
		return dst
	}
	scan := scanner{bytes: c.scan.bytes, at: c.scan.at}
	var it rawRecord
	for range c.batch.Count() - c.at {
		if scan.next(&it) != nil {
			break
		}
		dst = append(dst, it.key)
	}
	return dst
}
