package streams

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
)

// Builder assembles a topology, like StreamsBuilder in Java. Operators do not return errors; Build
// reports all of them, each with the caller's file and line.
type Builder struct {
	nodes            []*node
	names            map[string]bool // of the nodes
	stores           map[string]*storeSpec
	topics           map[string]*node // source node by topic
	joinRepartitions map[*node]any    // by node, the repartitioned Stream that its joins share
	nextNameIndex    int              // the number in the next generated name
	generated        map[string]bool  // the numbered default names, such as KSTREAM-MAP-0000000001
	defaultJSON      bool
	recordTypes      []reflect.Type // of the keys and values of all streams and tables
	errs             []error
	deferred         []deferredStep
	position         string // "file:line: " of the deferred step that is running
}

// NewBuilder returns an empty Builder.
func NewBuilder() *Builder {
	return &Builder{
		names:            make(map[string]bool),
		stores:           make(map[string]*storeSpec),
		topics:           make(map[string]*node),
		joinRepartitions: make(map[*node]any),
		generated:        make(map[string]bool),
	}
}

// UseJSON makes JSON the default serde, in operators added after this call, for types that have no
// built-in serde, and for int. It returns b.
func (b *Builder) UseJSON() *Builder {
	b.defaultJSON = true
	return b
}

// Build returns the topology, or all errors recorded while operators were added.
func (b *Builder) Build() (*Topology, error) {
	b.runDeferredSteps()
	if len(b.errs) > 0 {
		return nil, errors.Join(b.errs...)
	}
	if !slices.ContainsFunc(b.nodes, func(n *node) bool { return n.kind == sourceNode && !n.global }) {
		return nil, errors.New("topology has no source: add one with Source")
	}
	// A task processes its inputs in timestamp order, so a table's update waits for the earlier
	// records that a join or a processor looks up in it. That is slow if they have yet to return
	// through a repartition topic. Such a join instead reads a view that hides the later updates.
	b.addDelayedViews()
	// Reject the operators whose results would depend on when rows with a time to live are deleted.
	b.planExpiry()
	// Reject the reads of suppressed or expiring tables whose results would depend on timing.
	b.checkLookups()
	// An operator may receive a stream both directly and through a repartition topic. Each direct
	// record would then wait a commit for the repartitioned results of the earlier ones. So the
	// direct input gets a topic too, a detour. The task writes both topics without waiting, and
	// merges them by timestamp when it reads them back.
	b.addDetours()
	b.explainTurns()
	b.checkSorts()
	if len(b.errs) > 0 {
		return nil, errors.Join(b.errs...)
	}
	t := newTopology(b.nodes, b.generated)
	// A repartition topic takes the partitioner of the topics that it is joined with.
	if err := t.resolvePartitioners(); err != nil {
		return nil, err
	}
	return t, nil
}

// deferredStep is a part of an operator's construction that depends on later calls.
type deferredStep struct {
	position string // of the operator in the caller's source
	run      func()
}

// deferUntilBuild makes Build call run. Its errors get the file and line of the operator that is
// being added now.
func (b *Builder) deferUntilBuild(run func()) {
	b.deferred = append(b.deferred, deferredStep{callerPosition(), run})
}

// runDeferredSteps keeps the steps, because Build may be called again. A step must therefore be
// idempotent. It must not defer another.
func (b *Builder) runDeferredSteps() {
	for _, step := range b.deferred {
		b.position = step.position
		step.run()
	}
	b.position = ""
}

// addError records a build error, prefixed with the caller's position. Duplicates are ignored.
func (b *Builder) addError(format string, args ...any) {
	buildErr := fmt.Errorf("%s%w", cmp.Or(b.position, callerPosition()), fmt.Errorf(format, args...))
	if !slices.ContainsFunc(b.errs, func(err error) bool { return err.Error() == buildErr.Error() }) {
		b.errs = append(b.errs, buildErr)
	}
}

// callerPosition returns "file:line: " for the first caller outside this package.
func callerPosition() string {
	const pkgPrefix = "github.com/moldau/moldau/streams."
	var callers [16]uintptr
	const skipped = 2 // runtime.Callers and this function
	frames := runtime.CallersFrames(callers[:runtime.Callers(skipped, callers[:])])
	for {
		f, more := frames.Next()
		if !strings.HasPrefix(f.Function, pkgPrefix) || strings.HasSuffix(f.File, "_test.go") {
			return fmt.Sprintf("%s:%d: ", filepath.Base(f.File), f.Line)
		}
		if !more {
			return ""
		}
	}
}
