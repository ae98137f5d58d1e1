package partition

// PendingCommit lets a series of appends, such as those of one request, share a commit of the journal. The first
// would otherwise start a commit by itself, and the others would have to wait for the next.
//
// It has no effect on a node with several directories. The owner may get stuck on one disk there, and must hold up
// no commit and no request for another.
//
// The owner must call one of its methods after its last append, also if that has failed, and before it blocks.
// The zero value is ready to use.
type PendingCommit struct{ writer *JournalWriter }

// add notes that w has queued a log. Without a PendingCommit, the commit starts at once.
func (c *PendingCommit) add(w *JournalWriter) {
	if c == nil || !w.dir.IsOnly {
		w.start()
		return
	}
	c.writer = w
}

// Start starts the commit, and does not block.
func (c *PendingCommit) Start() {
	if w := c.take(); w != nil {
		w.start()
	}
}

// RunHere is Start, but commits on the calling goroutine if the disk is quick and the journal is idle. That saves
// waking two threads. The caller must hold no lock.
func (c *PendingCommit) RunHere() {
	if w := c.take(); w != nil {
		w.commitHere()
	}
}

// RunHereIfAlone is RunHere if the caller seems to be the only writer, and otherwise Start.
func (c *PendingCommit) RunHereIfAlone() {
	if c.writer != nil && c.writer.gather.isAlone() {
		c.RunHere()
	} else {
		c.Start()
	}
}

func (c *PendingCommit) take() *JournalWriter {
	w := c.writer
	c.writer = nil
	return w
}
