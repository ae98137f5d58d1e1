// Package cli is the command line of the program moldau: Run, the command tree, and the tests that run
// whole command lines.
//
// Each package below it has the commands of one subject. A command parses its arguments, calls a
// package such as admin, and formats the result. Package command has what they all share.
package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/cluster"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/cli/group"
	"github.com/moldau/moldau/internal/cli/hook"
	"github.com/moldau/moldau/internal/cli/mirror"
	"github.com/moldau/moldau/internal/cli/pg"
	"github.com/moldau/moldau/internal/cli/pipe"
	"github.com/moldau/moldau/internal/cli/pipeline"
	"github.com/moldau/moldau/internal/cli/queue"
	"github.com/moldau/moldau/internal/cli/records"
	"github.com/moldau/moldau/internal/cli/schema"
	"github.com/moldau/moldau/internal/cli/security"
	"github.com/moldau/moldau/internal/cli/serve"
	"github.com/moldau/moldau/internal/cli/storage"
	"github.com/moldau/moldau/internal/cli/topic"
)

// Run executes one command line and returns the exit code. Cancelling ctx acts like Ctrl-C. version
// is the release version and may be empty. env has the format of os.Environ.
func Run(ctx context.Context, version string, args, env []string, stdin io.Reader, stdout, stderr io.Writer) int {
	c := command.New(version, env, stdin, stdout, stderr)
	return c.Execute(ctx, newRoot(c), args)
}

// newRoot builds the command tree.
func newRoot(c *command.CLI) *cobra.Command {
	root := command.NewRoot(c)
	root.AddCommand(
		command.WithoutClientFlags(serve.NewDemo(c)),
		command.WithoutClientFlags(serve.New(c)),
		command.WithoutClientFlags(serve.NewDev(c)),
		storage.NewBackup(c),
		storage.NewTier(c),
		cluster.NewApply(c),
		cluster.NewExport(c),
		topic.New(c),
		group.New(c),
		queue.New(c),
		schema.New(c),
		group.NewTxn(c),
		security.NewUser(c),
		security.NewToken(c),
		security.NewQuota(c),
		mirror.New(c),
		cluster.NewClients(c),
		group.NewStreams(c),
		pipeline.New(c),
		hook.New(c),
		pipe.New(c),
		pg.New(c),
		connector.NewIceberg(c),
		records.NewProduce(c),
		records.NewConsume(c),
		cluster.New(c),
		newConfig(c),
		security.NewACL(c),
		command.WithoutClientFlags(storage.NewLog(c)),
		command.WithoutClientFlags(security.New(c)),
		serve.NewKubernetes(c),
		command.NewContext(c),
		records.NewBench(c),
		cluster.NewDebug(c),
		command.WithoutClientFlags(command.NewVersion(c)),
	)
	command.AcceptDurationUnits(root)
	command.AcceptYes(root)
	groupCommands(root) // sorts the commands into the sections of the help
	return root
}

// newConfig joins the commands for the configs in a cluster to those for the files of a node.
func newConfig(c *command.CLI) *cobra.Command {
	return command.NewParent("config", "Describe, set, validate and document configuration", `  moldau config describe broker 1
  moldau config set topic orders retention.ms=1h
  moldau config check --config server.properties
  moldau config docs retention.ms`,
		cluster.NewConfigDescribe(c), cluster.NewConfigSet(c),
		command.WithoutClientFlags(serve.NewConfigCheck(c)), command.WithoutClientFlags(serve.NewConfigDocs(c)))
}
