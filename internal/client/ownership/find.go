package ownership

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/internal/proto/connectorname"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/streamstopic"
)

// Query names the topics and groups whose owners Find looks for.
type Query struct {
	Topics []string
	Groups []admin.GroupSummary
	// ForChange is for a caller that acts on the result. Find then waits as long as the client does, and
	// also asks for groups that the list of groups has omitted. Otherwise it waits only briefly,
	// and asks only for what the user can list.
	ForChange bool
	// WithQueues also finds the topics of queues, which takes the configs of all groups.
	WithQueues bool
}

// Owners is the result of Find. What could not be read has the user as its owner, except that the
// topics and groups of an unreadable application have a doubtful one.
type Owners struct {
	Topics, Groups map[string]Owner
	// Unread says, by kind, why some owners are unknown.
	Unread map[Kind]error

	queues map[string][]string // by topic; only one of them can be its owner
}

// Find returns the owners of topics and groups. It reads all of them in a few requests.
func Find(ctx context.Context, cl *admin.Client, q Query) Owners {
	if !q.ForChange {
		var end func()
		ctx, end = cl.LimitDetail(ctx, "owners")
		defer end()
	}
	var f facts
	var applicationsErr, mirrorsErr, queuesErr error
	var wg sync.WaitGroup
	if len(q.Topics) > 0 {
		wg.Go(func() { f.mirrors, mirrorsErr = cl.MirroredTopics(ctx) })
	}
	if len(q.Topics) > 0 && q.WithQueues {
		wg.Go(func() { f.queues, queuesErr = queue.ByTopic(ctx, cl) })
	}
	var all kadm.TopicDetails
	if len(q.Groups) > 0 {
		wg.Go(func() { all, _ = cl.TopicDetails(ctx) }) // the groups themselves are the main evidence
	}
	f.applications, applicationsErr = surveyApplications(ctx, cl, q)
	wg.Wait()
	f.haveTopics = make(map[string]bool)
	for topic := range all {
		if application, evidence := f.applications.FindUser(topic); evidence != streamsadmin.NoEvidence {
			f.haveTopics[application] = true
		}
	}

	o := Owners{
		Topics: make(map[string]Owner, len(q.Topics)),
		Groups: make(map[string]Owner, len(q.Groups)),
		Unread: map[Kind]error{Application: applicationsErr, Mirror: mirrorsErr, Queue: queuesErr},
		queues: f.queues,
	}
	maps.DeleteFunc(o.Unread, func(_ Kind, err error) bool { return err == nil })
	for _, topic := range q.Topics {
		o.Topics[topic] = f.ownerOfTopic(topic)
	}
	for _, g := range q.Groups {
		o.Groups[g.Name] = f.ownerOfGroup(g)
	}
	return o
}

// FindByName returns the owners that the names of topics prove: the cluster and connectors.
func FindByName(topics []string) Owners {
	o := Owners{Topics: make(map[string]Owner, len(topics))}
	for _, topic := range topics {
		o.Topics[topic] = ownerByName(topic)
	}
	return o
}

// CountInternal returns the number of internal topics.
func (o Owners) CountInternal() (n int) {
	for _, owner := range o.Topics {
		if owner.IsInternal {
			n++
		}
	}
	return n
}

// facts is what the cluster has said.
type facts struct {
	applications streamsadmin.Survey
	mirrors      map[string]string   // by topic
	queues       map[string][]string // by topic
	haveTopics   map[string]bool     // the groups that may use an internal topic
}

func (f facts) ownerOfTopic(topic string) Owner {
	owner := ownerByName(topic)
	if application, evidence := f.applications.FindUser(topic); evidence != streamsadmin.NoEvidence {
		owner = applicationOwner(application, evidence)
		owner.IsInternal = !owner.IsDoubtful
		owner.Resembles = Application
	}
	// The application or connector of a copy runs in the source. Here, the mirror decides.
	if mirror, isCopy := f.mirrors[topic]; isCopy {
		return Owner{Kind: Mirror, Name: mirror, IsInternal: owner.IsInternal, Resembles: owner.Resembles}
	}
	if queues := f.queues[topic]; len(queues) > 0 && owner.Kind == User {
		owner.Kind, owner.Name = Queue, queues[len(queues)-1]
	}
	return owner
}

func (f facts) ownerOfGroup(g admin.GroupSummary) Owner {
	if name, ok := queue.OfGroup(g); ok {
		return Owner{Kind: Queue, Name: name}
	}
	if name, ok := connectorname.ParseGroup(g.Name); ok {
		return Owner{Kind: Connector, Name: name}
	}
	if evidence := f.applications.IsApplication(g.Name); evidence != streamsadmin.NoEvidence {
		return applicationOwner(g.Name, evidence)
	}
	if f.haveTopics[g.Name] { // a tool has erased the metadata of its offsets
		return applicationOwner(g.Name, streamsadmin.Possible)
	}
	return Owner{}
}

func applicationOwner(name string, evidence streamsadmin.Evidence) Owner {
	return Owner{Kind: Application, Name: name, IsDoubtful: evidence != streamsadmin.Proven}
}

// surveyApplications reads the groups of q, and those whose names fit one of its topics.
func surveyApplications(ctx context.Context, cl *admin.Client, q Query) (streamsadmin.Survey, error) {
	fitting := map[string]bool{}
	for _, topic := range q.Topics {
		for _, id := range streamstopic.PossibleIDs(topic) {
			fitting[id] = true
		}
	}
	groups := slices.Clone(q.Groups)
	for _, g := range groups {
		delete(fitting, g.Name)
	}
	var listErr error
	if len(fitting) > 0 {
		var listed []admin.GroupSummary
		listed, listErr = cl.ListGroups(ctx, nil /* states */, nil /* types */)
		for _, g := range listed {
			if fitting[g.Name] {
				groups = append(groups, g)
				delete(fitting, g.Name)
			}
		}
	}
	// The list omits the groups of a coordinator that is down, and silently those that the user may not
	// describe. Asking for a group by its name reveals both.
	if q.ForChange && len(fitting) > 0 && mayHaveGroups(ctx, cl) {
		listErr = nil
		for name := range fitting {
			groups = append(groups, admin.GroupSummary{Name: name})
		}
	}
	survey := streamsadmin.SurveyGroups(ctx, cl, groups)
	return survey, cmp.Or(admin.Translate(listErr), survey.Err())
}

// mayHaveGroups returns false if the cluster has no topic for groups yet. Asking for one would create it.
func mayHaveGroups(ctx context.Context, cl *admin.Client) bool {
	_, err := cl.TopicDetails(ctx, ident.OffsetsTopic)
	return !errors.Is(err, kerr.UnknownTopicOrPartition)
}
