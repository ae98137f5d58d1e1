package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

func newClusterLogDirs(c *command.CLI) *cobra.Command {
	var topics []string
	cmd := &cobra.Command{
		Use:   "log-dirs [NODE...]",
		Short: "Show the disks of the brokers and the replicas on them",
		Long: `Show the log directories of all live brokers, or of the named ones. SIZE is that of the replicas,
and FREE and CAPACITY are those of the file system. With --topic, the command lists each replica
of those topics instead. -o json always lists the replicas.`,
		Example: `  moldau cluster log-dirs
  moldau cluster log-dirs 1 2 --topic orders`,
		RunE: func(cmd *cobra.Command, args []string) error {
			brokers, err := parseNodeIDs(args...)
			if err != nil {
				return err
			}
			return describeLogDirs(cmd.Context(), c, brokers, topics)
		},
	}
	cmd.Flags().StringSliceVar(&topics, "topic", nil, "list the replicas of these topics")
	return cmd
}

func describeLogDirs(ctx context.Context, c *command.CLI, brokers []int32, topics []string) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if len(brokers) == 0 {
		live, err := cl.Admin.Kadm.ListBrokers(ctx)
		if err != nil {
			return admin.Translate(err)
		}
		brokers = live.NodeIDs()
	}
	var partitions kadm.TopicsSet
	write := writeLogDirs
	if len(topics) > 0 {
		details, err := cl.Admin.TopicDetails(ctx, topics...)
		if err != nil {
			return err
		}
		partitions = details.TopicsSet()
		write = writeDirReplicas
	}
	dirs, err := cl.Admin.LogDirs(ctx, brokers, partitions)
	if len(dirs) == 0 {
		return err
	}
	printErr := c.Print(dirs, func(w io.Writer) { write(w, dirs) })
	return errors.Join(err, printErr)
}

func writeLogDirs(w io.Writer, dirs []admin.LogDir) {
	ifKnown := func(bytes int64) string {
		if bytes < 0 {
			return "-"
		}
		return command.FormatBytes(float64(bytes))
	}
	var rows [][]string
	for _, d := range dirs {
		rows = append(rows, []string{
			fmt.Sprint(d.Broker), d.Path, strconv.Itoa(len(d.Replicas)),
			ifKnown(d.Bytes), ifKnown(d.UsableBytes), ifKnown(d.TotalBytes), logDirState(d),
		})
	}
	command.WriteTable(w, []string{"BROKER", "DIRECTORY", "REPLICAS", "SIZE", "FREE", "CAPACITY", "STATE"}, rows)
}

// logDirState returns the most serious condition of d.
func logDirState(d admin.LogDir) string {
	switch {
	case d.Error != "":
		return d.Error
	case d.Full:
		return "full"
	case d.LowOnSpace:
		return "low on space"
	case d.Cordoned:
		return "cordoned"
	}
	return "ok"
}

func writeDirReplicas(w io.Writer, dirs []admin.LogDir) {
	var rows [][]string
	for _, d := range dirs {
		for _, r := range d.Replicas {
			size := command.FormatBytes(float64(r.Bytes))
			if r.IsFuture {
				size += " (being copied)"
			}
			rows = append(rows, []string{fmt.Sprint(d.Broker), d.Path, r.Topic, fmt.Sprint(r.Partition), size})
		}
	}
	command.WriteTable(w, []string{"BROKER", "DIRECTORY", "TOPIC", "PARTITION", "SIZE"}, rows)
}
