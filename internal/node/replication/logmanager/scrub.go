package logmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const (
	// minScrubInterval is the minimum time between the starts of two rounds, so that a small
	// directory is not reread continuously.
	minScrubInterval = 24 * time.Hour
	// scrubChunkBytes is the number of bytes read between throttling sleeps.
	scrubChunkBytes = 256 << 10
	// scrubSegmentCost is the number of bytes that each segment adds to the throttle, so that many
	// small logs do not cause a burst of reads.
	scrubSegmentCost = 32 << 10
	// scrubSaveInterval is the minimum time between periodic saves of the scrub position.
	scrubSaveInterval = time.Minute
	// scrubFileName is the file in a log directory that stores the scrub position.
	scrubFileName = "moldau.scrub"
	scrubVersion  = "version: 0" // its first line
	// maxScrubFindings bounds the findings kept per directory. Further corruption is logged, and a
	// later round finds it again.
	maxScrubFindings = 1000
)

// scrubber repeatedly reads the segments of one log directory at a low rate and verifies
// every batch. It detects silent disk corruption while a good copy may still exist. A finding does
// not take the partition offline.
type scrubber struct {
	lm        *Manager
	dir       *logDir
	rate      int64 // bytes per second
	bytesRead atomic.Int64

	mu struct {
		sync.Mutex
		findings []scrubFinding
	}

	pending  int64 // bytes read since the last sleep
	lastSave time.Time
	// findingsChanged makes the round save after its current segment. The recheck at startup does
	// not save, which would drop the segments that it has not reached.
	findingsChanged bool
}

// scrubFinding is corruption that the scrubber has found.
type scrubFinding struct {
	partition  *partition.Partition
	base       moldau.Offset // base offset of the segment
	corruption commitlog.Corruption
}

// scrubPosition identifies the next segment to scrub: the partition's first segment with a base
// offset of at least base.
type scrubPosition struct {
	partition moldau.TopicPartition
	base      moldau.Offset
}

func (p scrubPosition) compare(q scrubPosition) int {
	return cmp.Or(cmp.Compare(p.partition.Topic, q.partition.Topic),
		cmp.Compare(p.partition.Partition, q.partition.Partition), cmp.Compare(p.base, q.base))
}

// run first rechecks the segments that an earlier run found corrupt, and then scrubs in rounds
// until ctx is done.
func (s *scrubber) run(ctx context.Context) {
	position, corrupt := s.load()
	for _, segment := range corrupt {
		for _, p := range s.partitionsFrom(scrubPosition{partition: segment.partition}) {
			if p.Name == segment.partition {
				// This is not throttled, because consumers get corrupt data until it is found.
				s.scrubSegment(ctx, p, segment.base, s.countRead)
			}
		}
	}
	for ctx.Err() == nil {
		start := s.lm.env.Clock.Now()
		s.runRound(ctx, position)
		position = scrubPosition{}
		if ctx.Err() == nil {
			s.save(position)
			// The sleep fails only if ctx is done.
			_ = env.Sleep(ctx, s.lm.env.Clock, minScrubInterval-s.lm.env.Clock.Now().Sub(start))
		}
	}
}

// partitionsFrom returns the directory's partitions at or after from, in order.
func (s *scrubber) partitionsFrom(from scrubPosition) []*partition.Partition {
	all := slices.DeleteFunc(s.lm.partitions.All(), func(p *partition.Partition) bool {
		return p.LogDir() != s.dir.handle || scrubPosition{partition: p.Name, base: from.base}.compare(from) < 0
	})
	slices.SortFunc(all, func(a, b *partition.Partition) int {
		return scrubPosition{partition: a.Name, base: 0}.compare(scrubPosition{partition: b.Name, base: 0})
	})
	return all
}

// runRound scrubs every segment at or after from.
func (s *scrubber) runRound(ctx context.Context, from scrubPosition) {
	for _, p := range s.partitionsFrom(from) {
		base := moldau.Offset(0)
		if p.Name == from.partition {
			base = from.base
		}
		for ctx.Err() == nil {
			next, ok := s.scrubSegment(ctx, p, base, s.throttleRead)
			if !ok {
				break
			}
			base = next
			s.pending += scrubSegmentCost
			now := s.lm.env.Clock.Now()
			if s.findingsChanged || now.Sub(s.lastSave) >= scrubSaveInterval {
				s.lastSave = now
				s.findingsChanged = false
				s.save(scrubPosition{partition: p.Name, base: base})
			}
		}
	}
}

// scrubSegment verifies p's first segment at or after base and returns the base to continue
// from. ok is false if there is no such segment or the scrub was interrupted. onRead is called with
// the size of each read.
func (s *scrubber) scrubSegment(
	ctx context.Context,
	p *partition.Partition,
	base moldau.Offset,
	onRead func(context.Context, int64) error,
) (next moldau.Offset, ok bool) {
	select {
	case <-p.Loaded():
	case <-ctx.Done():
	}
	log := p.Log()
	if log == nil {
		return 0, false
	}
	isClosed := func() bool { return p.IsGone() || p.Log() != log } // deleted, replaced or moved
	read := func(n int64) error {
		if isClosed() {
			return commitlog.ErrClosed // the removal of its directory may be waiting for the file
		}
		return onRead(ctx, n)
	}
	res, ok, err := log.Scrub(&commitlog.Inspector{Read: read}, base)
	switch {
	case !ok || ctx.Err() != nil || isClosed():
		return 0, false
	case env.TooManyFiles(err): // that says nothing about the rest of the segment, which the next round reads
		if len(res.Corruptions) == 0 {
			return res.Base + 1, true
		}
	case err != nil: // treat a read error as corruption
		res.Corruptions = append(res.Corruptions, commitlog.Corruption{
			Offset: res.Base,
			File:   log.Dir(),
			Reason: err.Error(),
		})
	}
	s.recordFindings(p, res)
	// A replica with a fault is replaced with a copy of another one.
	if len(res.Corruptions) > 0 {
		p.ReportFault(&res.Corruptions[0])
	}
	return res.Base + 1, true
}

// countRead counts n bytes as read, without throttling.
func (s *scrubber) countRead(ctx context.Context, n int64) error {
	s.bytesRead.Add(n)
	return ctx.Err()
}

// throttleRead counts n bytes as read and sleeps as needed to keep to the configured rate.
func (s *scrubber) throttleRead(ctx context.Context, n int64) error {
	s.bytesRead.Add(n)
	s.pending += n
	if s.pending < scrubChunkBytes {
		return ctx.Err()
	}
	d := time.Duration(float64(s.pending) / float64(s.rate) * float64(time.Second))
	s.pending = 0
	return env.Sleep(ctx, s.lm.env.Clock, d)
}

// recordFindings replaces the findings for a segment and logs those that are new.
func (s *scrubber) recordFindings(p *partition.Partition, res commitlog.ScrubResult) {
	s.mu.Lock()
	var before []scrubFinding
	s.mu.findings = slices.DeleteFunc(s.mu.findings, func(f scrubFinding) bool {
		if f.partition == p && f.base == res.Base {
			before = append(before, f)
			return true
		}
		return false
	})
	for _, corruption := range res.Corruptions {
		if len(s.mu.findings) < maxScrubFindings {
			s.mu.findings = append(s.mu.findings, scrubFinding{p, res.Base, corruption})
		}
	}
	s.mu.Unlock()
	for _, corruption := range res.Corruptions {
		if !slices.ContainsFunc(before, func(f scrubFinding) bool { return f.corruption == corruption }) {
			s.lm.logger.Error("found corruption in a segment; consumers can read only up to it",
				"partition", p.Name.String(), "offset", int64(corruption.Offset),
				"file", corruption.File, "byte", corruption.Byte, "reason", corruption.Reason,
				"remedy", noRemedyIfReplicated+"stop the broker, then restore the file from a backup or run: "+
					"moldau log repair "+humanize.ShellWord(logDirOf(p, corruption)))
		}
	}
	if len(before) != len(res.Corruptions) {
		s.findingsChanged = true
	}
}

// logDirOf returns the directory of p's log, for use in a message.
func logDirOf(p *partition.Partition, corruption commitlog.Corruption) string {
	if strings.HasSuffix(corruption.File, ".log") {
		return filepath.Dir(corruption.File)
	}
	return filepath.Join(p.LogDir().Path, p.Name.String())
}

// currentFindings drops the findings for deleted segments and returns the rest.
func (s *scrubber) currentFindings() []scrubFinding {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.findings = slices.DeleteFunc(s.mu.findings, func(f scrubFinding) bool {
		l := f.partition.Log()
		if f.partition.IsGone() {
			return true
		}
		isAffected := func(info commitlog.SegmentInfo) bool { return info.Base == f.base }
		return l != nil && !slices.ContainsFunc(l.Segments(), isAffected)
	})
	return slices.Clone(s.mu.findings)
}

// save persists the scrub position and the list of corrupt segments. After a restart the scrubber
// rechecks those segments and then resumes at the position.
func (s *scrubber) save(position scrubPosition) {
	var corrupt []scrubPosition
	for _, f := range s.currentFindings() {
		if p := (scrubPosition{partition: f.partition.Name, base: f.base}); !slices.Contains(corrupt, p) {
			corrupt = append(corrupt, p)
		}
	}
	err := env.WriteFile(s.dir.fs, s.dir.path, scrubFileName, []byte(encodeScrubFile(position, corrupt)))
	if err != nil {
		s.lm.logger.Error("failed to save scrub position", "directory", s.dir.path, "error", err)
	}
}

// encodeScrubFile returns the content of moldau.scrub (docs/internals/format/directory.md).
func encodeScrubFile(position scrubPosition, corrupt []scrubPosition) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\nat: %s\n", scrubVersion, position)
	for _, p := range corrupt {
		fmt.Fprintf(&b, "damaged: %s\n", p)
	}
	return b.String()
}

func (p scrubPosition) String() string { return fmt.Sprintf("%s %d", p.partition, p.base) }

// load reads the state that save wrote. If the file is missing or unreadable, scrubbing starts from
// the beginning.
func (s *scrubber) load() (position scrubPosition, corrupt []scrubPosition) {
	const fileBytesMax = 1 << 20
	b, err := env.ReadFile(s.dir.fs, filepath.Join(s.dir.path, scrubFileName), fileBytesMax)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.lm.logger.Warn("failed to read scrub position; starting from the beginning",
			"directory", s.dir.path, "error", err)
	}
	version, rest, _ := strings.Cut(string(b), "\n")
	if version != scrubVersion {
		return scrubPosition{}, nil
	}
	for line := range strings.Lines(rest) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		p, ok := parseScrubPosition(value)
		switch {
		case !ok:
		case key == "at":
			position = p
		case key == "damaged":
			corrupt = append(corrupt, p)
		}
	}
	return position, corrupt
}

func parseScrubPosition(text string) (scrubPosition, bool) {
	name, base, _ := strings.Cut(text, " ")
	tp, err := ident.ParseTopicPartition(name)
	n, nerr := strconv.ParseInt(base, 10, 64)
	return scrubPosition{partition: tp, base: moldau.Offset(n)}, err == nil && nerr == nil
}

// startScrubbers starts one scrubber per log directory, unless scrubbing is disabled.
func (lm *Manager) startScrubbers() {
	if lm.config.ScrubBytesPerSecond == 0 {
		return
	}
	var all []*scrubber
	defer func() { lm.scrubbers.Store(&all) }()
	for _, d := range lm.dirs {
		s := &scrubber{lm: lm, dir: d, rate: lm.config.ScrubBytesPerSecond}
		all = append(all, s)
		lm.tasks.Go("scrub", s.run)
	}
}

// ScrubStatus holds the results of the background verification of segments since startup.
type ScrubStatus struct {
	Bytes       int64 // read
	Corruptions []Corruption
}

// ReasonByPartition returns the reason of one corruption for each partition that has any.
func (s ScrubStatus) ReasonByPartition() map[moldau.TopicPartition]string {
	reasons := make(map[moldau.TopicPartition]string)
	for _, c := range s.Corruptions {
		reasons[c.Partition] = c.Reason
	}
	return reasons
}

// Corruption is an unreadable range in a segment.
type Corruption struct {
	Partition moldau.TopicPartition
	Reason    string // includes the position
}

// ScrubStatus returns the results of all scrubbers.
func (lm *Manager) ScrubStatus() ScrubStatus {
	var all ScrubStatus
	scrubs := lm.scrubbers.Load()
	if scrubs == nil {
		return all
	}
	for _, scrub := range *scrubs {
		all.Bytes += scrub.bytesRead.Load()
		for _, f := range scrub.currentFindings() {
			all.Corruptions = append(all.Corruptions, Corruption{
				Partition: f.partition.Name,
				Reason: fmt.Sprintf("offset %d, %s at byte %d: %s",
					f.corruption.Offset, f.corruption.File, f.corruption.Byte, f.corruption.Reason),
			})
		}
	}
	return all
}
