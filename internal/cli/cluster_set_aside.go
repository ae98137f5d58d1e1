package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/wire"
)

func newClusterSetAside(c *cli) *cobra.Command {
	cmd := newParentCommand("set-aside", "List, export or delete the records that brokers have set aside",
		`  moldau cluster set-aside list
  moldau cluster set-aside export orders-0.5f1c…-stray > orders.jsonl
  moldau cluster set-aside delete orders-0.5f1c…-stray`,
		c.watchable(newSetAsideList(c)), newSetAsideExport(c), newSetAsideDelete(c))
	cmd.Long = `A broker sets records aside instead of discarding them if they may have been acknowledged and
nothing explains their removal: a leader lacks them, or the metadata does not know their log.
They may be the last copy. The cluster is not healthy until they are deleted.`
	return cmd
}

func newSetAsideList(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the records that were set aside, with the cause",
		Example: "  moldau cluster set-aside list -o json",
		Args:    argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cl, err := c.connectQuietly(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			list, err := cl.admin.ListSetAside(cmd.Context())
			if err != nil {
				return err
			}
			return c.print(list, func(w io.Writer) { writeSetAside(w, list) })
		},
	}
}

// writeSetAside prints one row for each directory of records. Cause is a short name for why they
// were set aside, and Reason explains it.
func writeSetAside(w io.Writer, list admin.SetAsideList) {
	var rows [][]string
	var reasons []string
	for _, s := range list.Logs {
		rows = append(rows, []string{
			strconv.Itoa(int(s.Broker)),
			s.Name,
			strconv.FormatInt(s.From, 10),
			formatBytes(float64(s.Bytes)),
			s.Time.UTC().Format(time.RFC3339),
			s.Cause,
		})
		if reason := s.Cause + ": " + s.Reason; !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	if len(rows) == 0 {
		fmt.Fprintln(w, "no records are set aside")
	} else {
		writeTable(w, []string{"BROKER", "NAME", "FROM OFFSET", "SIZE", "SINCE", "CAUSE"}, rows)
		fmt.Fprintln(w)
	}
	for _, reason := range reasons {
		fmt.Fprintln(w, reason)
	}
	for _, id := range list.Unasked {
		fmt.Fprintf(w, "broker %d does not respond, and may have more\n", id)
	}
}

// anyBroker is the default of --broker, and selects the copies on all brokers.
const anyBroker = -1

// findSetAside returns the copies of the named records on one broker, or on any. It fails if a name
// has none. It omits the brokers that do not respond. `cluster health` reports their copies once
// they are back.
func findSetAside(ctx context.Context, cl *client, broker int32, names []string) ([]wire.SetAside, error) {
	list, err := cl.admin.ListSetAside(ctx)
	if err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(list.Logs, func(s wire.SetAside) bool {
		isOnOtherBroker := broker != anyBroker && s.Broker != broker
		return isOnOtherBroker || !slices.Contains(names, s.Name)
	})
	for _, name := range names {
		if !slices.ContainsFunc(found, func(s wire.SetAside) bool { return s.Name == name }) {
			return nil, &admin.Error{
				Message: fmt.Sprintf("no responding broker has set aside %s", name),
				Hint:    "see the names with: moldau cluster set-aside list",
			}
		}
	}
	return found, nil
}

func newSetAsideDelete(c *cli) *cobra.Command {
	var broker int32
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete records that were set aside",
		Long: `Delete records that were set aside, on every broker that has them under that name. This cannot
be undone, so export them first.`,
		Example: "  moldau cluster set-aside delete orders-0.5f1c…-stray",
		Args:    argsBetween(1, math.MaxInt),
		RunE: func(cmd *cobra.Command, names []string) error {
			cl, err := c.connectQuietly(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			found, err := findSetAside(cmd.Context(), cl, broker, names)
			if err != nil {
				return err
			}
			return c.deleteSetAside(cmd.Context(), cl, found)
		},
	}
	cmd.Flags().Int32Var(&broker, "broker", anyBroker, "delete only the copy of the broker with this ID; -1 for all")
	return cmd
}

func (c *cli) deleteSetAside(ctx context.Context, cl *client, logs []wire.SetAside) error {
	deleted := []wire.SetAside{}
	var errs []error
	for _, s := range logs {
		if err := cl.admin.DeleteSetAside(ctx, s); err != nil {
			errs = append(errs, err)
			continue
		}
		deleted = append(deleted, s)
	}
	err := c.print(deleted, func(w io.Writer) {
		for _, s := range deleted {
			fmt.Fprintf(w, "deleted %s on broker %d\n", s.Name, s.Broker)
		}
	})
	return errors.Join(append(errs, err)...)
}
