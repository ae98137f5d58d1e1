package partition

import "slices"

// PendingCommits lets a series of appends, such as those of one request, share a commit of each journal. The first
// would otherwise start a commit by itself, and the others would have to wait for the next.
//
// The owner must call one of its methods after its last append, also if that has failed, and before it blocks.
// The zero value is ready to use.
type PendingCommits struct{ writers []*JournalWriter }

// add notes that w has queued a log. Without a PendingCommits, the commit starts at once.
func (c *PendingCommits) add(w *JournalWriter) {
	switch {
	case c == nil:
		w.start()
	case !slices.Contains(c.writers, w):
		c.writers = append(c.writers, w)
	}
}

// Start starts the commits, and does not block.
func (c *PendingCommits) Start() { c.finish((*JournalWriter).start) }

// Perform is Start, but commits on the calling goroutine if the disk is quick and the journal is idle. That saves
// waking two threads. The caller must hold no lock.
func (c *PendingCommits) Perform() { c.finish((*JournalWriter).perform) }

// PerformIfAlone is Perform if the caller seems to be the only writer, and otherwise Start.
func (c *PendingCommits) PerformIfAlone() {
	c.finish(func(w *JournalWriter) {
		if w.gather.isAlone() {
			w.perform()
		} else {
			w.start()
		}
	})
}

func (c *PendingCommits) finish(commit func(*JournalWriter)) {
	for _, w := range c.writers {
		commit(w)
	}
	c.writers = c.writers[:0]
}
