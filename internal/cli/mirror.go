package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics and group offsets from another cluster, the source. Its topics are
// read-only until a promotion (which loses nothing) or a failover (which does without the source).
// A snapshot is a set of offsets at which no transaction is copied only in part.

func newMirror(c *cli) *cobra.Command {
	const examples = `  moldau mirror create prod
  moldau mirror status prod
  moldau mirror promote prod`
	return newParentCommand("mirror", "Copy topics and groups from another cluster, at the same offsets", examples,
		newMirrorCreate(c), newMirrorList(c), newMirrorStatus(c), newMirrorPromote(c), newMirrorFailover(c),
		newMirrorResume(c), newMirrorResync(c), newMirrorDelete(c), newMirrorCopyACLs(c))
}

// sendToMirror sends a command, and returns the mirrors that it concerns.
func (c *cli) sendToMirror(ctx context.Context, command mirrorctl.Command) ([]mirrorctl.Report, error) {
	cl, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	return cl.admin.Mirror(ctx, command)
}

// printMirror sends a command for one mirror, and prints the mirror's report. The function text
// writes the report unless the user has asked for JSON.
func (c *cli) printMirror(
	ctx context.Context, command mirrorctl.Command, text func(io.Writer, mirrorctl.Report),
) error {
	if command.Mirror == "" {
		return usagef("the name of the mirror is empty")
	}
	reports, err := c.sendToMirror(ctx, command)
	if err != nil {
		return err
	}
	if len(reports) == 0 {
		return fmt.Errorf("the mirror %q has been deleted", command.Mirror)
	}
	return c.printWithSuggestedCommands(reports[0], func(w io.Writer) { text(w, reports[0]) })
}

// withExclusions returns the patterns as a mirror stores them: in one list, with "!" before each
// excluded one. It drops an empty included pattern, which selects nothing.
func withExclusions(included, excluded []string) (patterns []string) {
	for _, pattern := range included {
		if pattern != "" {
			patterns = append(patterns, pattern)
		}
	}
	for _, pattern := range excluded {
		patterns = append(patterns, "!"+pattern)
	}
	return patterns
}

func newMirrorCreate(c *cli) *cobra.Command {
	var topics, groups, excludedTopics, excludedGroups []string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Start copying from another cluster",
		Long: `Start copying topics from a Kafka-compatible cluster, with their offsets, configs and groups.
Topics and partitions that appear later are copied too. The copies are read-only until they
are promoted.

On every broker, moldau.mirror.NAME.config must name a file with Kafka client properties:
the source's bootstrap.servers and any credentials. Patterns are regular expressions for
whole names.`,
		Example: `  moldau mirror create prod
  moldau mirror create shop --topics 'orders|shop-.*' --groups 'shop-.*' --exclude-topics '.*-tmp'`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.printMirror(cmd.Context(), mirrorctl.Command{
				Action:        mirrorctl.Create,
				Mirror:        args[0],
				TopicPatterns: withExclusions(topics, excludedTopics),
				GroupPatterns: withExclusions(groups, excludedGroups),
			}, func(w io.Writer, r mirrorctl.Report) {
				fmt.Fprintf(w, "mirror %s copies %s from cluster %s\n",
					r.Name, humanize.Plural(int64(len(r.Topics)), "topic"), printable(r.SourceClusterID))
				writeMirrorFindings(w, r)
				fmt.Fprintln(w, "follow it with: moldau mirror status", r.Name)
			})
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&topics, "topics", []string{".*"}, "pattern of the topics to copy (repeatable)")
	f.StringArrayVar(&groups, "groups", []string{".*"}, "pattern of the groups and queues to copy (repeatable)")
	f.StringArrayVar(&excludedTopics, "exclude-topics", nil, "pattern of topics to leave out (repeatable)")
	f.StringArrayVar(&excludedGroups, "exclude-groups", nil, "pattern of groups to leave out (repeatable)")
	return cmd
}

func newMirrorPromote(c *cli) *cobra.Command {
	command := mirrorctl.Command{Action: mirrorctl.Promote}
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "promote NAME [TOPIC...]",
		Short: "Make mirrored topics writable, losing nothing",
		Long: `Copy the last records and group offsets, and make the topics writable. Stop their producers and
consumers first. The command refuses, and the mirror goes on, while the source is written, has
an open transaction or has members in a mirrored group. Named topics must share no group with
the others.

The brokers carry out the promotion, so an interruption leaves all the topics either promoted
or mirroring. Until the mirror is deleted, it warns if clients still use the source.`,
		Example: `  moldau mirror promote prod --wait 5m
  moldau mirror promote prod orders payments`,
		Args: argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			command.Mirror = args[0]
			command.Topics = args[1:]
			return c.promoteMirror(cmd.Context(), command, wait)
		},
	}
	cmd.Flags().DurationVar(&wait, "wait", 0, "try for this long while the source is active or the copy is behind")
	cmd.Flags().BoolVar(&command.VisibleOnly, "visible-only", false,
		"promote although the source's ACLs may hide topics or groups from the mirror")
	return cmd
}

func (c *cli) promoteMirror(ctx context.Context, command mirrorctl.Command, wait time.Duration) error {
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	progress := c.newThrottledProgress()
	reports, err := cl.admin.PromoteMirror(ctx, command, wait, func(obstacles []string) {
		progress.show(func() string { return "waiting: " + printable(obstacles[0]) })
	})
	progress.clear()
	if ctx.Err() != nil {
		advice := c.addFlagsToSuggestions("an attempt that has begun may still succeed; see: moldau mirror status")
		fmt.Fprintln(c.stderr, advice, command.Mirror)
	}
	if err != nil {
		return err
	}
	if len(reports) == 0 {
		return fmt.Errorf("the mirror %q has been deleted", command.Mirror)
	}
	r := reports[0]
	err = c.printWithSuggestedCommands(r, func(w io.Writer) {
		writePromoted(w, r)
		writeMirrorFindings(w, r)
	})
	if err == nil && len(r.Warnings) > 0 {
		return errors.New("the topics are promoted, but clients have used the source since")
	}
	return err
}

func writePromoted(w io.Writer, r mirrorctl.Report) {
	fmt.Fprintf(w, "mirror %s: %d of %s promoted; start their clients with this cluster's address\n",
		r.Name, countInState(r, schema.Promoted), humanize.Plural(int64(len(r.Topics)), "topic"))
}

func newMirrorFailover(c *cli) *cobra.Command {
	var confirmed confirmation
	command := mirrorctl.Command{Action: mirrorctl.Failover}
	cmd := &cobra.Command{
		Use:   "failover NAME [TOPIC...]",
		Short: "Make mirrored topics writable without the source",
		Long: `Stop copying, abort the open transactions and make the topics writable. The source is not
contacted. Records that were not copied yet are missing, and groups continue at the offsets
that were last copied. This cannot be undone. If the source is running, use promote.

If the mirror has a snapshot of a Moldau source, all topics and groups return to it, so that each
transaction is complete or invisible. The copied records that follow the snapshot are removed.`,
		Example: `  moldau mirror failover prod
  moldau mirror failover prod orders --inconsistent --yes`,
		Args: argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			command.Mirror = args[0]
			command.Topics = args[1:]
			err := c.askToProceed(cmd.Context(), confirmed, "fail over", func(w io.Writer) {
				c.previewFailover(cmd.Context(), w, command)
			})
			if err != nil {
				return err
			}
			return c.printMirror(cmd.Context(), command, c.writeFailover)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&command.Inconsistent, "inconsistent", false, "keep all copied records, which may split transactions")
	// A snapshot is stale if the mirror may have copied for a long time since. Returning to it
	// removes all those records, so the brokers refuse without this flag.
	f.BoolVar(&command.AcceptStale, "accept-stale", false, "return to the snapshot even if it is stale")
	cmd.MarkFlagsMutuallyExclusive("inconsistent", "accept-stale")
	confirmed.addFlag(cmd)
	return cmd
}

// previewFailover says what a failover would lose.
func (c *cli) previewFailover(ctx context.Context, w io.Writer, command mirrorctl.Command) {
	fmt.Fprintln(w, "The topics will never get the records that have not been copied yet.")
	if command.Inconsistent {
		fmt.Fprintln(w, "Transactions may be split.")
		return
	}
	reports, err := c.sendToMirror(ctx, mirrorctl.Command{Action: mirrorctl.Describe, Mirror: command.Mirror})
	if err != nil || len(reports) == 0 { // the failover reports the error, if it lasts
		fmt.Fprintln(w, "If the mirror has a snapshot, they also lose the records that follow it.")
		return
	}
	takenAt := reports[0].Snapshot.TakenAt
	if takenAt.IsZero() {
		fmt.Fprintln(w, "The mirror has no snapshot, so transactions may be split.")
		return
	}
	age := max(c.now().Sub(takenAt), 0).Round(time.Second)
	fmt.Fprintf(w, "They return to the snapshot of %s, %v ago, and lose the records that follow it.\n",
		takenAt.Format(time.RFC3339), age)
}

func (c *cli) writeFailover(w io.Writer, r mirrorctl.Report) {
	var partitions []wire.MirrorPartitionStatus
	for _, topic := range r.Topics {
		if topic.State == schema.Promoted {
			partitions = append(partitions, topic.Partitions...)
		}
	}
	writePromoted(w, r)
	if s := r.Snapshot; s.FailedOver {
		fmt.Fprintf(w, "The topics and groups are as the source was at %s.\n", s.TakenAt.Format(time.RFC3339))
		if s.Damage == "" { // Damage says why the snapshot could not be restored exactly
			fmt.Fprintln(w, "Each transaction is complete or invisible.")
			return
		}
		fmt.Fprintln(w, "warning: the failover is not consistent:", printable(s.Damage))
	}
	if len(partitions) == 0 {
		return
	}
	fmt.Fprintln(w)
	writeMirrorPartitions(w, partitions)
	fmt.Fprintln(w, "\nThis is the last known lag. Whatever the source accepted after the last contact is missing too.")
	fmt.Fprintf(w, "Groups may read records again; their offsets were last copied: %s.\n", c.formatLastSync(r))
	fmt.Fprintln(w, "A transaction may be committed in one partition, and aborted or absent in another.")
}

func newMirrorResume(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "resume NAME [TOPIC...]",
		Short: "Try to copy stopped partitions again",
		Long: `Compare the stopped partitions with the source again, and continue if they agree. Use it once the
cause is gone, such as a wrong address of the source. A cause that remains stops them again.`,
		Example: "  moldau mirror resume prod",
		Args:    argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			command := mirrorctl.Command{Action: mirrorctl.Resume, Mirror: args[0], Topics: args[1:]}
			return c.printMirror(cmd.Context(), command, func(w io.Writer, r mirrorctl.Report) {
				fmt.Fprintln(w, "resumed; see whether the partitions continue with: moldau mirror status", r.Name)
			})
		},
	}
}

func newMirrorResync(c *cli) *cobra.Command {
	var confirmed confirmation
	cmd := &cobra.Command{
		Use:   "resync NAME TOPIC...",
		Short: "Delete mirrored topics and copy them from the start",
		Long: `Delete the copies of topics, and copy what the source has now. Use it after the source has
recreated a topic or lost records. Records that only the copy has are lost; to keep them,
fail the topic over instead.`,
		Example: "  moldau mirror resync prod orders",
		Args:    argsBetween(2, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			topics := args[1:]
			action := "delete and copy " + humanize.Plural(int64(len(topics)), "topic")
			if err := c.askToProceed(cmd.Context(), confirmed, action, listNames(topics)); err != nil {
				return err
			}
			command := mirrorctl.Command{Action: mirrorctl.Resync, Mirror: args[0], Topics: topics}
			return c.printMirror(cmd.Context(), command, func(w io.Writer, _ mirrorctl.Report) {
				fmt.Fprintln(w, "copying from the start:", strings.Join(topics, ", "))
			})
		},
	}
	confirmed.addFlag(cmd)
	return cmd
}

func newMirrorDelete(c *cli) *cobra.Command {
	var confirmed confirmation
	command := mirrorctl.Command{Action: mirrorctl.Delete}
	cmd := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a mirror",
		Long: `Delete a mirror, which stops watching its source. Promoted topics stay. If other topics remain,
the command refuses unless --delete-topics is given. The source is never changed.`,
		Example: `  moldau mirror delete prod
  moldau mirror delete trial --delete-topics`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			command.Mirror = args[0]
			if command.DeleteTopics {
				err := c.askToProceed(cmd.Context(), confirmed, "delete the mirror and its topics", func(w io.Writer) {
					fmt.Fprintln(w, "All topics of the mirror that are not promoted will be deleted in this cluster.")
				})
				if err != nil {
					return err
				}
			}
			if _, err := c.sendToMirror(cmd.Context(), command); err != nil {
				return err
			}
			return c.print(map[string]string{"deleted": args[0]}, func(w io.Writer) {
				fmt.Fprintln(w, "deleted mirror", args[0])
			})
		},
	}
	cmd.Flags().BoolVar(&command.DeleteTopics, "delete-topics", false, "also delete the topics that are not promoted")
	confirmed.addFlag(cmd)
	return cmd
}

func newMirrorCopyACLs(c *cli) *cobra.Command {
	var source sourceFlags
	var isDryRun bool
	cmd := &cobra.Command{
		Use:   "copy-acls",
		Short: "Copy the ACLs and quotas of another cluster",
		Long: `Add the ACLs and quotas of another cluster to this one, once, and list the SCRAM users that are
missing here. Their passwords cannot be read. The command connects to the source itself, with
an administrator's credentials, so that the mirror needs no such rights. To copy schemas with
their IDs, use 'moldau schema import'.`,
		Example: `  moldau mirror copy-acls --source-bootstrap-server kafka1:9092 --dry-run
  moldau mirror copy-acls --source-command-config kafka-admin.properties`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(source.bootstrap) == 0 && source.commandConfig == "" {
				return usagef("name the source with --source-bootstrap-server or --source-command-config")
			}
			from, err := c.forSourceCluster(source).connect(cmd.Context())
			if err != nil {
				return err
			}
			defer from.Close()
			to, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer to.Close()
			result, err := to.admin.CopyAccess(cmd.Context(), from.admin, isDryRun)
			if err != nil {
				return err
			}
			return c.printWithSuggestedCommands(result, func(w io.Writer) { writeAccessCopy(w, result, isDryRun) })
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&source.bootstrap, "source-bootstrap-server", nil, "brokers of the source")
	f.StringVar(&source.commandConfig, "source-command-config", "", "Kafka client properties file for the source")
	f.BoolVar(&isDryRun, "dry-run", false, "print what would be copied")
	return cmd
}

func writeAccessCopy(w io.Writer, result admin.AccessCopy, isDryRun bool) {
	for _, a := range result.ACLs {
		fmt.Fprintln(w, printable(fmt.Sprintf("ACL: %s %s to %s %s %s (%s) from %s",
			a.Permission, a.Principal, a.Operation, a.ResourceType, a.Name, a.Pattern, a.Host)))
	}
	for _, q := range result.Quotas {
		fmt.Fprintln(w, "quotas:", printable(q.Entity.String()))
	}
	verb := "copied"
	if isDryRun {
		verb = "would copy"
	}
	fmt.Fprintf(w, "%s %s and %s\n", verb,
		humanize.Plural(int64(len(result.ACLs)), "ACL"), humanize.Plural(int64(len(result.Quotas)), "quota set"))
	for _, user := range result.MissingUsers {
		fmt.Fprintf(w, "the SCRAM user %s is missing here; create it with 'moldau user'\n", printable(user))
	}
	for _, warning := range result.Warnings {
		fmt.Fprintln(w, "warning:", warning)
	}
}
