package streamsadmin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/streamstopic"
)

// Survey has the topologies and the offsets of some groups, which show whether they are streams
// applications, and which internal topics they use.
type Survey struct {
	groups map[string]*Application // those that exist
	unread map[string]error        // the groups that may exist, and could not be read in full
}

// SurveyGroups reads groups in a few requests. A summary that has only a name stands for a group that may
// not exist. An error leaves the facts about its group unknown; see Err.
func SurveyGroups(ctx context.Context, cl *admin.Client, groups []admin.GroupSummary) Survey {
	s := Survey{groups: make(map[string]*Application), unread: make(map[string]error)}
	var names, running, withStreamsProtocol []string
	for _, g := range groups {
		if g.Type == "consumer" || g.Type == admin.ShareGroupType { // no streams library uses these protocols
			continue
		}
		a := newApplication(g.Name)
		a.Group.Type, a.Group.State = g.Type, g.State
		s.groups[g.Name] = a
		names = append(names, g.Name)
		switch {
		case g.Type == admin.StreamsGroupType:
			withStreamsProtocol = append(withStreamsProtocol, g.Name)
		case g.State != "" && g.State != "Empty":
			running = append(running, g.Name)
		}
	}
	s.readStreamsGroups(ctx, cl, withStreamsProtocol)
	s.readMembers(ctx, cl, running)
	s.readOffsets(ctx, cl, names)
	maps.DeleteFunc(s.groups, func(_ string, a *Application) bool { return a.Group.State == "" && len(a.offsets) == 0 })
	return s
}

func (s Survey) readStreamsGroups(ctx context.Context, cl *admin.Client, names []string) {
	errs := admin.ReadEach(names, func(name string) error {
		described, _, err := cl.DescribeMembers(ctx, name)
		if described.Streams != nil {
			a := s.groups[name]
			a.Group = described
			a.setTopology(convertTopology(described.Streams))
		}
		return err
	})
	for i, name := range names {
		s.noteError(name, errs[i])
	}
}

func (s Survey) readMembers(ctx context.Context, cl *admin.Client, names []string) {
	if len(names) == 0 { // an empty list would ask for all groups
		return
	}
	described, err := cl.Kadm.DescribeGroups(ctx, names...)
	for _, name := range names {
		g, isDescribed := described[name]
		if !isDescribed {
			s.noteError(name, err)
			continue
		}
		s.noteError(name, g.Err)
		s.groups[name].Group.Protocol = g.Protocol
		s.groups[name].decodeMembers(g.Members)
	}
}

func (s Survey) readOffsets(ctx context.Context, cl *admin.Client, names []string) {
	for name, r := range cl.Kadm.FetchManyOffsets(ctx, names...) {
		s.noteError(name, r.Err)
		s.groups[name].offsets = r.Fetched
	}
}

func (s Survey) noteError(group string, err error) {
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		s.unread[group] = cmp.Or(s.unread[group], admin.GroupError(group, err))
	}
}

// Err returns why one of the groups could not be read, or nil.
func (s Survey) Err() error {
	if len(s.unread) == 0 {
		return nil
	}
	return s.unread[slices.Min(slices.Collect(maps.Keys(s.unread)))]
}

// Evidence says how sure a conclusion of a Survey is.
type Evidence int

// The degrees of evidence, from the weakest to the strongest.
const (
	NoEvidence Evidence = iota
	// Possible means that the group cannot be read, or does not say enough. Kafka Streams names its
	// stores neither in its offsets nor, with the classic protocol, in its group.
	Possible
	Proven
)

// FindUser returns the application that uses a topic as an internal one. Among equals, the longest ID wins.
// A topic that only an earlier version of an application has used has no user.
func (s Survey) FindUser(topic string) (application string, best Evidence) {
	for _, id := range slices.Backward(streamstopic.PossibleIDs(topic)) {
		evidence := NoEvidence
		if a := s.groups[id]; a != nil {
			evidence = a.uses(topic)
		}
		if s.unread[id] != nil {
			evidence = max(evidence, Possible)
		}
		if evidence > best {
			application, best = id, evidence
		}
	}
	return application, best
}

// IsApplication reports whether a group is a streams application.
func (s Survey) IsApplication(group string) Evidence {
	a := s.groups[group]
	switch {
	case a != nil && (libraryOf(a.Group.Type, a.Group.Protocol) != "" || a.hasCommittedTask()):
		return Proven
	case s.unread[group] != nil:
		return Possible
	}
	return NoEvidence
}

// Reads reports whether the current version of an application has offsets for a topic.
func (s Survey) Reads(application, topic string) bool {
	a := s.groups[application]
	if a == nil {
		return false
	}
	current, _ := a.currentVersion()
	return len(current.offsets[topic]) > 0
}

// HasInput reports whether the current version of an application reads a topic. While it runs, only its
// topology shows that.
func (s Survey) HasInput(application, topic string) bool {
	a := s.groups[application]
	if a == nil {
		return false
	}
	current, _ := a.currentVersion()
	return current.reads(topic)
}

// hasCommittedTask reports whether an offset has the metadata that a task of either library commits.
func (a *Application) hasCommittedTask() (found bool) {
	a.offsets.Each(func(o kadm.OffsetResponse) { found = found || offsetmeta.IsValid(o.Metadata) })
	return found
}

// uses reports whether the current version of a needs a topic that is named like one of its internal ones.
func (a *Application) uses(topic string) Evidence {
	current, isComplete := a.currentVersion()
	isRepartition := topicKind(a.Group.Name, topic) == "repartition"
	isPlainGroup := a.Group.Protocol != "" && libraryOf(a.Group.Type, a.Group.Protocol) == ""
	_, isAssigned := a.tasks[topic]
	switch {
	case current.owns(topic):
		return Proven
	case isComplete, isPlainGroup:
		return NoEvidence
	case isRepartition && isAssigned: // to a task of Kafka Streams
		return Proven
	case !isRepartition && a.reads(topic): // a changelog with offsets is an input
		return NoEvidence
	}
	return Possible
}

// currentVersion returns a without what earlier versions of its topology have left in the offsets. It also
// reports whether the rest shows all internal topics. It does not before every task has committed, or after
// offsets were deleted, as they are with a repartition topic.
func (a *Application) currentVersion() (current Application, isComplete bool) {
	current = *a
	current.offsets = make(kadm.OffsetResponses)
	if len(a.Topology.Subtopologies) > 0 && a.Group.Protocol != protocolKafka {
		return current, true
	}
	var newest offsetmeta.TopologyVersion
	a.offsets.Each(func(o kadm.OffsetResponse) {
		if v := offsetmeta.TopologyVersionOf(o.Metadata); v.Encode() > newest.Encode() {
			newest = v
		}
	})
	var committed int64
	a.offsets.Each(func(o kadm.OffsetResponse) {
		if !offsetmeta.TopologyVersionOf(o.Metadata).IsOutdated(newest) {
			current.offsets.Add(o)
			committed++
		}
	})
	return current, newest.Number > 0 && committed >= newest.Partitions
}
