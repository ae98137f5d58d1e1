package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// scaleCheck is the result of `moldau kubernetes check-scale`.
type scaleCheck struct {
	Safe   bool   `json:"safe"`
	Reason string `json:"reason"`
}

func newKubernetesCheckScale(c *command.CLI) *cobra.Command {
	var podName string
	cmd := &cobra.Command{
		Use:   "check-scale REPLICAS",
		Short: "Fail if a StatefulSet of this size would lack nodes that are still needed",
		Long: `Fail if a node whose ID is REPLICAS or higher has partitions or is a voter. The Helm chart
runs this before each upgrade and rollback.

If the cluster does not respond, the command succeeds only if DNS says that no pod with such an
index exists. An installation, or an upgrade that repairs a cluster, therefore passes.`,
		Example: `  moldau kubernetes check-scale 3 -b moldau-0:9093 --pod-name 'moldau-{index}.moldau-nodes'`,
		Args:    command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			replicas, err := strconv.ParseInt(args[0], 10, 32)
			if err != nil || replicas < 1 {
				return command.Usagef("REPLICAS must be a positive number, not %q", args[0])
			}
			result, err := checkScale(cmd.Context(), c, int32(replicas), podName)
			if err != nil {
				return err
			}
			return c.Print(result, func(w io.Writer) { fmt.Fprintln(w, "safe:", result.Reason) })
		},
	}
	cmd.Flags().StringVar(&podName, "pod-name", "", "DNS name of each pod, with {index} for its index")
	return cmd
}

// checkScale fails unless the StatefulSet can shrink to replicas pods. A pod's index is its node
// ID.
func checkScale(ctx context.Context, c *command.CLI, replicas int32, podName string) (scaleCheck, error) {
	cl, err := c.ConnectQuietly(ctx)
	if err != nil {
		return checkScaleByDNS(ctx, replicas, podName, err)
	}
	defer cl.Close()
	requestCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	needed, err := neededNodes(requestCtx, cl, replicas)
	if err != nil {
		return checkScaleByDNS(ctx, replicas, podName, err)
	}
	if len(needed) > 0 {
		ids := humanize.ShellWords(needed)
		return scaleCheck{}, &admin.Error{
			Message: fmt.Sprintf("%d pods are too few: these nodes have partitions or are voters: %s", replicas, ids),
			Hint: "keep or restore their pods, and first run: moldau cluster decommission " +
				humanize.ShellWords(needed),
		}
	}
	// Metadata silently omits the topics that the caller may not describe.
	if err := cl.Admin.CheckAllTopicsVisible(requestCtx); err != nil {
		return checkScaleByDNS(ctx, replicas, podName, err)
	}
	return scaleCheck{Safe: true, Reason: fmt.Sprintf("no node from %d on has partitions or is a voter", replicas)}, nil
}

// checkScaleByDNS is checkScale for a cluster that does not respond. cause is the failed request's
// error.
func checkScaleByDNS(ctx context.Context, replicas int32, podName string, cause error) (scaleCheck, error) {
	isRefused := errors.Is(cause, kerr.TopicAuthorizationFailed) || errors.Is(cause, kerr.ClusterAuthorizationFailed)
	if isRefused { // the cluster has responded, so DNS is no substitute
		return scaleCheck{}, cause
	}
	if podName != "" && areAbsentFromDNS(ctx, net.DefaultResolver.LookupHost, podName, int(replicas)) {
		return scaleCheck{Safe: true, Reason: "the cluster does not respond, but no running pod is removed"}, nil
	}
	return scaleCheck{}, &admin.Error{
		Message: fmt.Sprintf("cannot tell whether the nodes from %d on are still needed: %v", replicas, cause),
		Hint:    "repair the cluster first, or skip this check with scaleDownGuard.check=false",
		Err:     cause,
	}
}

// neededNodes returns the sorted IDs, from first on, of the nodes that are voters or have replicas
// of a visible topic.
func neededNodes(ctx context.Context, cl *command.Client, first int32) ([]int32, error) {
	quorum, err := cl.Admin.Quorum(ctx)
	if err != nil {
		return nil, err
	}
	cluster, err := cl.Admin.Kadm.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	var needed []int32
	for _, member := range quorum.Members {
		if member.IsVoter() {
			needed = append(needed, member.Node)
		}
	}
	for _, topic := range cluster.Topics {
		for _, partition := range topic.Partitions {
			needed = append(needed, partition.Replicas...)
		}
	}
	needed = slices.DeleteFunc(needed, func(id int32) bool { return id < first })
	slices.Sort(needed)
	return slices.Compact(needed), nil
}

// removedPodsMax is the number of pods that areAbsentFromDNS looks for. The first absent one does not
// end the search, because a pending pod has no name and those after it may run.
const removedPodsMax = 100

// areAbsentFromDNS reports whether DNS denies the name of each pod from the index first on. A failed
// lookup is no denial.
func areAbsentFromDNS(
	ctx context.Context, lookup func(context.Context, string) ([]string, error), podName string, first int,
) bool {
	for index := first; index < first+removedPodsMax; index++ {
		_, err := lookup(ctx, strings.ReplaceAll(podName, "{index}", strconv.Itoa(index)))
		if failure, ok := errors.AsType[*net.DNSError](err); !ok || !failure.IsNotFound {
			return false
		}
	}
	return true
}
