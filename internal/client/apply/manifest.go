// Package apply makes a cluster match YAML files that declare topics, configs, queues, users, ACLs,
// quotas, schemas and the workers of a pipeline, and exports a cluster as such a file.
//
// There are three stages. [Load] reads the files into a [Manifest]. [NewPlan] compares that with the
// cluster, and has the brokers validate each difference. [Plan.Apply] makes the changes. The first two
// change nothing, and report all mistakes with their file and line. No state is kept outside the
// cluster, so a new plan completes one that has failed or that another process is applying.
package apply

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/core/access"
)

// A Manifest holds the declarations of one or more files.
type Manifest struct {
	clusterIDs     []declaredClusterID
	clusterConfigs []setting
	topics         []topic
	queues         []declaredQueue
	groups         []group
	users          []user
	acls           []declaredACL
	quotas         []quota
	subjects       []subject
	workers        []worker
	runUsers       map[string]string // by file

	// sections holds the names of the sections that some file has, even if they are empty.
	sections map[string]bool
	// unterminated holds the ends of the files whose last line has no line break. Such a file may
	// be cut off, so nothing is deleted for being absent from it.
	unterminated []position
	// digest is a hash of all that Load has read, including passwords and schemas, but not of the paths.
	digest []byte
}

// position is a place in a file. It is zero for what no file declares, and has no line for a whole file.
type position struct {
	file string
	line int
}

func (p position) String() string {
	if p.line == 0 {
		return p.file
	}
	return fmt.Sprintf("%s:%d", p.file, p.line)
}

type declaredClusterID struct {
	at position
	id string
}

// setting is a config, with its value as DescribeConfigs would show it.
type setting struct {
	at         position
	key, value string
}

type topic struct {
	at                position
	name              string
	partitions        int32 // 0: not declared
	replicationFactor int16 // 0: not declared
	configs           []setting
	derivedKeys       []string // the configs that it has got for a worker, and keeps
	ignoreExisting    bool     // a topic that exists is left as it is
}

// declaredQueue is a share group together with its topic and its dead-letter topic.
type declaredQueue struct {
	at    position
	spec  queue.Spec // without the properties of the topic
	topic topic      // its name is always set
}

type group struct {
	at      position
	name    string
	configs []setting
}

type user struct {
	at         position
	name       string
	password   string   // "": not declared
	mechanisms []string // nil: not declared
}

type declaredACL struct {
	at position
	access.ACL
	isDerived bool // a worker needs it, if the cluster has ACLs
}

type quota struct {
	at     position
	entity admin.QuotaEntity
	limits map[string]float64
}

// subject is a subject of the schema registry.
type subject struct {
	at     position
	name   string
	schema schemas.Schema // a reference without a version has schemas.Latest
	level  string         // of compatibility; "": not declared
}

// A Mistake is a reason why files cannot be applied.
type Mistake struct {
	at  position
	Err error
}

func (m *Mistake) Error() string {
	if m.at == (position{}) {
		return m.Err.Error()
	}
	return fmt.Sprintf("%s: %v", m.at, m.Err)
}

func (m *Mistake) Unwrap() error { return m.Err }

// mistakes collects the mistakes of a stage.
type mistakes []*Mistake

func (ms *mistakes) add(at position, err error) { *ms = append(*ms, &Mistake{at: at, Err: err}) }

func (ms *mistakes) addf(at position, format string, args ...any) {
	ms.add(at, fmt.Errorf(format, args...))
}

// join returns the distinct mistakes in the order of the files, or nil.
func (ms *mistakes) join() error {
	slices.SortStableFunc(*ms, func(a, b *Mistake) int {
		return cmp.Or(cmp.Compare(a.at.file, b.at.file), cmp.Compare(a.at.line, b.at.line))
	})
	var errs []error
	for _, m := range slices.CompactFunc(*ms, func(a, b *Mistake) bool { return a.Error() == b.Error() }) {
		errs = append(errs, m)
	}
	return errors.Join(errs...)
}

// mistakesIn undoes join. It returns nil for any other error.
func mistakesIn(err error) (found mistakes) {
	joined, isJoined := err.(interface{ Unwrap() []error })
	if !isJoined {
		return nil
	}
	for _, part := range joined.Unwrap() {
		if m, ok := errors.AsType[*Mistake](part); ok {
			found = append(found, m)
		}
	}
	return found
}
