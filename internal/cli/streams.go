package cli

import "github.com/spf13/cobra"

func newStreams(c *cli) *cobra.Command {
	return newParentCommand("streams", "Inspect and reset stream processing applications", `  moldau streams list
  moldau streams describe wordcount
  moldau streams topology wordcount
  moldau streams lag wordcount
  moldau streams reset wordcount --dry-run`,
		// watchable adds --watch and --interval, which repeat a command.
		c.watchable(newStreamsList(c)), c.watchable(newStreamsDescribe(c)), newStreamsTopology(c),
		c.watchable(newStreamsLag(c)), newStreamsReset(c),
		// accept lets an application continue although its state is incomplete or its offsets moved.
		newStreamsAccept(c))
}
