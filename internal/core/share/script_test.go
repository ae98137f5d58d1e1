package share

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// TestScripts runs the data-driven tests in testdata; -rewrite updates their expected output. The
// input of a "new" directive, which starts afresh, or of a "run" directive lists these commands:
//
//	config KEY=VALUE…              set group configs; there is a dead-letter topic at first
//	produce N|KEY,KEY… OPTION…     append a batch; "-" is a null key; options: commit, abort, garbled,
//	                               batches=N, skew=DURATION (of the timestamp)
//	compact RANGE, hole N          remove records; leave out N offsets
//	trim OFFSET, truncate OFFSET   move the log start offset; shorten the log
//	save-log, restore-log          switch to the log of another replica
//	store START RANGE:STATE:COUNT… replace the stored state
//	load                           elect a leader, which loads the stored state
//	fetch MEMBER OPTION…           options: max=N, strict (record-limit mode), unsent, skip-below=OFFSET
//	send, cancel                   send the last acquisition; cancel it
//	ack MEMBER RANGE:TYPE,TYPE…    options: closing, no-renew, delay=DURATION, lock=DURATION
//	examine, purge END, locks      examine ahead, and print DelayWarning; Purge; print OldestLocks
//	close MEMBER, drop MEMBER      end a session
//	release-all N                  fetch and release until N deliveries are made or nothing is left
//	letters, letters-written       print the dead letters; confirm them
//	redrive OFFSET…
//	writes off|on                  hold back writes; by default one follows each command
//	wait DURATION, set-clock DURATION
//	stored, counts, stuck, held    print the stored state; print Counts; print Stuck; print Held
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var s *script
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				s = &script{
					now:     time.Unix(1_000_000_000, 0),
					configs: map[string]string{"errors.deadletterqueue.topic.name": "dlq.test"},
				}
			}
			s.t = t
			var out strings.Builder
			for command := range strings.SplitSeq(d.Input, "\n") {
				if result := s.run(strings.Fields(command)); result != "" {
					fmt.Fprintf(&out, "%s: %s\n", command, result)
				}
				s.write()
			}
			return out.String()
		})
	})
}

type script struct {
	t       *testing.T
	now     time.Time
	configs map[string]string

	log, savedLog testLog
	epoch         ident.LeaderEpoch
	stored        staterecord.ShareState
	holdsWrites   bool

	p             *Partition
	last          Acquisition
	isLastPending bool // it is sent after the next write
}

func (s *script) write() {
	if s.p == nil || s.holdsWrites {
		return
	}
	if state, ok := flush(s.now, s.p); ok {
		s.stored = state
	}
	if s.isLastPending {
		s.isLastPending = false
		s.p.Send(s.now, s.last)
	}
}

func (s *script) run(words []string) string {
	args := words[1:]
	switch words[0] {
	case "config":
		s.configure(args)
	case "load":
		s.epoch++
		s.p = Load(s.now, s.config(), s.stored, s.log.lead(s.epoch))
	case "store":
		s.store(args)
	case "writes":
		s.holdsWrites = args[0] == "off"
	case "wait":
		s.now = s.now.Add(s.duration(args[0]))
		s.p.ObserveLog(s.now, s.log.start, s.log.end)
	case "set-clock": // that of the next leader
		s.now = s.now.Add(s.duration(args[0]))
		s.p = nil
	case "stored":
		return formatState(s.now, s.stored)
	case "counts":
		s.p.ObserveLog(s.now, s.log.start, s.log.end)
		return fmt.Sprintf("%+v", s.p.Counts(s.now, s.log.end, s.log.end))
	case "produce", "compact", "hole", "trim", "truncate", "save-log", "restore-log":
		s.changeLog(words[0], args)
	default:
		return s.request(words[0], args)
	}
	return ""
}

func (s *script) changeLog(command string, args []string) {
	switch command {
	case "produce":
		s.produce(args)
	case "compact":
		s.log.compact(s.offsets(args[0]))
	case "hole":
		s.log.end += s.offset(args[0])
	case "trim":
		s.log.start = s.offset(args[0])
	case "truncate":
		s.log.truncate(s.offset(args[0]))
	case "save-log":
		s.savedLog.end = s.log.end
		s.savedLog.batches = slices.Clone(s.log.batches)
		s.savedLog.epochs = slices.Clone(s.log.epochs)
	case "restore-log":
		s.log.end = s.savedLog.end
		s.log.batches = s.savedLog.batches
		s.log.epochs = s.savedLog.epochs
	}
}

func (s *script) request(command string, args []string) string {
	switch command {
	case "fetch":
		return s.fetch(args)
	case "send":
		return fmt.Sprint(s.p.Send(s.now, s.last))
	case "examine":
		var sc Scan
		for s.p.NextExamination(s.now, &sc) && s.log.read(&sc, 1) {
			s.p.Examine(s.now, &sc)
		}
		return s.p.DelayWarning()
	case "purge":
		return fmt.Sprint(s.p.Purge(s.now, s.offset(args[0])))
	case "locks":
		return fmt.Sprint(s.p.OldestLocks(10))
	case "held":
		return fmt.Sprint(s.p.Held())
	case "stuck":
		return fmt.Sprint(s.p.Stuck())
	case "cancel":
		s.p.Cancel(s.now, s.last)
	case "ack":
		return s.acknowledge(args)
	case "close":
		s.p.CloseMember(s.now, Member(args[0][0]))
	case "drop":
		s.p.DropMember(s.now, Member(args[0][0]))
	case "release-all":
		return s.releaseAll(int(s.offset(args[0])))
	case "letters":
		return strings.ReplaceAll(fmt.Sprintf("%+v", s.p.DeadLetters()), " Failure:}", "}")
	case "letters-written":
		s.p.DeadLettersWritten(s.now, s.p.DeadLetters())
	case "redrive":
		return s.redrive(args)
	default:
		s.t.Fatalf("unknown command %q", command)
	}
	return ""
}

func (s *script) config() config.ShareDelivery {
	return config.ResolveShareDelivery(config.Layers{Resource: s.configs})
}

func (s *script) configure(args []string) {
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=")
		if _, ok := config.Lookup(config.ScopeGroup, key); !ok {
			s.t.Fatalf("unknown key %q", key)
		}
		s.configs[key] = value
	}
	if s.p != nil {
		s.p.Configure(s.now, s.config())
	}
}

func (s *script) store(args []string) {
	s.p = nil
	s.stored = staterecord.NewShareState(s.offset(args[0]))
	for _, arg := range args[1:] {
		parts := strings.Split(arg, ":")
		b := staterecord.StateBatch{DeliveryCount: int16(s.offset(parts[2]))}
		b.First, b.Last = s.offsets(parts[0])
		for b.State < staterecord.Archived && b.State.String() != parts[1] {
			b.State++
		}
		s.stored.Batches = append(s.stored.Batches, b)
	}
}

func (s *script) produce(args []string) {
	var keys [][]byte
	if n, err := strconv.Atoi(args[0]); err == nil {
		keys = make([][]byte, n)
	} else {
		for key := range strings.SplitSeq(args[0], ",") {
			keys = append(keys, []byte(key))
			if key == "-" {
				keys[len(keys)-1] = nil
			}
		}
	}
	timestamp := moldau.Timestamp(s.now.Add(s.duration(option(args, "skew", "0s"))).UnixMilli())
	for range s.offset(option(args, "batches", "1")) {
		if slices.Contains(args, "commit") || slices.Contains(args, "abort") {
			s.log.appendTransaction(timestamp, keys, slices.Contains(args, "commit"))
		} else {
			s.log.appendPlain(timestamp, keys)
		}
	}
	if slices.Contains(args, "garbled") {
		s.log.batches[len(s.log.batches)-1][record.HeaderLen] = 0x7f
	}
}

func (s *script) fetch(args []string) string {
	f := fetcher{
		member:     Member(args[0][0]),
		maxRecords: int32(s.offset(option(args, "max", "500"))),
		batchesMax: 100_000,
	}
	if slices.Contains(args, "strict") {
		f.mode = RecordLimit
	}
	f.scan.SkipBelow = s.offset(option(args, "skip-below", "0"))
	s.last = f.fetch(s.t, s.now, s.p, &s.log)
	if s.last.Records == 0 {
		return "nothing"
	}
	s.isLastPending = !slices.Contains(args, "unsent")
	var parts []string
	for _, r := range s.last.Ranges {
		parts = append(parts, fmt.Sprintf("%s#%d", formatRange(r.First, r.Last), r.DeliveryCount))
	}
	return strings.Join(parts, " ") + s.waits(s.last.Version)
}

// waits says whether a response is held back.
func (s *script) waits(v Version) string {
	if s.holdsWrites && !s.p.IsWritten(v) {
		return ", after the write"
	}
	return ""
}

func (s *script) acknowledge(args []string) string {
	a := Acknowledgements{
		MayRenew:   !slices.Contains(args, "no-renew"),
		IsClosing:  slices.Contains(args, "closing"),
		NeedsLocks: slices.Contains(args, "needs-locks"),
		Failure:    option(args, "failure", ""),
	}
	a.IsPostponement = slices.Contains(args, "postpone")
	a.Terms = LockTerms{Holder: args[0], Duration: s.duration(option(args, "lock", "0s"))}
	if delay := option(args, "delay", ""); delay != "" {
		a.ReleaseDelay = new(s.duration(delay))
	}
	names := []string{"gap", "accept", "release", "reject", "renew", "unknown"}
	for _, arg := range args[1:] {
		offsets, types, ok := strings.Cut(arg, ":")
		if !ok {
			continue
		}
		var b Acknowledgement
		b.First, b.Last = s.offsets(offsets)
		for name := range strings.FieldsFuncSeq(types, func(r rune) bool { return r == ',' }) {
			b.Types = append(b.Types, int8(slices.Index(names, name)))
		}
		a.Batches = append(a.Batches, b)
	}
	v, code := s.p.Acknowledge(s.now, Member(args[0][0]), a)
	if code != errcode.None {
		return code.String()
	}
	return "ok" + s.waits(v)
}

func (s *script) releaseAll(deliveries int) string {
	var results []string
	for range deliveries {
		results = append(results, s.fetch([]string{"a"}))
		if s.last.Records == 0 {
			break
		}
		for _, r := range s.last.Ranges {
			s.acknowledge([]string{"a", formatRange(r.First, r.Last) + ":release"})
		}
	}
	return strings.Join(results, ", ")
}

func (s *script) redrive(args []string) string {
	var offsets []moldau.Offset
	for _, arg := range args {
		first, last := s.offsets(arg)
		for offset := first; offset <= last; offset++ {
			offsets = append(offsets, offset)
		}
	}
	r := s.p.Redrive(s.now, offsets)
	return fmt.Sprintf("%d, %s%s", r.Count, []string{"done", "gone", "later"}[r.Stop], s.waits(r.Version))
}

func option(args []string, key, otherwise string) string {
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, key+"="); ok {
			return value
		}
	}
	return otherwise
}

func (s *script) offset(text string) moldau.Offset {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return moldau.Offset(n)
}

// offsets parses FIRST..LAST, or one offset.
func (s *script) offsets(text string) (first, last moldau.Offset) {
	from, to, isRange := strings.Cut(text, "..")
	if !isRange {
		to = from
	}
	return s.offset(from), s.offset(to)
}

func (s *script) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

func formatRange(first, last moldau.Offset) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d..%d", first, last)
}

func formatState(now time.Time, state staterecord.ShareState) string {
	text := fmt.Sprintf("start=%d complete=%d", state.Start, state.CompleteCount)
	for _, b := range slices.Concat(state.Redriven, state.Batches) {
		text += fmt.Sprintf(" %s:%v:%d", formatRange(b.First, b.Last), b.State, b.DeliveryCount)
		if b.AvailableAt != 0 {
			text += fmt.Sprintf("(in %v)", time.UnixMilli(int64(b.AvailableAt)).Sub(now))
		}
	}
	return text
}
