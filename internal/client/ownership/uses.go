package ownership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

// A Use says that a connector or an application reads or writes topics that it does not own.
type Use struct {
	Owner  Owner
	Phrase string   // such as "pipe copy reads"
	Topics []string // sorted
}

// FindUses returns the uses of topics, also by connectors and applications that are stopped. It omits what the user
// may not read, and what takes too long.
func FindUses(ctx context.Context, cl *admin.Client, topics []string) []Use {
	if len(topics) == 0 || !mayHaveGroups(ctx, cl) { // every user has a group
		return nil
	}
	ctx, end := cl.LimitDetail(ctx, "readers and writers")
	defer end()
	topics = slices.Sorted(slices.Values(topics))
	var ofApplications []Use
	var wg sync.WaitGroup
	wg.Go(func() { ofApplications = findApplicationUses(ctx, cl, topics) })
	ofConnectors := admin.ReadEach(admin.ConnectorSystems(), func(system admin.ConnectorSystem) (uses []Use) {
		reports, _ := cl.ListConnectors(ctx, system, time.Now())
		for _, report := range reports {
			uses = append(uses, connectorUses(report, topics)...)
		}
		return uses
	})
	wg.Wait()
	uses := append(slices.Concat(ofConnectors...), ofApplications...)
	return slices.DeleteFunc(uses, func(u Use) bool { return len(u.Topics) == 0 })
}

func connectorUses(s admin.ConnectorStatus, topics []string) []Use {
	if s.State == admin.ConnectorFinished {
		return nil
	}
	read, written := map[string]bool{}, map[string]bool{s.Rejects: true}
	for _, output := range s.Outputs {
		written[output] = true
	}
	ofTables := read
	if s.Kind == admin.ConnectorSource || s.Kind == admin.ConnectorHook {
		ofTables = written
	}
	for _, table := range s.Tables {
		ofTables[table.Topic] = true
	}
	use := func(verb string, isUsed map[string]bool) Use {
		return Use{
			Owner:  Owner{Kind: Connector, Name: s.Name},
			Phrase: fmt.Sprintf("%s %s %s", s.Kind, s.Name, verb),
			Topics: slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !isUsed[topic] }),
		}
	}
	return []Use{use("reads", read), use("writes to", written)}
}

// findApplicationUses finds only inputs, because nothing records the outputs of a stopped application.
func findApplicationUses(ctx context.Context, cl *admin.Client, topics []string) (uses []Use) {
	groups, _ := cl.ListGroups(ctx, nil /* states */, nil /* types */)
	survey := streamsadmin.SurveyGroups(ctx, cl, groups)
	for _, g := range groups {
		if survey.IsApplication(g.Name) != streamsadmin.Proven {
			continue
		}
		inputs := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
			owner, _ := survey.FindUser(topic)
			return !survey.HasInput(g.Name, topic) || owner == g.Name
		})
		owner := Owner{Kind: Application, Name: g.Name}
		uses = append(uses, Use{Owner: owner, Phrase: owner.String() + " reads", Topics: inputs})
	}
	return uses
}

// FindUseConflicts returns a warning for each use of topics that are to be deleted.
func FindUseConflicts(ctx context.Context, cl *admin.Client, topics []string) (conflicts []Conflict) {
	for _, u := range FindUses(ctx, cl, topics) {
		risk := fmt.Sprintf("%s %v", u.Phrase, Share{Names: u.Topics})
		conflicts = append(conflicts, Conflict{Owner: u.Owner, Risk: risk})
	}
	return conflicts
}
