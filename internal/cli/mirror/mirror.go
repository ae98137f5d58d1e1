// Package mirror has the commands of `moldau mirror`.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/mirroradmin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics and group offsets from another cluster, the source. Its topics are
// read-only until a promotion (which loses nothing) or a failover (which does without the source).
// A snapshot is a set of offsets at which no transaction is copied only in part.

// New returns the command `moldau mirror`.
func New(c *command.CLI) *cobra.Command {
	const examples = `  moldau mirror create prod
  moldau mirror status prod
  moldau mirror promote prod`
	return command.NewParent("mirror", "Copy topics and groups from another cluster, at the same offsets", examples,
		newMirrorCreate(c), newMirrorAlter(c), newMirrorList(c), newMirrorStatus(c), newMirrorPromote(c),
		newMirrorFailover(c), newMirrorResume(c), newMirrorResync(c), newMirrorDelete(c), newMirrorCopyACLs(c))
}

// sendToMirror sends a command, and returns the mirrors that it concerns.
func sendToMirror(ctx context.Context, c *command.CLI, request mirrorctl.Command) ([]mirrorctl.Report, error) {
	cl, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	return mirroradmin.Send(ctx, cl.Admin, request)
}

// printMirror sends a command for one mirror, and prints the mirror's report. The function text
// writes the report unless the user has asked for JSON.
func printMirror(
	ctx context.Context, c *command.CLI, request mirrorctl.Command, text func(io.Writer, mirrorctl.Report),
) error {
	report, err := askMirror(ctx, c, request)
	if err != nil {
		return err
	}
	return c.PrintWithSuggestedCommands(report, func(w io.Writer) { text(w, report) })
}

// askMirror sends a command for one mirror, and returns the mirror's report.
func askMirror(ctx context.Context, c *command.CLI, request mirrorctl.Command) (mirrorctl.Report, error) {
	if request.Mirror == "" {
		return mirrorctl.Report{}, command.Usagef("the name of the mirror is empty")
	}
	reports, err := sendToMirror(ctx, c, request)
	if err != nil {
		return mirrorctl.Report{}, err
	}
	if len(reports) == 0 {
		return mirrorctl.Report{}, fmt.Errorf("the mirror %q has been deleted", request.Mirror)
	}
	return reports[0], nil
}

// withExclusions returns the patterns as a mirror stores them: in one list, with "!" before each
// excluded one. It drops an empty pattern, which matches nothing.
func withExclusions(included, excluded []string) (patterns []string) {
	for _, pattern := range included {
		if pattern != "" {
			patterns = append(patterns, pattern)
		}
	}
	for _, pattern := range excluded {
		if pattern != "" {
			patterns = append(patterns, "!"+pattern)
		}
	}
	return patterns
}

// patternFlags select what a mirror copies.
type patternFlags struct{ topics, groups, excludedTopics, excludedGroups []string }

func (p *patternFlags) addFlags(cmd *cobra.Command, included []string) {
	f := cmd.Flags()
	f.StringArrayVar(&p.topics, "topics", included, "regular expression for the topics to copy (repeatable)")
	f.StringArrayVar(&p.groups, "groups", included, "regular expression for the groups and queues to copy (repeatable)")
	f.StringArrayVar(&p.excludedTopics, "exclude-topics", nil, "regular expression for topics to skip (repeatable)")
	f.StringArrayVar(&p.excludedGroups, "exclude-groups", nil, "regular expression for groups to skip (repeatable)")
	cmd.PreRunE = func(*cobra.Command, []string) error { return command.CheckRegexps(p.all()...) }
}

func (p *patternFlags) all() []string {
	return slices.Concat(p.topics, p.groups, p.excludedTopics, p.excludedGroups)
}

func newMirrorCreate(c *command.CLI) *cobra.Command {
	var p patternFlags
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Start copying from another cluster",
		Long: `Start copying topics from a Kafka-compatible cluster, with their offsets, configs and groups.
Topics and partitions that appear later are copied too. The copies are read-only until they
are promoted. From a Moldau source, the schemas are copied too, with their IDs.

If the source has promoted a mirror of this cluster, the topics here become read-only and
continue where that mirror ended. The command refuses a topic that was written here since.

On every broker, moldau.mirror.NAME.config must name a file with Kafka client properties:
the source's bootstrap.servers and any credentials. Patterns are regular expressions for
whole names.`,
		Example: `  moldau mirror create prod
  moldau mirror create shop --topics 'orders|shop-.*' --groups 'shop-.*' --exclude-topics '.*-tmp'`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return printMirror(cmd.Context(), c, mirrorctl.Command{
				Action:        mirrorctl.Create,
				Mirror:        args[0],
				TopicPatterns: withExclusions(p.topics, p.excludedTopics),
				GroupPatterns: withExclusions(p.groups, p.excludedGroups),
			}, writeMirrorSelection)
		},
	}
	p.addFlags(cmd, []string{".*"})
	return cmd
}

func writeMirrorSelection(w io.Writer, r mirrorctl.Report) {
	var copied int64
	for _, topic := range r.Topics {
		if topic.State != staterecord.Promoted && topic.Detached == "" {
			copied++
		}
	}
	fmt.Fprintf(w, "mirror %s copies %s from cluster %s\n",
		r.Name, humanize.Plural(copied, "topic"), command.Printable(r.SourceClusterID))
	if copied == 0 && len(r.Problems) == 0 {
		fmt.Fprintln(w, "a pattern is a regular expression for whole names, as in: moldau mirror alter", r.Name,
			"--topics 'a|b'")
	}
	WriteFindings(w, r)
	fmt.Fprintln(w, "follow it with: moldau mirror status", r.Name)
}

func newMirrorAlter(c *command.CLI) *cobra.Command {
	var p patternFlags
	cmd := &cobra.Command{
		Use:   "alter NAME",
		Short: "Change which topics and groups a mirror copies",
		Long: `Change the patterns of a mirror. Each flag replaces the patterns of its kind, and the others
stay. An empty pattern clears them.

A topic that is no longer selected keeps its read-only copy until you delete it, and continues
if it is selected again. A group that is no longer selected keeps its offsets.`,
		Example: `  moldau mirror alter prod --exclude-topics '.*-tmp' --exclude-topics legacy
  moldau mirror alter prod --topics 'orders|payments' --exclude-topics ''`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(p.all()) == 0 {
				return command.Usagef("give --topics, --groups, --exclude-topics or --exclude-groups")
			}
			current, err := askMirror(cmd.Context(), c, mirrorctl.Command{Action: mirrorctl.Describe, Mirror: args[0]})
			if err != nil {
				return err
			}
			return printMirror(cmd.Context(), c, mirrorctl.Command{
				Action:        mirrorctl.Alter,
				Mirror:        args[0],
				TopicPatterns: replacePatterns(current.TopicPatterns, p.topics, p.excludedTopics),
				GroupPatterns: replacePatterns(current.GroupPatterns, p.groups, p.excludedGroups),
			}, writeMirrorSelection)
		},
	}
	p.addFlags(cmd, nil)
	return cmd
}

// replacePatterns is withExclusions, but takes the patterns from current in place of an empty list.
func replacePatterns(current, included, excluded []string) []string {
	keepsIncluded, keepsExcluded := len(included) == 0, len(excluded) == 0
	for _, pattern := range current {
		expression, excludes := strings.CutPrefix(pattern, "!")
		switch {
		case excludes && keepsExcluded:
			excluded = append(excluded, expression)
		case !excludes && keepsIncluded:
			included = append(included, expression)
		}
	}
	return withExclusions(included, excluded)
}

func newMirrorPromote(c *command.CLI) *cobra.Command {
	request := mirrorctl.Command{Action: mirrorctl.Promote}
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "promote NAME [TOPIC...]",
		Short: "Make mirrored topics writable, losing nothing",
		Long: `Copy the last records and group offsets, and make the topics writable. From a Moldau source, also
copy the last schemas and the state of each job in a queue. Stop the topics' producers and
consumers first. The command refuses, and the mirror goes on, while the source is written, has
an open transaction or has members in a mirrored group. Named topics must share no group with
the others. A topic that the source has deleted or recreated is left out, and stays read-only.
If one was recreated, the command promotes the others and then fails: resync it, and repeat.

The brokers carry out the promotion, so an interruption leaves all the topics either promoted
or mirroring. Until the mirror is deleted, it warns if clients still use the source.`,
		Example: `  moldau mirror promote prod --wait 5m
  moldau mirror promote prod orders payments`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			request.Mirror = args[0]
			request.Topics = args[1:]
			return promoteMirror(ctx, c, cl, request, wait)
		}),
	}
	cmd.Flags().DurationVar(&wait, "wait", 0, "try for this long while the source is active or the copy is behind")
	cmd.Flags().BoolVar(&request.VisibleOnly, "visible-only", false,
		"promote although the source's ACLs may hide topics or groups from the mirror")
	cmd.Flags().BoolVar(&request.AllowMissingSchemas, "allow-missing", false,
		"promote although schemas cannot be copied, so that records may not decode, or decode wrongly")
	return cmd
}

func promoteMirror(
	ctx context.Context, c *command.CLI, cl *command.Client, request mirrorctl.Command, wait time.Duration,
) error {
	progress := c.NewThrottledProgress()
	reports, err := mirroradmin.Promote(ctx, cl.Admin, request, wait, func(obstacles []string) {
		progress.Show(func() string { return "waiting: " + command.Printable(obstacles[0]) })
	})
	progress.Clear()
	if ctx.Err() != nil {
		advice := c.AddFlagsToSuggestions("an attempt that has begun may still succeed; see: moldau mirror status")
		fmt.Fprintln(c.Stderr, advice, request.Mirror)
	}
	if err != nil {
		return err
	}
	if len(reports) == 0 {
		return fmt.Errorf("the mirror %q has been deleted", request.Mirror)
	}
	r := reports[0]
	err = c.PrintWithSuggestedCommands(r, func(w io.Writer) {
		writePromoted(w, r)
		WriteFindings(w, r)
	})
	recreated := strings.Join(recreatedTopics(r), ", ")
	switch {
	case err != nil:
		return err
	case len(r.Warnings) > 0:
		return errors.New("the topics are promoted, but clients have used the source since")
	case recreated != "" && len(request.Topics) == 0:
		return fmt.Errorf("the records of recreated topics are only in the source: resync %s, and promote again",
			recreated)
	}
	return nil
}

func writePromoted(w io.Writer, r mirrorctl.Report) {
	fmt.Fprintf(w, "mirror %s: %d of %s promoted; start their clients with this cluster's address\n",
		r.Name, countInState(r, staterecord.Promoted), humanize.Plural(int64(len(r.Topics)), "topic"))
}

func newMirrorFailover(c *command.CLI) *cobra.Command {
	var confirmed command.Confirmation
	request := mirrorctl.Command{Action: mirrorctl.Failover}
	cmd := &cobra.Command{
		Use:   "failover NAME [TOPIC...]",
		Short: "Make mirrored topics writable without the source",
		Long: `Stop copying, abort the open transactions and make the topics writable. The source is not
contacted. Records that were not copied yet are missing, and groups continue at the offsets
that were last copied. This cannot be undone. If the source is running, use promote.

If the mirror has a snapshot of a Moldau source, all topics and groups return to it, so that each
transaction is complete or invisible. The copied records that follow the snapshot are removed.
Without such a snapshot, a failover from a Moldau source needs --allow-inconsistent.`,
		Example: `  moldau mirror failover prod
  moldau mirror failover prod orders --allow-inconsistent --yes`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Mirror = args[0]
			request.Topics = args[1:]
			previewFailover(cmd.Context(), c, c.Stderr, request) // also with --yes, for the record
			if err := c.AskToProceed(cmd.Context(), confirmed, "fail over", command.NoPreview); err != nil {
				return err
			}
			return printMirror(cmd.Context(), c, request, func(w io.Writer, r mirrorctl.Report) {
				writeFailover(c, w, r)
			})
		},
	}
	f := cmd.Flags()
	f.BoolVar(&request.Inconsistent, "allow-inconsistent", false,
		"keep all copied records, which may split transactions")
	// A snapshot is stale if the mirror may have copied for a long time since. Returning to it
	// removes all those records, so the brokers refuse without this flag.
	f.BoolVar(&request.AllowStale, "allow-stale", false, "return to the snapshot even if it is stale")
	cmd.MarkFlagsMutuallyExclusive("allow-inconsistent", "allow-stale")
	confirmed.AddFlag(cmd)
	return cmd
}

// previewFailover says what a failover would lose.
func previewFailover(ctx context.Context, c *command.CLI, w io.Writer, request mirrorctl.Command) {
	fmt.Fprintln(w, "The topics will never get the records that have not been copied yet.")
	if request.Inconsistent {
		fmt.Fprintln(w, "Transactions may be split.")
		return
	}
	reports, err := sendToMirror(ctx, c, mirrorctl.Command{Action: mirrorctl.Describe, Mirror: request.Mirror})
	if err != nil || len(reports) == 0 { // the failover reports the error, if it lasts
		fmt.Fprintln(w, "If the mirror has a snapshot, they also lose the records that follow it.")
		return
	}
	if recreated := recreatedTopics(reports[0]); len(recreated) > 0 {
		fmt.Fprintln(w, "These topics have only records from before the source recreated them:",
			strings.Join(recreated, ", "))
	}
	snapshot := reports[0].Snapshot
	switch {
	case snapshot.FailedOver: // the command completes an earlier attempt
	case snapshot.TakenAt.IsZero():
		fmt.Fprintln(w, "The mirror has no snapshot, so transactions may be split.")
	default:
		age := max(c.Now().Sub(snapshot.TakenAt), 0).Round(time.Second)
		fmt.Fprintf(w, "All topics return to the snapshot of %s, %v ago", snapshot.TakenAt.Format(time.RFC3339), age)
		if snapshot.LaterRecords > 0 {
			fmt.Fprintf(w, ", and lose the %s that the mirror has copied since",
				humanize.Plural(snapshot.LaterRecords, "record"))
		}
		fmt.Fprintln(w, ".")
	}
}

func writeFailover(c *command.CLI, w io.Writer, r mirrorctl.Report) {
	var partitions []wire.MirrorPartitionStatus
	for _, topic := range r.Topics {
		if topic.State == staterecord.Promoted {
			partitions = append(partitions, topic.Partitions...)
		}
	}
	writePromoted(w, r)
	writeDetachedTopics(w, r)
	writeMirrorDifferences(w, r)
	if s := r.Snapshot; s.FailedOver {
		topics := "topics"
		if slices.ContainsFunc(r.Topics, func(topic mirrorctl.TopicReport) bool { return topic.Detached != "" }) {
			topics = "other topics"
		}
		fmt.Fprintf(w, "The %s and groups are as the source was at %s.\n", topics, s.TakenAt.Format(time.RFC3339))
		if s.Damage == "" { // Damage says why the snapshot could not be restored exactly
			fmt.Fprintln(w, "Each transaction is complete or invisible.")
			return
		}
		fmt.Fprintln(w, "warning: the failover is not consistent:", command.Printable(s.Damage))
	}
	if len(partitions) == 0 {
		return
	}
	fmt.Fprintln(w)
	writeMirrorPartitions(w, r, partitions)
	fmt.Fprintln(w, "\nThis is the last known lag. Whatever the source accepted after the last contact is missing too.")
	fmt.Fprintf(w, "Groups may read records again; their offsets were last copied: %s.\n", formatLastSync(c, r))
	fmt.Fprintln(w, "A transaction may be committed in one partition, and aborted or absent in another.")
}

func newMirrorResume(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "resume NAME [TOPIC...]",
		Short: "Try to copy stopped partitions again",
		Long: `Compare the stopped partitions with the source again, and continue if they agree. Use it once the
cause is gone, such as a wrong address of the source. A cause that remains stops them again.`,
		Example: "  moldau mirror resume prod",
		Args:    command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := mirrorctl.Command{Action: mirrorctl.Resume, Mirror: args[0], Topics: args[1:]}
			return printMirror(cmd.Context(), c, request, func(w io.Writer, r mirrorctl.Report) {
				fmt.Fprintln(w, "resumed; see whether the partitions continue with: moldau mirror status", r.Name)
			})
		},
	}
}

func newMirrorResync(c *command.CLI) *cobra.Command {
	var confirmed command.Confirmation
	cmd := &cobra.Command{
		Use:   "resync NAME TOPIC...",
		Short: "Delete mirrored topics and copy them from the start",
		Long: `Delete the copies of topics, and copy what the source has now. Use it after the source has
recreated a topic or lost records. Records that only the copy has are lost; to keep them,
fail the topic over instead.`,
		Example: "  moldau mirror resync prod orders",
		Args:    command.ArgsBetween(2, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			topics := args[1:]
			action := "delete and copy " + humanize.Plural(int64(len(topics)), "topic")
			if err := c.AskToProceed(cmd.Context(), confirmed, action, command.ListNames(topics)); err != nil {
				return err
			}
			request := mirrorctl.Command{Action: mirrorctl.Resync, Mirror: args[0], Topics: topics}
			return printMirror(cmd.Context(), c, request, func(w io.Writer, _ mirrorctl.Report) {
				fmt.Fprintln(w, "copying from the start:", strings.Join(topics, ", "))
			})
		},
	}
	confirmed.AddFlag(cmd)
	return cmd
}

func newMirrorDelete(c *command.CLI) *cobra.Command {
	var confirmed command.Confirmation
	request := mirrorctl.Command{Action: mirrorctl.Delete}
	cmd := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a mirror",
		Long: `Delete a mirror, which stops watching its source. Promoted topics stay. If other topics remain,
the command refuses unless --delete-topics is given. The source is never changed.`,
		Example: `  moldau mirror delete prod
  moldau mirror delete trial --delete-topics`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Mirror = args[0]
			if request.DeleteTopics {
				err := c.AskToProceed(cmd.Context(), confirmed, "delete the mirror and its topics", func(w io.Writer) {
					fmt.Fprintln(w, "All topics of the mirror that are not promoted will be deleted in this cluster.")
				})
				if err != nil {
					return err
				}
			}
			if _, err := sendToMirror(cmd.Context(), c, request); err != nil {
				return err
			}
			return c.Print(map[string]string{"deleted": args[0]}, func(w io.Writer) {
				fmt.Fprintln(w, "deleted mirror", args[0])
			})
		},
	}
	cmd.Flags().BoolVar(&request.DeleteTopics, "delete-topics", false, "also delete the topics that are not promoted")
	confirmed.AddFlag(cmd)
	return cmd
}

func newMirrorCopyACLs(c *command.CLI) *cobra.Command {
	var source command.SourceFlags
	var isDryRun bool
	cmd := &cobra.Command{
		Use:   "copy-acls",
		Short: "Copy the ACLs and quotas of another cluster",
		Long: `Add the ACLs and quotas of another cluster to this one, once, and list the SCRAM users that are
missing here. Their passwords cannot be read. The command connects to the source itself, with
an administrator's credentials, so that the mirror needs no such rights. To copy the schemas of
Confluent's registry, use 'moldau schema import'.`,
		Example: `  moldau mirror copy-acls --source-bootstrap-server kafka1:9092 --dry-run
  moldau mirror copy-acls --source-command-config kafka-admin.properties`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(source.Bootstrap) == 0 && source.CommandConfig == "" {
				return command.Usagef("name the source with --source-bootstrap-server or --source-command-config")
			}
			from, err := c.ForSourceCluster(source).Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer from.Close()
			to, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer to.Close()
			result, err := to.Admin.CopyAccess(cmd.Context(), from.Admin, isDryRun)
			if err != nil {
				return err
			}
			return c.PrintWithSuggestedCommands(result, func(w io.Writer) { writeAccessCopy(w, result, isDryRun) })
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&source.Bootstrap, "source-bootstrap-server", nil, "brokers of the source")
	f.StringVar(&source.CommandConfig, "source-command-config", "", "Kafka client properties file for the source")
	f.BoolVar(&isDryRun, "dry-run", false, "print what would be copied")
	return cmd
}

func writeAccessCopy(w io.Writer, result admin.AccessCopy, isDryRun bool) {
	for _, a := range result.ACLs {
		fmt.Fprintln(w, command.Printable(fmt.Sprintf("ACL: %s %s to %s %s %s (%s) from %s",
			a.Permission, a.Principal, a.Operation, a.ResourceType, a.Name, a.Pattern, a.Host)))
	}
	for _, q := range result.Quotas {
		fmt.Fprintln(w, "quotas:", command.Printable(q.Entity.String()))
	}
	verb := "copied"
	if isDryRun {
		verb = "would copy"
	}
	fmt.Fprintf(w, "%s %s and %s\n", verb,
		humanize.Plural(int64(len(result.ACLs)), "ACL"), humanize.Plural(int64(len(result.Quotas)), "quota set"))
	for _, user := range result.MissingUsers {
		fmt.Fprintf(w, "the SCRAM user %s is missing here; create it with 'moldau user'\n", command.Printable(user))
	}
	for _, warning := range result.Warnings {
		fmt.Fprintln(w, "warning:", warning)
	}
}
