package restproxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// streamIdleMax is how long a stream may take to send its next record.
	streamIdleMax = 5 * time.Minute
	// streamBatchBytes limits the records that are read while the previous ones are being written.
	streamBatchBytes = 1 << 20
	// streamBufferBytes is what a stream may buffer while it is idle. A larger record has transferTimeout
	// to arrive, like any body, and its buffer is freed afterwards.
	streamBufferBytes = 64 << 10
)

// newSplitter returns a decoder that only finds the ends of values, so that a repeated name or invalid
// UTF-8 fails one record and not all.
func newSplitter(r io.Reader) *jsontext.Decoder {
	return jsontext.NewDecoder(r, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

var errNoRecord = badRequest("the body has no record")

// splitEntries returns the values of a body. They refer to its memory.
func splitEntries(body []byte) (entries []v3Entry, err error) {
	d := newSplitter(bytes.NewBuffer(body))
	for {
		text, err := d.ReadValue()
		switch {
		case err == io.EOF && len(entries) == 0:
			return nil, errNoRecord
		case err == io.EOF:
			return entries, nil
		case err != nil:
			return nil, syntaxError(err)
		case len(entries) == recordsMax:
			return nil, errorf(codeTooLarge, "the body has more than %d records", recordsMax)
		}
		end := int(d.InputOffset())
		entries = append(entries, v3Entry{text: body[end-len(text) : end]})
	}
}

// produceStream serves a v3 request of unknown length, whose client may wait for the result of one record
// before it sends the next. The status is that of the records which have arrived when it is sent. After an
// error that concerns no single record, the last line is that error, and the rest is not written.
func (rq *request) produceStream() error {
	conn := http.NewResponseController(rq.w)
	_ = conn.EnableFullDuplex() // HTTP/2 has it anyway
	// The rest of a body that was abandoned must not be taken for the next request.
	rq.w.Header().Set("Connection", "close")
	s := startRecordStream(rq)
	defer s.stop()
	for isFirst := true; ; isFirst = false {
		lines, failure, err := rq.produceArrived(s, isFirst)
		switch {
		case isFirst && err == io.EOF:
			return errNoRecord
		case isFirst && err != nil:
			return err
		case isFirst:
			rq.writeHeader(rq.statusAfter(failure), mediaJSON)
		case err == io.EOF:
			return nil
		case err != nil:
			line := append(appendJSON(nil, rq.explain(err)), "\r\n"...)
			_ = rq.send(line) // an error means that the client has gone
			return nil
		}
		if rq.send(lines) != nil {
			return nil
		}
		rq.freeMemory()
	}
}

// produceArrived waits for records, and writes all that have arrived.
func (rq *request) produceArrived(s *recordStream, isFirst bool) (lines []byte, failure *apiError, err error) {
	entries, size, err := s.take()
	if err != nil {
		return nil, nil, err
	}
	if !isFirst { // a stream that exceeds its quota is slowed down, and not ended
		if err := rq.proxy.limits.awaitQuota(rq.ctx, quotaKey{rq.user, producing}, streamIdleMax); err != nil {
			return nil, nil, err
		}
	}
	// A stream can outlast the credentials and the ACLs with which it began.
	if err := cmp.Or(rq.checkLogin(), rq.authorizeWrite()); err != nil {
		return nil, nil, err
	}
	// The memory is for the text, its values and their batches.
	if err := rq.reserveTotal(bodyCopies * size); err != nil {
		return nil, nil, err
	}
	lines, failure, err = rq.produceEntries(entries)
	if err == nil {
		// Only the response remains in memory, which is usually less. If it is more and that is
		// refused, the old reservation stays, because the records are already written.
		_ = rq.reserveTotal(len(lines))
	}
	return lines, failure, err
}

// recordStream reads the values of a body in the background.
type recordStream struct {
	rq      *request
	reading sync.WaitGroup
	// The reader runs beside the request, so it reserves memory in the name of two empty requests:
	// one for the decoder's buffer, and one for the values in mu.entries. Their reservations are
	// guarded by the lock of the proxy's limits.
	bufferMemory, queueMemory *request

	decoder *jsontext.Decoder
	start   int64  // the offset in the body at which the decoder has begun
	unread  []byte // what the previous decoder has left
	read    int64  // bytes that the decoder has got
	largest int    // the most bytes that the decoder has had to buffer

	changed *sync.Cond
	mu      struct {
		sync.Mutex
		entries []v3Entry
		bytes   int
		err     error // follows the entries
	}
}

func startRecordStream(rq *request) *recordStream {
	s := &recordStream{
		rq:           rq,
		bufferMemory: &request{proxy: rq.proxy, login: rq.login},
		queueMemory:  &request{proxy: rq.proxy, login: rq.login},
	}
	s.changed = sync.NewCond(&s.mu)
	s.decoder = newSplitter(s)
	s.reading.Go(func() {
		stopWatching := context.AfterFunc(rq.ctx, func() { s.fail(rq.ctx.Err()) })
		defer stopWatching()
		s.fail(s.readValues())
	})
	return s
}

func (s *recordStream) readValues() error {
	for {
		if err := s.extendDeadline(streamIdleMax); err != nil {
			return err
		}
		text, err := s.decoder.ReadValue()
		if e, ok := errors.AsType[*apiError](err); ok {
			return e
		}
		if err == io.EOF {
			return err
		}
		if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			e.ByteOffset += s.start
		}
		if err != nil {
			return syntaxError(err)
		}
		if err := s.add(text.Clone()); err != nil {
			return err
		}
		if s.largest > streamBufferBytes {
			s.replaceDecoder()
		}
	}
}

// extendDeadline gives the following reads the time d. It fails if the stream has ended, because it
// may then have overwritten the deadline with which stop interrupts the reader.
func (s *recordStream) extendDeadline(d time.Duration) error {
	s.setDeadline(time.Now().Add(d))
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// replaceDecoder frees the buffer of a large value.
func (s *recordStream) replaceDecoder() {
	s.start += s.decoder.InputOffset()
	s.unread = slices.Concat(s.decoder.UnreadBuffer(), s.unread)
	s.decoder = newSplitter(s)
	s.read = 0
	s.largest = 0
}

// Read implements io.Reader for the decoder, which buffers a whole value and never shrinks its buffer.
func (s *recordStream) Read(b []byte) (n int, err error) {
	buffered := int(s.read - s.decoder.InputOffset())
	if buffered > bodyBytesMax {
		return 0, errorf(codeTooLarge, "a record exceeds %d bytes", bodyBytesMax)
	}
	if s.largest <= streamBufferBytes && buffered > streamBufferBytes {
		if err := s.extendDeadline(transferTimeout); err != nil {
			return 0, err
		}
	}
	s.largest = max(s.largest, buffered)
	if err := s.bufferMemory.reserveTotal(bodyCopies * s.largest); err != nil {
		return 0, err
	}
	if len(s.unread) > 0 {
		n = copy(b, s.unread)
		s.unread = s.unread[n:]
	} else {
		n, err = s.rq.r.Body.Read(b[:min(len(b), streamBufferBytes)]) // this limits s.unread
	}
	s.read += int64(n)
	return n, err
}

// add waits until there is room for another value.
func (s *recordStream) add(text jsontext.Value) error {
	s.mu.Lock()
	queued := s.mu.bytes
	s.mu.Unlock()
	if err := s.queueMemory.reserveTotal(queued + len(text) + recordOverhead); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.entries = append(s.mu.entries, v3Entry{text: text})
	s.mu.bytes += len(text) + recordOverhead
	s.changed.Broadcast()
	for s.mu.bytes >= streamBatchBytes && s.mu.err == nil {
		s.changed.Wait()
	}
	return nil
}

// take waits for values, and returns them with their size. After the last one it returns io.EOF.
func (s *recordStream) take() (entries []v3Entry, size int, err error) {
	// The caller reserves the memory of the values from here on. This may also free what add has
	// just reserved for the next value, which is then not counted until the following add or take.
	defer s.queueMemory.freeMemory()
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.mu.entries) == 0 && s.mu.err == nil {
		s.changed.Wait()
	}
	if len(s.mu.entries) == 0 {
		return nil, 0, s.mu.err
	}
	entries, size = s.mu.entries, s.mu.bytes
	s.mu.entries = nil
	s.mu.bytes = 0
	s.changed.Broadcast()
	return entries, size, nil
}

func (s *recordStream) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err == nil {
		s.mu.err = err
	}
	s.changed.Broadcast()
}

// stop interrupts the reader and waits for it, because a body must not be read after its handler returns.
func (s *recordStream) stop() {
	s.fail(context.Canceled)
	s.setDeadline(time.Unix(1, 0)) // a deadline in the past ends a blocked read
	s.reading.Wait()
	s.rq.proxy.limits.remove(s.bufferMemory)
	s.rq.proxy.limits.remove(s.queueMemory)
}

func (s *recordStream) setDeadline(t time.Time) {
	_ = http.NewResponseController(s.rq.w).SetReadDeadline(t) // a closed connection fails the next read
}
