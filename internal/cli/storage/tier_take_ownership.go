package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/remote"
	"github.com/moldau/moldau/internal/tools/tiertool"
)

func newTierTakeOwnership(c *command.CLI) *cobra.Command {
	o := tierRestoreOptions{takeOwnership: true, onlyExisting: true}
	cmd := &cobra.Command{
		Use:   "take-ownership [TOPIC...]",
		Short: "Let a restored cluster upload and delete the objects of its topics",
		Long: `Make this cluster the owner of the objects of its read-only topics, or of the given ones.
Topics are read-only after a restore or a recovery of the quorum, in a cluster that runs on
a copy of another's disks, and after another cluster has taken them over.

The command first watches the heartbeats of the present owner in the bucket, by default
for 35 seconds, or four minutes if that owner was idle, and refuses if it sees one.
If the former owner runs again later, the topics
become read-only there. The former owner may only have been unable to reach the bucket, so
this cluster deletes no objects for moldau.remote.storage.deletion.grace.ms, by default a day.
Until then, you can undo the takeover: run this command with --keep-local on the former owner.

` + bucketHelp,
		Example: `  moldau tier take-ownership --dry-run
  moldau tier take-ownership
  moldau tier take-ownership orders --replace`,
		Args:              command.ArgsBetween(0, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			return restoreTier(cmd.Context(), c, o, args)
		},
	}
	o.register(cmd)
	cmd.Flags().BoolVar(&o.keepLocal, "keep-local", false,
		"keep this cluster's records where the bucket is ahead, and delete those that another cluster has uploaded")
	// Where the bucket is ahead, --replace makes the opposite choice: it takes the bucket's
	// records, and discards those that this cluster has not uploaded.
	cmd.MarkFlagsMutuallyExclusive("replace", "keep-local")
	return cmd
}

// selectExistingTopics returns what the bucket has of the cluster's tiered topics with the given
// names, or of all. That may be nothing. inventory holds the topics in the bucket, and logs has the
// cluster's remote log of each partition, so partition 0 stands for its topic.
func selectExistingTopics(
	inventory []*tiertool.Topic, logs []admin.RemoteLogInfo, names []string,
) ([]*tiertool.Topic, error) {
	for _, name := range names {
		if !slices.ContainsFunc(logs, func(l admin.RemoteLogInfo) bool { return l.Tiered && l.Topic == name }) {
			return nil, notTieredError(name)
		}
	}
	var selected []*tiertool.Topic
	for _, l := range logs {
		isSelected := len(names) == 0 || slices.Contains(names, l.Topic)
		if l.Partition > 0 || !l.Tiered || !isSelected {
			continue
		}
		stored := &tiertool.Topic{ID: l.TopicID}
		if i := slices.IndexFunc(inventory, func(t *tiertool.Topic) bool { return t.ID == l.TopicID }); i >= 0 {
			stored = inventory[i]
		}
		selected = append(selected, stored)
	}
	return selected, nil
}

// planTakeovers prepares the takeovers of the topics that the cluster does not own yet. An owner
// has a random ID, under which it writes heartbeats to the bucket, and a claim for each of its
// topics. t.stored is a topic as the bucket has it, and t.current its remote logs in the cluster's
// metadata.
func (r *tierRestorer) planTakeovers(ctx context.Context, logs []admin.RemoteLogInfo) error {
	owners, err := remote.ListOwners(ctx, r.store)
	if err != nil {
		return err
	}
	var self ident.UUID
	if len(logs) > 0 {
		self = logs[0].Owner // this cluster's owner ID; zero before its first heartbeat
	}
	for _, t := range r.topics {
		// IsHeld reports whether the bucket names this cluster as the topic's only owner.
		isClaimedByOther := len(owners.Claims[t.stored.ID]) > 0 && !tiertool.IsHeld(owners, t.stored.ID, self)
		isOwned := t.WasInCluster && !t.ReadOnly && !isClaimedByOther && !t.hasForeignManifest()
		if t.problem != nil || isOwned {
			continue
		}
		claimant := tiertool.Claimant{Owner: self, ReadOnly: t.ReadOnly}
		if t.WasInCluster { // `tier restore --take-ownership` also selects topics that it creates
			// If this cluster is a copy, Original is the owner ID of the cluster that it was copied
			// from.
			claimant.Original = t.current[0].Original
		}
		t.needsChange = true // the takeover is a part of the request that creates or updates the topic
		// --force accepts an owner that has written no heartbeats, and so cannot be watched.
		t.takeover = t.stored.PlanTakeover(owners, claimant, r.force)
		switch {
		case t.lacksAllObjects() && !r.allowMissing:
			t.refuseTakeover(errors.New("the cluster has remote segments of it, but this store has none"),
				"check --url, and that the volume of a directory is mounted here; "+
					"if the objects are lost, add --allow-missing")
		case t.takeover.Err != nil:
			t.refuseTakeover(t.takeover.Err, "make sure that it has stopped, and add --force")
		}
		// A manifest lists the segments of a partition. The former owner may have committed further
		// objects before it could list them, and the new owner would delete those as garbage.
		if err := t.stored.IncludeUnlisted(ctx, r.store, r.c.Now()); err != nil {
			return err
		}
	}
	return nil
}

// lacksAllObjects reports whether the cluster lists remote segments of the topic although the store
// has nothing of it, which suggests the wrong store.
func (t *restoredTopic) lacksAllObjects() bool {
	hasSegments := slices.ContainsFunc(t.current, func(l admin.RemoteLogInfo) bool { return l.SegmentCount > 0 })
	return hasSegments && len(t.stored.Partitions) == 0
}

// watchOwners refuses the takeovers whose owners show a sign of life. It is the last check, because
// it takes long. If a topic has been refused already, only a dry run still makes this check.
func (r *tierRestorer) watchOwners(ctx context.Context) error {
	var watched []*restoredTopic
	var takeovers []*tiertool.Takeover
	for _, t := range r.topics {
		if t.problem != nil && !r.dryRun {
			return nil
		}
		if t.problem == nil && t.takeover != nil {
			watched = append(watched, t)
			takeovers = append(takeovers, t.takeover)
		}
	}
	if len(watched) == 0 {
		return nil
	}
	status := command.NewProgress(r.c.Stderr)
	defer status.Clear()
	err := tiertool.WatchOwners(ctx, env.Real().Clock, r.store, takeovers, func(left time.Duration) {
		if status.Terminal || !status.Shown { // a log file gets the line only once
			status.Show(fmt.Sprintf("watching for heartbeats of the current owner, %v left", left.Round(time.Second)))
		}
	})
	if err != nil {
		return err
	}
	for _, t := range watched {
		if t.takeover.Err != nil {
			// A rehearsal is a trial restore while the original still runs. It only reads.
			t.refuseTakeover(t.takeover.Err, "stop that cluster first; a rehearsal needs no ownership")
		}
	}
	return nil
}

func (t *restoredTopic) refuseTakeover(cause error, hint string) {
	t.refuse(fmt.Sprintf("cannot take ownership of topic %s: %v", t.Name, cause), hint)
}

// hasForeignManifest reports whether another cluster has written a manifest of the topic: one that
// is newer than this cluster's remote log, or for a partition that it lacks.
func (t *restoredTopic) hasForeignManifest() bool {
	for i, p := range t.stored.Partitions {
		if p.Manifest != nil && (i >= len(t.current) || p.Manifest.Version > t.current[i].Version) {
			return true
		}
	}
	return false
}

// claimPollInterval is the time between two checks of the claims, and so also the time for which a
// claim must have no rival before the command succeeds.
const claimPollInterval = 500 * time.Millisecond

// awaitClaims waits until the brokers have written the claims of the takeovers, or have given up.
func (r *tierRestorer) awaitClaims(ctx context.Context) error {
	if !slices.ContainsFunc(r.topics, func(t *restoredTopic) bool { return t.takeover != nil }) {
		return nil
	}
	if err := awaitSettledClaims(ctx, r.wait, r.checkClaims); err != nil {
		return err
	}
	var errs []error
	for _, t := range r.topics {
		if t.takeover != nil && t.ReadOnly {
			t.refuseTakeover(errors.New("the brokers have found that another cluster uses or claims it"),
				"the topic is read-only here; check that this command reads the same store as the brokers, "+
					"stop the other cluster, and run 'moldau tier take-ownership'")
			errs = append(errs, t.problem)
		}
	}
	return errors.Join(errs...)
}

// awaitSettledClaims repeats check until it is true twice in a row, or false after wait has passed.
func awaitSettledClaims(ctx context.Context, wait time.Duration, check func(context.Context) (bool, error)) error {
	deadline := time.Now().Add(wait)
	// Two checks in a row must find the takeovers settled, so that a rival claim has time to
	// appear.
	for wasSettled := false; ; {
		isSettled, err := check(ctx)
		if err != nil {
			return err
		}
		if isSettled && wasSettled {
			return nil
		}
		if !isSettled && time.Now().After(deadline) {
			return &admin.Error{
				Message: "the brokers have not yet recorded the takeover in the bucket; they keep trying",
				Hint:    "check that they can write to the bucket: moldau cluster health",
			}
		}
		wasSettled = isSettled
		if err := env.Sleep(ctx, env.Real().Clock, claimPollInterval); err != nil {
			return err
		}
	}
}

// checkClaims updates ReadOnly of the topics, and reports whether each takeover has succeeded or failed.
func (r *tierRestorer) checkClaims(ctx context.Context) (isSettled bool, err error) {
	owners, err := remote.ListOwners(ctx, r.store)
	if err != nil {
		return false, err
	}
	logs, err := r.cl.Admin.RemoteLogs(ctx, "" /* all topics */, false /* withSegments */)
	if err != nil {
		return false, err
	}
	byTopic := map[ident.TopicID]admin.RemoteLogInfo{}
	for _, l := range logs {
		byTopic[l.TopicID] = l
	}
	isSettled = true
	for _, t := range r.topics {
		if l := byTopic[t.stored.ID]; t.takeover != nil {
			t.ReadOnly = l.ReadOnly || !tiertool.IsHeld(owners, l.TopicID, l.Owner)
			hasFailed := l.ReadOnly // the brokers have given up
			hasSucceeded := !t.ReadOnly
			isSettled = isSettled && (hasFailed || hasSucceeded)
		}
	}
	return isSettled, nil
}
