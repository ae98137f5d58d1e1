package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// describedGroup is the output of `group describe` for one group.
type describedGroup struct {
	Name         string            `json:"name"`
	State        string            `json:"state"`
	Type         string            `json:"type"` // "classic" or "consumer" (KIP-848)
	ProtocolType string            `json:"protocolType"`
	Protocol     string            `json:"protocol"`
	Coordinator  int32             `json:"coordinator"`
	Members      []describedMember `json:"members"`
	Partitions   []groupPartition  `json:"partitions"`
	LagRecords   int64             `json:"lagRecords"` // sum over the partitions with a known lag
}

type describedMember struct {
	ID         string `json:"id"`
	Instance   string `json:"instanceId,omitempty"`
	ClientID   string `json:"clientId"`
	Host       string `json:"host"`
	Partitions int    `json:"partitions"`
}

// groupPartition is a group's progress in one partition. Unknown values are nil.
type groupPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    *int64 `json:"offset"` // committed
	End       *int64 `json:"endOffset"`
	Lag       *int64 `json:"lagRecords"`
	// LagSeconds is the age, by its timestamp, of the next record that the group will consume.
	LagSeconds *float64 `json:"lagSeconds"`
	Member     string   `json:"member,omitempty"`
}

func newGroupDescribe(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "describe NAME...",
		Short: "Show the members, offsets and lag of groups",
		Long: `Show the members, offsets and lag of groups.

LAG is the difference between the end offset and the committed offset. It includes
transaction markers and aborted records, although consumers do not see them.
LAG TIME is the age of the first unconsumed record. The lag is unknown if no offset
is committed, or if the offset is beyond the end, as in a corrupt partition.`,
		Example: `  moldau group describe billing
  moldau group describe billing -o json`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			groups := []describedGroup{}
			var errs []error
			for _, name := range args {
				g, err := cl.describeGroup(cmd.Context(), name, c.now())
				if err == nil {
					err = cl.addUnconsumedPartitions(cmd.Context(), &g)
				}
				if err != nil {
					errs = append(errs, err)
					continue
				}
				groups = append(groups, g)
			}
			err = c.print(groups, func(w io.Writer) {
				for i, g := range groups {
					if i > 0 {
						fmt.Fprintln(w)
					}
					g.write(w)
				}
			})
			return errors.Join(append(errs, err)...)
		},
	}
	return cmd
}

func (cl *client) describeGroup(ctx context.Context, name string, now time.Time) (describedGroup, error) {
	g, assigned, err := cl.describeMembers(ctx, name)
	if err == nil {
		err = cl.measureLag(ctx, &g, assigned, now)
	}
	return g, err
}

// describeMembers returns a group's description, without lag, and its partition assignments.
func (cl *client) describeMembers(ctx context.Context, name string) (describedGroup, assignments, error) {
	described, err := cl.admin.DescribeGroups(ctx, name)
	d := described[name]
	if err == nil && (d.State == "Dead" || errors.Is(d.Err, kerr.GroupIDNotFound)) {
		return cl.describeConsumerProtocolGroup(ctx, name)
	}
	if err = cmp.Or(err, d.Err); err != nil {
		return describedGroup{}, nil, groupError(name, err)
	}
	g := describedGroup{
		Name: name, State: d.State, Type: "classic", ProtocolType: d.ProtocolType, Protocol: d.Protocol, Coordinator: d.Coordinator.NodeID,
		Members: []describedMember{},
	}
	assigned := make(assignments)
	for _, m := range d.Members {
		member := describedMember{ID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost}
		if m.InstanceID != nil {
			member.Instance = *m.InstanceID
		}
		if a, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range a.Topics {
				for _, p := range t.Partitions {
					assigned.add(t.Topic, p, m.MemberID)
					member.Partitions++
				}
			}
		}
		g.Members = append(g.Members, member)
	}
	return g, assigned, nil
}

// describeConsumerProtocolGroup is describeMembers for a group that uses the consumer protocol
// (KIP-848). Older brokers have no such groups.
func (cl *client) describeConsumerProtocolGroup(ctx context.Context, name string) (describedGroup, assignments, error) {
	described, err := cl.admin.DescribeConsumerGroups(ctx, name)
	d, known := described[name]
	if !known || errors.Is(d.Err, kerr.GroupIDNotFound) {
		return describedGroup{}, nil, &userError{message: fmt.Sprintf("group %s does not exist", name), hint: "list groups with: moldau group list", err: kerr.GroupIDNotFound}
	}
	if err = cmp.Or(err, d.Err); err != nil {
		return describedGroup{}, nil, groupError(name, err)
	}
	g := describedGroup{
		Name: name, State: d.State, Type: "consumer", ProtocolType: "consumer", Protocol: d.AssignorName, Coordinator: d.Coordinator.NodeID,
		Members: []describedMember{},
	}
	assigned := make(assignments)
	for _, m := range d.Members {
		member := describedMember{ID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost}
		if m.InstanceID != nil {
			member.Instance = *m.InstanceID
		}
		for topic, partitions := range m.Assignment {
			for p := range partitions {
				assigned.add(topic, p, m.MemberID)
				member.Partitions++
			}
		}
		g.Members = append(g.Members, member)
	}
	return g, assigned, nil
}

// assignments maps topic and partition to the ID of the assigned member.
type assignments map[string]map[int32]string

func (a assignments) add(topic string, partition int32, member string) {
	if a[topic] == nil {
		a[topic] = make(map[int32]string)
	}
	a[topic][partition] = member
}

// formatLag describes the total lag and mentions partitions whose lag is unknown.
func (g *describedGroup) formatLag() string {
	var unknown, beyond int64
	for _, p := range g.Partitions {
		if p.Lag == nil {
			unknown++
		}
		if p.isBeyondEnd() {
			beyond++
		}
	}
	switch {
	case beyond > 0:
		return "unknown, the offset is beyond the end in " + plural(beyond, "partition") + ": records may be lost or corrupt; check the broker logs"
	case unknown == 0:
		return plural(g.LagRecords, "record")
	case unknown == int64(len(g.Partitions)):
		return "unknown (no committed offsets or end offsets)"
	}
	return plural(g.LagRecords, "record") + ", not counting " + plural(unknown, "partition") + " without a committed offset or a known end"
}

// measureLag fills in the offsets and lag of every partition that has a committed offset or an
// assigned member.
func (cl *client) measureLag(ctx context.Context, g *describedGroup, assigned assignments, now time.Time) error {
	responses, err := cl.admin.FetchOffsets(ctx, g.Name)
	if err != nil {
		return groupError(g.Name, err)
	}
	partitions := make(map[string][]int32)
	for _, topic := range slices.Sorted(maps.Keys(union(responses, assigned))) {
		both := union(responses[topic], assigned[topic])
		partitions[topic] = slices.Sorted(maps.Keys(both))
	}
	ends, err := cl.listOffsets(ctx, partitions, timestampLatest, readUncommitted)
	if err != nil && len(ends) == 0 {
		return err
	}
	g.Partitions = []groupPartition{}
	for _, topic := range sortedKeys(partitions) {
		for _, p := range partitions[topic] {
			at := groupPartition{Topic: topic, Partition: p, End: ends.lookup(topic, p), Member: assigned[topic][p]}
			if r, ok := responses.Lookup(topic, p); ok && r.Err == nil && r.At >= 0 {
				at.Offset = &r.At
			}
			if at.Offset != nil && at.End != nil && !at.isBeyondEnd() {
				lag := *at.End - *at.Offset
				at.Lag = &lag
				g.LagRecords += lag
				at.LagSeconds = cl.lagSeconds(ctx, at, *at.Offset, now)
			}
			g.Partitions = append(g.Partitions, at)
		}
	}
	return nil
}

// addUnconsumedPartitions adds the partitions of the group's topics that have neither a committed
// offset nor a member. Without them, the reported lag would wrongly appear complete.
func (cl *client) addUnconsumedPartitions(ctx context.Context, g *describedGroup) error {
	var listed kadm.TopicsSet
	for _, p := range g.Partitions {
		listed.Add(p.Topic, p.Partition)
	}
	if len(listed) == 0 {
		return nil // kadm treats an empty list as all topics
	}
	details, err := cl.admin.ListTopicsWithInternal(ctx, listed.Topics()...)
	if err != nil {
		return groupError(g.Name, err)
	}
	unconsumed := make(map[string][]int32)
	details.EachPartition(func(p kadm.PartitionDetail) {
		if !listed.Lookup(p.Topic, p.Partition) {
			unconsumed[p.Topic] = append(unconsumed[p.Topic], p.Partition)
		}
	})
	ends, _ := cl.listOffsets(ctx, unconsumed, timestampLatest, readUncommitted) // a missing end offset is shown as unknown
	for topic, partitions := range unconsumed {
		for _, p := range partitions {
			g.Partitions = append(g.Partitions, groupPartition{Topic: topic, Partition: p, End: ends.lookup(topic, p)})
		}
	}
	slices.SortFunc(g.Partitions, func(a, b groupPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return nil
}

// union returns the set of keys that are in a or b.
func union[K comparable, A, B any](a map[K]A, b map[K]B) map[K]bool {
	both := make(map[K]bool, len(a)+len(b))
	for k := range a {
		both[k] = true
	}
	for k := range b {
		both[k] = true
	}
	return both
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// lagSeconds returns the age in seconds of the first record at or after offset next, or nil if it
// cannot be determined.
func (cl *client) lagSeconds(ctx context.Context, at groupPartition, next int64, now time.Time) *float64 {
	seconds := 0.0
	if *at.Lag == 0 {
		return &seconds
	}
	record, _, err := cl.firstRecord(ctx, at.Topic, at.Partition, next, readUncommitted)
	if err != nil || record == nil {
		return nil // the record was deleted or there is no leader
	}
	seconds = max(now.Sub(record.Timestamp).Seconds(), 0)
	return &seconds
}

func (p groupPartition) isBeyondEnd() bool {
	return p.Offset != nil && p.End != nil && *p.Offset > *p.End
}

func (p groupPartition) lagTime() string {
	if p.LagSeconds == nil {
		return "-"
	}
	return saturate.Seconds(*p.LagSeconds).Round(time.Millisecond).String()
}

func (g describedGroup) write(w io.Writer) {
	writeFields(w,
		"group", g.Name,
		"state", g.State,
		"type", g.Type,
		"protocol", orDash(g.Protocol),
		"coordinator", strconv.Itoa(int(g.Coordinator)),
		"members", strconv.Itoa(len(g.Members)),
		"lag", g.formatLag(),
	)
	if len(g.Partitions) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, p := range g.Partitions {
			rows = append(rows, []string{p.Topic, strconv.Itoa(int(p.Partition)), formatOptional(p.Offset), formatOptional(p.End), formatOptional(p.Lag), p.lagTime(), orDash(p.Member)})
		}
		writeTable(w, []string{"TOPIC", "PARTITION", "OFFSET", "END", "LAG", "LAG TIME", "MEMBER"}, rows)
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, m := range g.Members {
			rows = append(rows, []string{m.ID, orDash(m.Instance), m.ClientID, m.Host, strconv.Itoa(m.Partitions)})
		}
		writeTable(w, []string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"}, rows)
	}
}

// groupOffset is an offset that a group has committed.
type groupOffset struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func newGroupOffsets(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "offsets NAME",
		Short: "Print a group's committed offsets in the format of 'group seek --file'",
		Example: `  moldau group offsets billing >billing.csv
  moldau group offsets billing -o json`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			committed, err := cl.fetchCommittedOffsets(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			list := committed.toSortedList(args[0])
			return c.print(list, func(w io.Writer) {
				for _, o := range list {
					fmt.Fprintf(w, "%s,%d,%d\n", o.Topic, o.Partition, o.Offset)
				}
			})
		},
	}
}

// toSortedList returns the offsets sorted by topic and partition.
func (o offsets) toSortedList(group string) []groupOffset {
	list := []groupOffset{}
	for _, topic := range sortedKeys(o) {
		for _, p := range sortedKeys(o[topic]) {
			list = append(list, groupOffset{group, topic, p, o[topic][p]})
		}
	}
	return list
}

// toCommitOffsets converts o to the type that kadm accepts for commits.
func (o offsets) toCommitOffsets() kadm.Offsets {
	var out kadm.Offsets
	for topic, partitions := range o {
		for p, at := range partitions {
			out.AddOffset(topic, p, at, -1)
		}
	}
	return out
}
