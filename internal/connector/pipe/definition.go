package pipe

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// definition is what a pipe's offsets stand for. It is stored in the status topic, and not with the offsets,
// because it must outlive those of a deleted topic and those that `group seek` replaces.
type definition struct {
	To           string   `json:"to"`           // empty if an expression chooses the topic
	Context      string   `json:"context"`      // of the destination; empty for the source cluster
	Destinations []string `json:"destinations"` // that an expression may choose, if they are listed
	// Routes are what the expressions can choose, unless Destinations says so.
	Routes  []recordjson.Route `json:"routes"`
	IsTable bool               `json:"isTable"`
	// Expressions is the digest that the status shows.
	Expressions string `json:"expressions"`
	// From and Until are as they were typed, because a position such as "end" moves.
	From  string `json:"from"`
	Until string `json:"until"`

	Cluster  string            `json:"cluster"`
	TopicIDs map[string]string `json:"topicIds"` // of the inputs in that cluster
}

// definitionVersion precedes the JSON of a definition.
const definitionVersion = "v1 "

func (d definition) encode() []byte {
	text, _ := json.Marshal(d) // cannot fail for this type
	return append([]byte(definitionVersion), text...)
}

func decodeDefinition(stored []byte) (d definition, ok bool) {
	text, isKnown := bytes.CutPrefix(stored, []byte(definitionVersion))
	return d, isKnown && json.Unmarshal(text, &d) == nil
}

// topics returns the destinations, of which some may have a computed part.
func (d definition) topics() []string {
	topics := append([]string{d.To}, d.Destinations...)
	for _, route := range d.Routes {
		topics = append(topics, string(route))
	}
	slices.Sort(topics)
	return slices.DeleteFunc(slices.Compact(topics), func(topic string) bool { return topic == "" })
}

func (d definition) destination() string {
	to := cmp.Or(strings.Join(d.topics(), ", "), "topics that an expression or the source names")
	if d.Context != "" {
		to += " in the context " + d.Context
	}
	return to
}

// storedDefinition returns nil for a pipe that is new or forgotten, or has last run in a release without them.
func (p *Pipe) storedDefinition(ctx context.Context, cl *admin.Client) (*definition, error) {
	all, err := cl.PipeDefinitions(ctx)
	if err != nil || all[p.runner.Name] == nil {
		return nil, err
	}
	d, ok := decodeDefinition(all[p.runner.Name])
	if !ok {
		return nil, connector.Stopf("upgrade this program", "a later release has stored the definition of this pipe")
	}
	return &d, nil
}

func (p *Pipe) currentDefinition(ctx context.Context, cl *admin.Client) (definition, error) {
	o := &p.options
	d := definition{
		To:           o.To,
		Context:      o.TargetName,
		Destinations: o.Destinations,
		IsTable:      o.Mode == Table,
		Expressions:  p.runner.Expressions.Digest(),
		From:         o.FromText,
		Until:        o.UntilText,
		TopicIDs:     map[string]string{},
	}
	if len(o.Destinations) == 0 {
		d.Routes = o.Mapping.Routes()
	}
	metadata, err := cl.Kadm.BrokerMetadata(ctx)
	if err != nil {
		return d, admin.Translate(err)
	}
	d.Cluster = metadata.Cluster
	topics, err := cl.TopicDetails(ctx, o.Topics...)
	for name, topic := range topics {
		d.TopicIDs[name] = topic.ID.String()
	}
	return d, err
}

// checkDefinition refuses to use the offsets of another pipe. It returns the definition to store, or nil if
// that is the stored one.
func (p *Pipe) checkDefinition(ctx context.Context, cl *admin.Client, s starts) (changed []byte, err error) {
	stored, err := p.storedDefinition(ctx, cl)
	if err != nil {
		return nil, err
	}
	d, err := p.currentDefinition(ctx, cl)
	if err != nil {
		return nil, err
	}
	if stored == nil {
		d.From = cmp.Or(d.From, defaultFrom)
		return d.encode(), p.checkUnknownRange(s)
	}
	if err := p.checkSources(*stored, d, s); err != nil {
		return nil, err
	}
	if len(s.committed) > 0 { // otherwise the group was deleted, and the name is free
		if err := cmp.Or(p.checkDestination(*stored), p.checkRange(*stored, s)); err != nil {
			return nil, connector.OfAnotherConnector(err)
		}
		d.From = cmp.Or(d.From, stored.From)
		p.logChanges(*stored, d)
	}
	d.From = cmp.Or(d.From, defaultFrom)
	if encoded := d.encode(); !bytes.Equal(encoded, stored.encode()) {
		return encoded, nil
	}
	return nil, nil
}

func (p *Pipe) logChanges(stored, current definition) {
	hasChanged := stored.Expressions != current.Expressions
	switch {
	case p.hasStarted:
	case current.IsTable && (hasChanged || !stored.IsTable):
		p.runner.Log.Warn("the expressions or the mode have changed, which affects only the rows that change later",
			"remedy", "stop the pipe, and run: moldau group seek "+humanize.ShellWord(p.group())+" --to start")
	case hasChanged && current.Expressions == "":
		p.runner.Log.Warn("the pipe had expressions in its last run, and now copies each record as it is")
	case hasChanged:
		p.runner.Log.Info("the expressions have changed since the last run", "expressions", p.runner.Expressions.Text)
	}
}

const defaultFrom = "start"

// checkSources notices a topic that has lost its offsets by being deleted. An ID alone proves nothing, because
// a standby or a restore may have other IDs for the same records.
func (p *Pipe) checkSources(stored, current definition, s starts) error {
	for _, topic := range slices.Sorted(maps.Keys(current.TopicIDs)) {
		id, isKnown := stored.TopicIDs[topic]
		isRecreated := isKnown && id != current.TopicIDs[topic] && stored.Cluster == current.Cluster
		if isRecreated && s.committed[topic] == nil && !p.hasStarted {
			hint := fmt.Sprintf("choose where to continue, as in: moldau group seek %s --to start --topic %s",
				humanize.ShellWord(p.group()), humanize.ShellWord(topic))
			return connector.Stopf(hint, "the topic %s was deleted and created again since the last run", topic)
		}
	}
	return nil
}

// checkDestination allows an expression to choose further topics. One that is dropped would keep its rows for
// ever, or belongs to another pipe.
func (p *Pipe) checkDestination(stored definition) error {
	o := &p.options
	current := definition{To: o.To, Destinations: o.Destinations, Routes: o.Mapping.Routes()}.topics()
	isDropped := func(topic string) bool { return !slices.Contains(current, topic) }
	if stored.To == o.To && stored.Context == o.TargetName && !slices.ContainsFunc(stored.topics(), isDropped) {
		return nil
	}
	hint := "give this pipe another name; to continue at the same offsets instead, stop the other and run: " +
		"moldau pipe forget " + humanize.ShellWord(p.runner.Name)
	return connector.Stopf(hint, "the name %s belongs to a pipe that writes to %s", p.runner.Name, stored.destination())
}

// confirmDestination notices another pipe that has taken the name at the same time as this one.
func (p *Pipe) confirmDestination(ctx context.Context, cl *admin.Client) error {
	stored, err := p.storedDefinition(ctx, cl)
	if stored == nil {
		return err
	}
	return connector.OfAnotherConnector(p.checkDestination(*stored))
}

func (p *Pipe) checkRange(stored definition, s starts) error {
	o := &p.options
	isNew := func(topic string) bool { return s.committed[topic] == nil }
	isForNewTopics := o.Until == nil && slices.ContainsFunc(o.Topics, isNew)
	switch {
	case o.FromText != "" && o.FromText != stored.From && !isForNewTopics:
		return p.rangeError("the pipe %s has started with --from %s, and would ignore --from %s",
			p.runner.Name, stored.From, o.FromText)
	case o.UntilText != stored.Until && isAnyBeyond(s.committed, p.stops):
		return p.rangeError("the pipe %s is already past --until %s", p.runner.Name, o.UntilText)
	}
	return nil
}

// checkUnknownRange is for a pipe without a definition. Its offsets must lie in a range that does not move.
func (p *Pipe) checkUnknownRange(s starts) error {
	o := &p.options
	isFixedTime := o.From.Kind == admin.PositionTime && !strings.HasPrefix(o.FromText, "@-")
	isFixed := o.From.Kind == admin.PositionOffset || isFixedTime
	if o.Until != nil && isFixed && (isAnyBeyond(s.from, s.committed) || isAnyBeyond(s.committed, p.stops)) {
		return p.rangeError("the pipe %s has offsets outside this range", p.runner.Name)
	}
	return nil
}

// isAnyBeyond compares the partitions that both have.
func isAnyBeyond(offsets, limits admin.Offsets) bool {
	return slices.ContainsFunc(offsets.ToSortedList("" /* group */), func(o admin.GroupOffset) bool {
		limit := limits.Lookup(o.Topic, o.Partition)
		return limit != nil && o.Offset > *limit
	})
}

func (p *Pipe) rangeError(format string, args ...any) error {
	hint := fmt.Sprintf("for a new range, use another name, or first run: "+
		"moldau group delete %s --allow-breaking %s",
		humanize.ShellWord(p.group()), humanize.ShellWord(p.runner.Name))
	return connector.Stopf(hint, format, args...)
}
