// Package connector has what the commands of all connectors share, and those of `moldau iceberg`. With
// package command, it is the whole command line of the program moldau-iceberg.
package connector

import (
	"context"
	"log/slog"
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/proto/ident"
)

// NamePattern matches the names that can be part of the name of a replication slot or a namespace.
var NamePattern = regexp.MustCompile(`^[a-z][a-z0-9_]{0,39}$`)

// CheckName returns a usage error for a name that a connector of the system cannot have.
func CheckName(system admin.ConnectorSystem, name string) error {
	if system == admin.Deliveries { // it has the name of its queue
		return command.AsUsageError(ident.CheckTopicName(name))
	}
	checked := name
	if system != admin.Postgres && system != admin.Iceberg { // it is only part of the names of groups
		checked = strings.ReplaceAll(name, "-", "_")
	}
	if !NamePattern.MatchString(checked) {
		return command.Usagef("invalid name %q; use a lowercase letter and up to 39 more, digits or _", name)
	}
	return nil
}

// NewLog returns a logger for standard error, in the format of --output.
func NewLog(c *command.CLI) *slog.Logger { return command.NewLogger(c.Stderr, c.Output, "info") }

// NewRunner checks the name and the connection flags without connecting. The runner logs to
// standard error.
func NewRunner(
	c *command.CLI, system admin.ConnectorSystem, kind admin.ConnectorKind, name string,
) (*connector.Runner, error) {
	if err := CheckName(system, name); err != nil {
		return nil, err
	}
	// target resolves the addresses and credentials of the brokers, and fails if they are invalid.
	if _, err := c.Target(); err != nil {
		return nil, err
	}
	connect := func(ctx context.Context, opts ...kgo.Opt) (*kgo.Client, error) {
		identity := kgo.ClientID(system.ID(kind, name))
		cl, err := c.ConnectQuietly(ctx, append([]kgo.Opt{identity}, opts...)...)
		if err != nil {
			return nil, err
		}
		return cl.Client, nil
	}
	return &connector.Runner{
		System:      system,
		Kind:        kind,
		Name:        name,
		IsPermanent: connector.IsPermanent,
		Kafka:       connect,
		Log:         NewLog(c).With(string(kind), name),
	}, nil
}
