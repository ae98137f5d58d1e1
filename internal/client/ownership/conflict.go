package ownership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// Conflict is the harm that a change does to an owner. A front end shows it before it makes the change.
type Conflict struct {
	Owner Owner
	Risk  string
	// Remedy names the proper way, if there is one.
	Remedy string
	// refused is the action, such as "add partitions", if it needs the user's explicit consent.
	refused string
}

// NeedsConsent reports whether the change is refused unless the user names the owner.
func (c Conflict) NeedsConsent() bool { return c.refused != "" }

// Check returns an error if the change needs consent, and mayBreak lacks the application.
func (c Conflict) Check(mayBreak []string) error {
	if !c.NeedsConsent() || slices.Contains(mayBreak, c.Owner.Name) {
		return nil
	}
	flag := "--allow-breaking " + humanize.ShellWord(c.Owner.Name)
	return &admin.Error{
		Message: fmt.Sprintf("refusing to %s: %s", c.refused, c.Risk),
		Hint:    fmt.Sprintf("%s; to go ahead anyway, add %s", c.Remedy, flag),
	}
}

// Risks returns the risk of each conflict.
func Risks(conflicts []Conflict) (risks []string) {
	for _, c := range conflicts {
		risks = append(risks, c.Risk)
	}
	return risks
}

// Share is the part of some topics or groups that has one owner.
type Share struct {
	Owner Owner
	Names []string
}

// GroupByOwner divides names by their owners, in the order of their first names.
func GroupByOwner(names []string, owners map[string]Owner) (shares []Share) {
	index := map[Owner]int{}
	for _, name := range names {
		owner := owners[name]
		owner = Owner{Kind: owner.Kind, Name: owner.Name, IsDoubtful: owner.IsDoubtful}
		if _, isKnown := index[owner]; !isKnown {
			index[owner] = len(shares)
			shares = append(shares, Share{Owner: owner})
		}
		share := &shares[index[owner]]
		share.Names = append(share.Names, name)
	}
	return shares
}

// String lists the first few names.
func (s Share) String() string {
	const shownMax = 5
	if len(s.Names) <= shownMax {
		return strings.Join(s.Names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(s.Names[:shownMax], ", "), len(s.Names)-shownMax)
}

// FindDeletionConflicts returns the harm of deleting topics.
func FindDeletionConflicts(ctx context.Context, cl *admin.Client, topics []string) []Conflict {
	return Find(ctx, cl, Query{Topics: topics, ForChange: true, WithQueues: true}).DeletionConflicts(topics)
}

// DeletionConflicts is FindDeletionConflicts for some of the topics of o.
func (o Owners) DeletionConflicts(topics []string) (conflicts []Conflict) {
	for _, s := range append(GroupByOwner(topics, o.Topics), o.furtherQueues(topics)...) {
		c := Conflict{Owner: s.Owner}
		switch {
		case s.Owner.IsDoubtful:
			c.Risk = fmt.Sprintf("%v may keep its state in %v", s.Owner, s)
		case s.Owner.Kind == Application:
			c.Risk = fmt.Sprintf("%v cannot continue without the records of %v", s.Owner, s)
			c.Remedy = resetRemedy(s.Owner)
			c.refused = "delete records"
		case s.Owner.Kind == Queue:
			c.Risk = fmt.Sprintf("%v loses its unfinished records or dead letters in %v", s.Owner, s)
			c.Remedy = "to remove the queue, run: moldau queue delete " + humanize.ShellWord(s.Owner.Name)
		case s.Owner.Kind == Connector && s.Owner.Name == "":
			c.Risk = fmt.Sprintf("running connectors choose their active process through %v", s)
		case s.Owner.Kind == Connector:
			c.Risk = fmt.Sprintf("%v keeps its position in %v, and stops without it", s.Owner, s)
		case s.Owner.Kind == Mirror:
			c.Risk = fmt.Sprintf("%v will copy %v again if the source still has it", s.Owner, s)
		default: // the cluster protects its own topics
			continue
		}
		conflicts = append(conflicts, c)
	}
	return conflicts
}

// furtherQueues returns the queues that use one of the topics, which has another owner.
func (o Owners) furtherQueues(topics []string) (shares []Share) {
	for _, topic := range topics {
		for _, name := range o.queues[topic] {
			if owner := o.Topics[topic]; owner.Kind != Queue || owner.Name != name {
				shares = append(shares, Share{Owner: Owner{Kind: Queue, Name: name}, Names: []string{topic}})
			}
		}
	}
	return shares
}

func resetRemedy(application Owner) string {
	return "to process its input again, run: moldau streams reset " + humanize.ShellWord(application.Name)
}

// FindTrimConflicts returns the harm of deleting the oldest records of topics. That is the ordinary way to
// clean up after a queue, and a mirror refuses it by itself.
func FindTrimConflicts(ctx context.Context, cl *admin.Client, topics []string) []Conflict {
	topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !mayHoldState(topic) })
	conflicts := Find(ctx, cl, Query{Topics: topics, ForChange: true}).DeletionConflicts(topics)
	return slices.DeleteFunc(conflicts, func(c Conflict) bool { return c.Owner.Kind == Mirror })
}

// mayHoldState reports whether a topic is named like one that an application or a connector needs in full.
func mayHoldState(topic string) bool {
	named := ownerByName(topic)
	return named.Resembles == Application || named.Kind == Connector
}

// FindConfigConflicts returns the harm of config changes that can delete records of internal topics.
func FindConfigConflicts(
	ctx context.Context, cl *admin.Client, topics []string, changes []admin.ConfigChange,
) (conflicts []Conflict) {
	topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		if !mayHoldState(topic) {
			return true
		}
		return len(cl.FindDataLoss(ctx, kmsg.ConfigResourceTypeTopic, []string{topic}, changes)) == 0
	})
	for _, c := range FindTrimConflicts(ctx, cl, topics) {
		conflicts = append(conflicts, Conflict{Owner: c.Owner, Risk: "the change can delete records, and " + c.Risk})
	}
	return conflicts
}

// FindGroupConflicts returns the harm of deleting the offsets that groups have for topics, or for all topics
// if there are none. Queues have their own check, and the deletion reports a group that cannot be read.
func FindGroupConflicts(ctx context.Context, cl *admin.Client, names, topics []string) (conflicts []Conflict) {
	if !mayHaveGroups(ctx, cl) {
		return nil
	}
	return append(findPipeConflicts(ctx, cl, names), findApplicationConflicts(ctx, cl, names, topics)...)
}

// findPipeConflicts omits the pipes that were forgotten, or have never run.
func findPipeConflicts(ctx context.Context, cl *admin.Client, groups []string) (conflicts []Conflict) {
	for _, group := range groups {
		name, isPipe := connectorname.ParseReadersGroup(connectorname.Pipe, connectorname.Pipe, group)
		if !isPipe {
			continue
		}
		known, err := cl.ListConnectors(ctx, admin.Pipes, time.Now())
		if err == nil && !slices.ContainsFunc(known, func(s admin.ConnectorStatus) bool { return s.Name == name }) {
			continue
		}
		conflicts = append(conflicts, Conflict{
			Owner:   Owner{Kind: Connector, Name: name},
			Risk:    fmt.Sprintf("the pipe %s loses its position, and writes all its records again", name),
			Remedy:  "if it is retired, first run: moldau pipe forget " + humanize.ShellWord(name),
			refused: "delete the offsets",
		})
	}
	return conflicts
}

func findApplicationConflicts(ctx context.Context, cl *admin.Client, names, topics []string) (conflicts []Conflict) {
	var groups []admin.GroupSummary
	for _, name := range names {
		groups = append(groups, admin.GroupSummary{Name: name})
	}
	survey := streamsadmin.SurveyGroups(ctx, cl, groups)
	for _, name := range names {
		isRead := func(topic string) bool { return survey.Reads(name, topic) }
		isAffected := len(topics) == 0 || slices.ContainsFunc(topics, isRead)
		if isAffected && survey.IsApplication(name) == streamsadmin.Proven {
			owner := Owner{Kind: Application, Name: name}
			risk := fmt.Sprintf("%v loses its position, so it needs a reset if it is to read that input again", owner)
			conflicts = append(conflicts, Conflict{Owner: owner, Risk: risk})
		}
	}
	return conflicts
}
