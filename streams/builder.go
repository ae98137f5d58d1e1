package streams

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// Builder gathers the operators of a topology. Mistakes are kept until Build, which tells them all with the line of each.
type Builder struct {
	nodes            []*node
	names            map[string]bool
	stores           map[string]*storeSpec
	topics           map[string]*node // that are read, with their sources
	joinRepartitions map[*node]any    // the Stream behind the topic by which a node's records come to joins
	nextNameIndex    int
	generated        map[string]bool // the names that number has made
	defaultJSON      bool
	errs             []error
}

// NewBuilder begins a topology.
func NewBuilder() *Builder {
	return &Builder{names: make(map[string]bool), stores: make(map[string]*storeSpec), topics: make(map[string]*node), joinRepartitions: make(map[*node]any), generated: make(map[string]bool)}
}

// UseJSON has types without a serde of their own written as JSON, where none is named from here on. It returns b.
func (b *Builder) UseJSON() *Builder {
	b.defaultJSON = true
	return b
}

// Build ends the topology.
func (b *Builder) Build() (*Topology, error) {
	if len(b.errs) > 0 {
		return nil, errors.Join(b.errs...)
	}
	if !slices.ContainsFunc(b.nodes, func(n *node) bool { return n.kind == sourceNode && !n.global }) {
		return nil, errors.New("the topology reads no topic: begin with Source")
	}
	return newTopology(b.nodes, b.generated), nil
}

// addError keeps a mistake, with the line outside of this package where it was made, once.
func (b *Builder) addError(format string, args ...any) {
	const pkgPrefix = "github.com/moldau/moldau/streams."
	var callers [16]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	position := ""
	for {
		f, more := frames.Next()
		if !strings.HasPrefix(f.Function, pkgPrefix) || strings.HasSuffix(f.File, "_test.go") {
			position = fmt.Sprintf("%s:%d: ", filepath.Base(f.File), f.Line)
			break
		}
		if !more {
			break
		}
	}
	buildErr := fmt.Errorf(position+format, args...)
	if !slices.ContainsFunc(b.errs, func(err error) bool { return err.Error() == buildErr.Error() }) {
		b.errs = append(b.errs, buildErr)
	}
}
