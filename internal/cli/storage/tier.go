package storage

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/tieradmin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/tools/tiertool"
)

// NewTier returns the command `moldau tier`.
func NewTier(c *command.CLI) *cobra.Command {
	return command.NewParent("tier", "Inspect and verify tiered storage, and restore topics from it", `  moldau tier status
  moldau tier verify orders
  moldau tier restore --dry-run`,
		c.Watchable(newTierStatus(c)), newTierVerify(c), newTierRestore(c), newTierTakeOwnership(c))
}

func newTierStatus(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "status [TOPIC]",
		Short: "Show how much of each tiered topic is local and remote",
		Long: `Show the tiered topics, or the partitions of one of them.

The offsets from START to REMOTE END are in remote storage, and those from LOCAL START
to END are on the leader's disk. NOT UPLOADED counts the records that exist only on the
brokers. REMOTE is the size that retention.bytes counts, and STORED is what remains of it
in the bucket after compression. With -o json, the output always has one entry per partition.`,
		Example: `  moldau tier status
  moldau tier status orders -o json`,
		Args:              command.ArgsBetween(0, 1),
		ValidArgsFunction: c.CompleteTopics,
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			topic := cmp.Or(args...) // empty without an argument, which selects all topics
			statuses, err := tieradmin.Statuses(ctx, cl.Admin, topic)
			switch {
			case err != nil:
				return err
			case topic == "":
				return c.PrintWithSuggestedCommands(statuses, func(w io.Writer) { writeTieredTopics(w, statuses) })
			case len(statuses) == 0:
				return notTieredError(topic)
			}
			return c.PrintWithSuggestedCommands(statuses, func(w io.Writer) { writeTieredPartitions(w, statuses) })
		}),
	}
}

func notTieredError(topic string) error {
	return &admin.Error{
		Message: fmt.Sprintf("topic %s does not use tiered storage", topic),
		Hint: fmt.Sprintf("enable it with: moldau topic alter %s -c remote.storage.enable=true",
			humanize.ShellWord(topic)),
	}
}

func writeTieredTopics(w io.Writer, statuses []tieradmin.Status) {
	if len(statuses) == 0 {
		fmt.Fprintln(w, "no topic uses tiered storage")
		return
	}
	defer writeReadOnlyTopics(w, statuses)
	var rows [][]string
	for len(statuses) > 0 {
		// The statuses are sorted by topic. sum adds up the n partitions of the first topic.
		sum := statuses[0]
		n := 1
		for ; n < len(statuses) && statuses[n].Topic == sum.Topic; n++ {
			s := statuses[n]
			sum.RemoteSegments += s.RemoteSegments
			sum.RemoteBytes += s.RemoteBytes
			sum.StoredBytes += s.StoredBytes
			sum.LocalBytes = addOptional(sum.LocalBytes, s.LocalBytes)
			sum.Unuploaded = addOptional(sum.Unuploaded, s.Unuploaded)
			sum.NewestRemoteTimestamp = max(sum.NewestRemoteTimestamp, s.NewestRemoteTimestamp)
		}
		rows = append(rows, append([]string{sum.Topic, strconv.Itoa(n)}, tierSizes(sum)...))
		statuses = statuses[n:]
	}
	command.WriteTable(w, []string{
		"TOPIC", "PARTITIONS", "SEGMENTS", "REMOTE", "STORED", "LOCAL", "NOT UPLOADED", "NEWEST REMOTE RECORD",
	}, rows)
}

// writeReadOnlyTopics names each topic whose objects the cluster does not own, as after a restore.
// Partition 0 stands for the topic, so that it is named once.
func writeReadOnlyTopics(w io.Writer, statuses []tieradmin.Status) {
	for _, s := range statuses {
		if s.ReadOnly && s.Partition == 0 {
			fmt.Fprintf(w, "the bucket is read-only for %s: "+
				"nothing is uploaded or deleted until 'moldau tier take-ownership'\n", s.Topic)
		}
	}
}

func writeTieredPartitions(w io.Writer, statuses []tieradmin.Status) {
	defer writeReadOnlyTopics(w, statuses)
	var rows [][]string
	for _, s := range statuses {
		rows = append(rows, append([]string{
			strconv.Itoa(int(s.Partition)), command.FormatOptional(s.Start), command.FormatOptional(s.LocalStart),
			command.FormatOptional(&s.RemoteEnd), command.FormatOptional(s.End),
		}, tierSizes(s)...))
	}
	command.WriteTable(w, []string{
		"PARTITION", "START", "LOCAL START", "REMOTE END", "END", "SEGMENTS", "REMOTE", "STORED", "LOCAL",
		"NOT UPLOADED", "NEWEST REMOTE RECORD",
	}, rows)
}

// tierSizes formats the columns that the tables of topics and partitions share.
func tierSizes(s tieradmin.Status) []string {
	local := "-"
	if s.LocalBytes != nil {
		local = command.FormatBytes(float64(*s.LocalBytes))
	}
	return []string{
		humanize.Count(int64(s.RemoteSegments)), command.FormatBytes(float64(s.RemoteBytes)),
		command.FormatBytes(float64(s.StoredBytes)), local,
		command.FormatOptional(s.Unuploaded), formatRecordTime(s.NewestRemoteTimestamp),
	}
}

// addOptional returns the sum of a and b, or nil if either is unknown.
func addOptional(a, b *int64) *int64 {
	if a == nil || b == nil {
		return nil
	}
	return new(*a + *b)
}

func formatRecordTime(ts moldau.Timestamp) string {
	if ts < 0 {
		return "-"
	}
	return time.UnixMilli(int64(ts)).UTC().Format(time.RFC3339)
}

// bucketFlags locate the remote storage of a cluster from this machine.
type bucketFlags struct {
	URL string
	objectstore.Options
}

const bucketHelp = `This command reads the bucket itself, with the default credentials of its cloud on
this machine. It asks a broker for the location, unless --url is set.`

func (f *bucketFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.URL, "url", "",
		"s3://, gs://, abfss:// or file:// URL (default: the brokers' moldau.remote.storage.url)")
	cmd.Flags().StringVar(&f.Endpoint, "endpoint", "",
		"URL of the S3 service, if it is not the one that the brokers use")
	cmd.Flags().StringVar(&f.Region, "region", "",
		"region of the bucket (default: that of the brokers, or $AWS_REGION)")
	registerS3Flags(cmd, &f.Options)
}

// readBucket opens the object store and lists the topics that have objects in it. cl may be nil if
// the flags have a URL. The caller must close the store.
func readBucket(
	ctx context.Context, c *command.CLI, f bucketFlags, cl *command.Client,
) (objectstore.Store, []*tiertool.Topic, error) {
	if f.URL == "" {
		configured, err := tieradmin.DescribeRemoteStorage(ctx, cl.Admin)
		if err != nil {
			return nil, nil, err
		}
		if configured.URL == "" {
			return nil, nil, &admin.Error{
				Message: "the cluster has no remote storage",
				Hint:    "start the brokers with moldau.remote.storage.url",
			}
		}
		f.URL = configured.URL
		f.Endpoint = cmp.Or(f.Endpoint, configured.Endpoint)
		f.Region = cmp.Or(f.Region, configured.Region)
		f.AddressingStyle = cmp.Or(f.AddressingStyle, configured.AddressingStyle)
		f.Encryption = configured.Encryption
		f.KMSKey = configured.KMSKey
		f.StorageClass = configured.StorageClass
	}
	f.Patience = objectstore.CommandPatience
	store, err := objectstore.Open(env.Real(), f.URL, f.Options)
	if err != nil {
		return nil, nil, err
	}
	status := c.NewThrottledProgress()
	defer status.Clear()
	topics, err := tiertool.ReadInventory(ctx, store, func(objects int) {
		status.Show(func() string { return "listed " + humanize.Plural(int64(objects), "object") })
	})
	if err != nil {
		store.Close()
		return nil, nil, err
	}
	return store, topics, nil
}
