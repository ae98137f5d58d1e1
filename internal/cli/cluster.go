package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kversion"
)

// clusterInfo is the output of `cluster info`.
type clusterInfo struct {
	ID              string          `json:"id"`
	Controller      int32           `json:"controller"`
	Brokers         []clusterBroker `json:"brokers"`
	Features        []feature       `json:"features"`
	Topics          int             `json:"topics"`
	Partitions      int             `json:"partitions"`
	UnderReplicated int             `json:"underReplicatedPartitions"`
	Offline         int             `json:"offlinePartitions"`
}

type clusterBroker struct {
	ID      int32  `json:"id"`
	Address string `json:"address"`
	Rack    string `json:"rack,omitempty"`
	// Version is the Apache Kafka version guessed from the broker's ApiVersions response, or the
	// number of supported APIs if no version matches.
	Version string `json:"version"`
}

// feature is a finalized feature level of the cluster (KIP-584).
type feature struct {
	Name  string `json:"name"`
	Level int16  `json:"level"`
}

func newCluster(c *cli) *cobra.Command {
	return newParentCommand("cluster", "Inspect the cluster", "  moldau cluster info", newClusterInfo(c))
}

func newClusterInfo(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "info",
		Short: "Show the cluster ID, brokers, features and health",
		Example: `  moldau cluster info
  moldau cluster info --bootstrap-server kafka1:9092 -o json`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			info, err := cl.clusterInfo(cmd.Context())
			if err != nil {
				return err
			}
			return c.print(info, info.write)
		},
	}
}

func (cl *client) clusterInfo(ctx context.Context) (clusterInfo, error) {
	meta, err := cl.admin.Metadata(ctx)
	if err != nil {
		return clusterInfo{}, translateError(err, "", "")
	}
	info := clusterInfo{ID: meta.Cluster, Controller: meta.Controller, Brokers: []clusterBroker{}, Features: []feature{}}
	versions, err := cl.admin.ApiVersions(ctx)
	if err != nil && len(versions) == 0 {
		return clusterInfo{}, translateError(err, "", "")
	}
	for _, b := range meta.Brokers {
		v := versions[b.NodeID]
		broker := clusterBroker{ID: b.NodeID, Address: net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))), Version: guessVersion(v)}
		if b.Rack != nil {
			broker.Rack = *b.Rack
		}
		info.Brokers = append(info.Brokers, broker)
		if raw := v.Raw(); raw != nil && len(info.Features) == 0 {
			for _, f := range raw.FinalizedFeatures {
				info.Features = append(info.Features, feature{f.Name, f.MaxVersionLevel})
			}
		}
	}
	slices.SortFunc(info.Features, func(a, b feature) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range meta.Topics {
		t := summarizeTopic(d)
		info.Topics++
		info.Partitions += t.Partitions
		info.UnderReplicated += t.UnderReplicated
		info.Offline += t.Offline
	}
	return info, nil
}

// guessVersion summarizes an ApiVersions response as a Kafka version or a number of APIs.
func guessVersion(v kadm.BrokerApiVersions) string {
	raw := v.Raw()
	if v.Err != nil || raw == nil {
		return "no response"
	}
	guess := kversion.FromApiVersionsResponse(raw).VersionGuess()
	if strings.HasPrefix(guess, "v") || strings.HasPrefix(guess, "at least v") {
		return guess
	}
	// VersionGuess requires every API of a release, so it would report a very old version for a
	// broker that lacks just one.
	return plural(int64(len(raw.ApiKeys)), "API")
}

func (info clusterInfo) write(w io.Writer) {
	writeFields(w,
		"cluster", info.ID,
		"controller", strconv.Itoa(int(info.Controller)),
		"topics", fmt.Sprintf("%d with %s", info.Topics, plural(int64(info.Partitions), "partition")),
		"health", info.health(),
	)
	fmt.Fprintln(w)
	var rows [][]string
	for _, b := range info.Brokers {
		rack := b.Rack
		if rack == "" {
			rack = "-"
		}
		rows = append(rows, []string{strconv.Itoa(int(b.ID)), b.Address, rack, b.Version})
	}
	writeTable(w, []string{"BROKER", "ADDRESS", "RACK", "VERSION"}, rows)
	if len(info.Features) == 0 {
		return
	}
	rows = nil
	for _, f := range info.Features {
		rows = append(rows, []string{f.Name, strconv.Itoa(int(f.Level))})
	}
	fmt.Fprintln(w)
	writeTable(w, []string{"FEATURE", "LEVEL"}, rows)
}

func (info clusterInfo) health() string {
	if info.Offline == 0 && info.UnderReplicated == 0 {
		return "ok"
	}
	return fmt.Sprintf("%s offline, %d under-replicated (moldau topic list --under-replicated)",
		plural(int64(info.Offline), "partition"), info.UnderReplicated)
}
