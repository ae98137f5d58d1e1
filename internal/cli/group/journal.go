package group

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

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

func newGroupJournal(c *command.CLI) *cobra.Command {
	var address string
	cmd := &cobra.Command{
		Use:   "journal NAME",
		Short: "Show the rebalance history of a group",
		Long: `Show the rebalance history of a group: the cause of each rebalance, the number of
partitions that moved, and how long consumption was interrupted.

STOPPED is the number of partitions that had no consumer, because they were revoked
or their member was gone, and the longest such interval. Use -o json to see the
members and partitions.

The group coordinator records the history since its last start and serves it on its
HTTP listener (moldau.http.listener), which by default accepts only local
connections.`,
		Example: `  moldau group journal billing
  moldau group journal billing -o json
  moldau group journal billing --http broker1:9644`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			raw, err := fetchGroupJournal(ctx, cl, args[0], address)
			if err != nil {
				return err
			}
			var j admin.Journal
			if err := json.Unmarshal(raw, &j); err != nil {
				return fmt.Errorf("cannot decode the rebalance journal: %w", err)
			}
			if len(j.Rebalances) == 0 { // the journal is also empty for an unknown group
				_, err := cl.Admin.DescribeGroup(ctx, args[0], c.Now())
				if errors.Is(err, kerr.GroupIDNotFound) {
					return err
				}
			}
			return c.Print(raw, func(w io.Writer) { writeJournal(w, j, args[0]) })
		}),
	}
	cmd.Flags().StringVar(&address, "http", "",
		"host:port or https://host:port of the coordinator's HTTP listener (default: from the broker's config)")
	return cmd
}

// fetchGroupJournal returns a group's journal, which is its rebalance history, from its
// coordinator. address is the coordinator's HTTP listener; if it is empty, it is read from the
// broker's config.
func fetchGroupJournal(ctx context.Context, cl *command.Client, group, address string) (json.RawMessage, error) {
	coordinators := cl.Admin.Kadm.FindGroupCoordinators(ctx, group)
	coordinator := coordinators[group]
	if coordinator.Err != nil {
		return nil, admin.GroupError(group, coordinator.Err)
	}
	if address == "" {
		var err error
		if address, err = httpListenerAddress(ctx, cl, coordinator.NodeID, coordinator.Host); err != nil {
			return nil, err
		}
	}
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	unreachable := func(err error) error {
		return &admin.Error{
			Message: fmt.Sprintf("cannot fetch the journal from broker %d at %s: %v",
				coordinator.NodeID, address, admin.Translate(err)),
			Hint: "run this command on the broker's host, or specify a reachable address with --http host:port",
			Err:  err,
		}
	}
	raw, err := fetchJournal(ctx, cl, address, group)
	if err != nil {
		return nil, unreachable(err)
	}
	var journal admin.Journal
	meta, err := cl.Admin.Kadm.BrokerMetadata(ctx)
	if err != nil {
		return nil, admin.Translate(err)
	}
	// A loopback address from the broker's config may lead to another cluster on this machine.
	if json.Unmarshal(raw, &journal) != nil || journal.Cluster != meta.Cluster {
		return nil, unreachable(errors.New("the server at this address does not belong to this cluster"))
	}
	return raw, nil
}

// httpListenerAddress returns the URL of a broker's HTTP listener, substituting host for a
// wildcard address.
func httpListenerAddress(ctx context.Context, cl *command.Client, node int32, host string) (string, error) {
	const key = "moldau.http.listener"
	name := strconv.Itoa(int(node))
	configs, err := cl.Admin.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker, name,
		nil /* keys */, true /* withDefaults */)
	if err != nil {
		return "", err
	}
	scheme := "http://"
	for _, c := range configs {
		if c.Key == "moldau.http.security.protocol" && c.Value != nil && *c.Value == config.SSL {
			scheme = "https://"
		}
	}
	for _, c := range configs {
		if c.Key != key || c.Value == nil {
			continue
		}
		listenHost, port, err := net.SplitHostPort(*c.Value)
		if err != nil {
			return "", &admin.Error{
				Message: fmt.Sprintf("broker %d has no HTTP listener to serve the journal", node),
				Hint:    "enable it with: --set " + key + "=127.0.0.1:9644",
			}
		}
		if ip := net.ParseIP(listenHost); listenHost == "" || (ip != nil && ip.IsUnspecified()) {
			listenHost = host
		}
		return scheme + net.JoinHostPort(listenHost, port), nil
	}
	return "", &admin.Error{
		Message: fmt.Sprintf("broker %d has no rebalance journal: it is not a Moldau broker", node),
		Hint:    "moldau group describe NAME",
	}
}

// maxJournalBytes limits how much of the HTTP response is read. The coordinator limits its journal,
// so a longer response is taken to come from another server.
const maxJournalBytes = 32 << 20

func fetchJournal(ctx context.Context, cl *command.Client, address, group string) (json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, command.ProbeTimeout) // the CLI's limit for a first response
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		address+"/groups/"+url.PathEscape(group)+"/journal", nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	if cl.Dialer.TLS != nil {
		transport.TLSClientConfig = cl.Dialer.TLS.Client(req.URL.Host)
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, tlsconfig.Explain(err) // rewords a failed TLS handshake
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("unexpected HTTP status %s", resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxJournalBytes))
}

func writeJournal(w io.Writer, j admin.Journal, group string) {
	if len(j.Rebalances) == 0 {
		fmt.Fprintf(w, "group %s has not rebalanced since its coordinator started at %s\n",
			group, j.Since.Local().Format(time.DateTime))
		return
	}
	var rows [][]string
	for _, r := range j.Rebalances {
		rows = append(rows, rebalanceRow(r))
	}
	command.WriteTable(w, []string{"STARTED", "DURATION", "GENERATION", "MEMBERS", "MOVED", "STOPPED", "CAUSE"}, rows)
}

func rebalanceRow(r admin.Rebalance) []string {
	began := r.Began.Local().Format(time.DateTime)
	if r.Seconds == nil { // the duration is not known yet
		return []string{began, "in progress", "-", "-", "-", "-", describeCause(r)}
	}
	moved, stops := "-", "-" // the columns MOVED and STOPPED
	if r.Moved != nil {      // nil if the coordinator could not decode the assignments
		moved = strconv.Itoa(*r.Moved)
	}
	stopped := 0   // partitions
	longest := 0.0 // seconds
	// Each of Stops is an interval in which the partitions of one member had no consumer. The
	// coordinator keeps only the ten longest, so the sum is too low if more members have stopped.
	for _, s := range r.Stops {
		stopped += s.Partitions
		longest = max(longest, s.Seconds)
	}
	if stopped > 0 {
		stops = fmt.Sprintf("%d for %s", stopped, formatSecondsAsDuration(longest))
	}
	return []string{
		began, formatSecondsAsDuration(*r.Seconds), strconv.Itoa(int(r.Generation)), strconv.Itoa(r.Members),
		moved, stops, describeCause(r),
	}
}

// describeCause describes the first trigger of a rebalance and counts the others.
func describeCause(r admin.Rebalance) string {
	switch len(r.Triggers) {
	case 0:
		return "-"
	case 1:
		return r.Triggers[0].String()
	}
	return fmt.Sprintf("%s (and %d more)", r.Triggers[0], len(r.Triggers)-1)
}

func formatSecondsAsDuration(s float64) string {
	return saturate.Seconds(s).Round(time.Millisecond).String()
}
