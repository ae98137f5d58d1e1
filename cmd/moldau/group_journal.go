package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// groupJournal is the rebalances of a group, the oldest first, as its coordinator tells them over HTTP. What -o json prints is the
// broker's own words, which have more than is read here.
type groupJournal struct {
	Cluster    string           `json:"clusterId"`
	Since      time.Time        `json:"since"`
	Rebalances []groupRebalance `json:"rebalances"`
}

type groupRebalance struct {
	Began      time.Time
	Seconds    *float64 // null: it is under way
	Generation int32
	Members    int
	Triggers   []struct {
		Cause  string
		Member journalMember
		Reason string
	}
	Partitions, Moved *int // null where the members' assignments cannot be read
	Stops             []struct {
		Partitions int
		Seconds    float64
	}
}

type journalMember struct {
	ID       string `json:"memberId"`
	Instance string `json:"instanceId"`
	Host     string
}

func newGroupJournal(c *cli) *cobra.Command {
	var address string
	cmd := &cobra.Command{
		Use:   "journal NAME",
		Short: "Show why a group rebalanced, what moved, and how long partitions stood still",
		Long: `Show why a group rebalanced, what moved, and how long partitions stood still.

STOPPED is how many partitions nobody read, since their members had let them go or were gone, and the longest
time of them. -o json names the members and the partitions.

The coordinator of the group keeps the journal, from its start on, and tells it at its address for metrics and
health (moldau.http.listener). Out of the box only the broker's own machine reaches that.`,
		Example: `  moldau group journal billing
  moldau group journal billing -o json
  moldau group journal billing --http broker1:9644`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			raw, err := cl.fetchGroupJournal(cmd.Context(), args[0], address)
			if err != nil {
				return err
			}
			var j groupJournal
			if err := json.Unmarshal(raw, &j); err != nil {
				return fmt.Errorf("the journal cannot be read: %w", err)
			}
			if len(j.Rebalances) == 0 { // which the coordinator says of any name
				if _, err := cl.describeGroup(cmd.Context(), args[0], c.now()); errors.Is(err, kerr.GroupIDNotFound) {
					return err
				}
			}
			return c.print(raw, func(w io.Writer) { j.write(w, args[0]) })
		},
	}
	cmd.Flags().StringVar(&address, "http", "", "where the coordinator serves metrics and health, as host:port; the broker is asked by default")
	return cmd
}

// fetchGroupJournal asks the coordinator of a group for its journal. address is where; empty: the broker says so.
func (cl *client) fetchGroupJournal(ctx context.Context, group, address string) (json.RawMessage, error) {
	coordinators := cl.admin.FindGroupCoordinators(ctx, group)
	coordinator := coordinators[group]
	if coordinator.Err != nil {
		return nil, groupError(group, coordinator.Err)
	}
	if address == "" {
		var err error
		if address, err = cl.httpListenerAddress(ctx, coordinator.NodeID, coordinator.Host); err != nil {
			return nil, err
		}
	}
	unreachable := func(err error) error {
		return &userError{
			message: fmt.Sprintf("broker %d keeps the journal, and http://%s cannot be reached from here: %v", coordinator.NodeID, address, translateNetError(err)),
			hint:    "run this on the broker's machine, or name the way there with --http host:port",
			err:     err,
		}
	}
	raw, err := fetchJournal(ctx, address, group)
	if err != nil {
		return nil, unreachable(err)
	}
	var journal groupJournal
	meta, err := cl.admin.BrokerMetadata(ctx)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	if json.Unmarshal(raw, &journal) != nil || journal.Cluster != meta.Cluster {
		return nil, unreachable(errors.New("another program answers there"))
	}
	return raw, nil
}

// httpListenerAddress is where a broker serves metrics and health.
func (cl *client) httpListenerAddress(ctx context.Context, node int32, host string) (string, error) {
	const key = "moldau.http.listener"
	configs, err := cl.describeConfigs(ctx, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(node)), nil, true)
	if err != nil {
		return "", err
	}
	for _, c := range configs {
		if c.Key != key || c.Value == nil {
			continue
		}
		listenHost, port, err := net.SplitHostPort(*c.Value)
		if err != nil {
			return "", &userError{message: fmt.Sprintf("broker %d serves no metrics, and with them no journal", node), hint: "give it an address: --set " + key + "=127.0.0.1:9644"}
		}
		if ip := net.ParseIP(listenHost); listenHost == "" || ip != nil && ip.IsUnspecified() {
			listenHost = host
		}
		return net.JoinHostPort(listenHost, port), nil
	}
	return "", &userError{message: fmt.Sprintf("broker %d keeps no journal of rebalances: it is not one of Moldau", node), hint: "moldau group describe"}
}

// maxJournalBytes bounds what is read of an answer.
const maxJournalBytes = 32 << 20

func fetchJournal(ctx context.Context, address, group string) (json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/groups/"+url.PathEscape(group)+"/journal", nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answers %s", resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxJournalBytes))
}

// causeDescriptions says what a member did that its group has to rebalance for.
var causeDescriptions = map[string]string{
	"join":              "joined",
	"leave":             "left",
	"removal":           "was taken out",
	"session-timeout":   "was not heard of within its session time-out",
	"rebalance-timeout": "kept the others waiting beyond the rebalance time-out",
	"subscription":      "subscribes to other topics",
	"assignor":          "offers other assignors",
	"release":           "gave up partitions for others",
	"request":           "asked for it",
	"topics":            "topics came or went, or have more partitions",
	"protocol":          "is now among members that all speak the classic protocol",
}

func (j groupJournal) write(w io.Writer, group string) {
	if len(j.Rebalances) == 0 {
		fmt.Fprintf(w, "group %s has not rebalanced since its coordinator started, %s\n", group, j.Since.Local().Format(time.DateTime))
		return
	}
	var rows [][]string
	for _, r := range j.Rebalances {
		rows = append(rows, r.row())
	}
	writeTable(w, []string{"BEGAN", "TOOK", "GENERATION", "MEMBERS", "MOVED", "STOPPED", "CAUSE"}, rows)
}

func (r groupRebalance) row() []string {
	row := []string{r.Began.Local().Format(time.DateTime), "under way", "-", "-", "-", "-", r.cause()}
	if r.Seconds == nil {
		return row
	}
	row[1], row[2], row[3] = formatSecondsAsDuration(*r.Seconds), strconv.Itoa(int(r.Generation)), strconv.Itoa(r.Members)
	if r.Moved != nil {
		row[4] = strconv.Itoa(*r.Moved)
	}
	stopped, longest := 0, 0.0
	for _, s := range r.Stops {
		stopped, longest = stopped+s.Partitions, max(longest, s.Seconds)
	}
	if stopped > 0 {
		row[5] = fmt.Sprintf("%d for %s", stopped, formatSecondsAsDuration(longest))
	}
	return row
}

// cause is what the first trigger was, and how many more there were.
func (r groupRebalance) cause() string {
	if len(r.Triggers) == 0 {
		return "-"
	}
	t := r.Triggers[0]
	description, ok := causeDescriptions[t.Cause]
	if !ok {
		description = t.Cause
	}
	text := t.Member.name()
	if t.Member.Host != "" {
		text += " at " + strings.TrimPrefix(t.Member.Host, "/")
	}
	text = strings.TrimSpace(text + " " + description)
	if t.Reason != "" {
		text += ": " + t.Reason
	}
	if n := len(r.Triggers) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	return text
}

func (m journalMember) name() string {
	if m.Instance != "" {
		return m.Instance
	}
	return m.ID
}

func formatSecondsAsDuration(s float64) string {
	return saturate.Seconds(s).Round(time.Millisecond).String()
}
