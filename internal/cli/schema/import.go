package schema

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/streams/serde/registry"
)

type schemaImportOptions struct {
	schemas.ImportOptions
	command.SourceFlags
	topic     string
	toContext string
}

func newSchemaImport(c *command.CLI) *cobra.Command {
	var o schemaImportOptions
	cmd := &cobra.Command{
		Use:   "import {URL | --topic TOPIC}",
		Short: "Copy another registry, with its schema IDs",
		Long: `Copy the subjects, versions, IDs and settings of another registry, from its URL or from the topic
that holds its state. Nothing is changed if an ID or a version has another meaning here. The import
can be repeated to copy what was registered since.

This registry accepts no new schemas while the import runs. The source's credentials go into its
URL, or into MOLDAU_SOURCE_REGISTRY_LOGIN as USER:PASSWORD.`,
		Example: `  moldau schema import http://old-registry:8081 --dry-run
  moldau schema import --topic _schemas
  moldau schema import --topic _schemas --source-bootstrap-server old-kafka:9092 --to-context legacy`,
		Args: func(cmd *cobra.Command, args []string) error {
			if o.topic != "" {
				return command.ArgsBetween(0, 0)(cmd, args)
			}
			if len(o.Bootstrap) > 0 || o.CommandConfig != "" {
				return errors.New("the --source flags need --topic")
			}
			return command.ArgsBetween(1, 1)(cmd, args)
		},
		RunE: withSchemaClient(c, func(ctx context.Context, cl *schemas.Client, args []string) error {
			return importSchemas(ctx, c, cl, args, o)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&o.topic, "topic", "", "read the source's topic, usually _schemas, instead of its URL")
	f.StringSliceVar(&o.Bootstrap, "source-bootstrap-server", nil, "the brokers with the topic (default: this cluster)")
	f.StringVar(&o.CommandConfig, "source-command-config", "", "Kafka client properties file for those brokers")
	f.StringVar(&o.toContext, "to-context", "", "import into this schema context, which has IDs of its own")
	f.BoolVar(&o.DropRules, "drop-rules", false, "import versions and configs without their ruleSet")
	f.BoolVar(&o.DryRun, "dry-run", false, "look for conflicts and print what would be imported")
	return cmd
}

func importSchemas(
	ctx context.Context, c *command.CLI, cl *schemas.Client, args []string, o schemaImportOptions,
) error {
	progress := c.NewThrottledProgress()
	defer progress.Clear()
	o.Progress = func(step string, done, total int) {
		progress.Show(func() string { return fmt.Sprintf("%s: %d of %d", step, done, total) })
	}
	source, err := readSchemaSource(ctx, c, args, o)
	if err == nil && o.toContext != "" {
		source, err = source.InContext(o.toContext)
	}
	if err != nil {
		return err
	}
	result, err := cl.Import(ctx, source, o.ImportOptions)
	if err != nil {
		return err
	}
	progress.Clear()
	errs := []error{c.Print(result, func(w io.Writer) { writeSchemaImport(w, result, o.DryRun) })}
	for _, failure := range result.Failures {
		errs = append(errs, errors.New("not imported: "+failure))
	}
	return errors.Join(errs...)
}

func readSchemaSource(
	ctx context.Context, c *command.CLI, args []string, o schemaImportOptions,
) (*schemas.Snapshot, error) {
	progress := func(done, total int) { o.Progress("reading the source", done, total) }
	if o.topic != "" {
		cl, err := c.ForSourceCluster(o.SourceFlags).Connect(ctx)
		if err != nil {
			return nil, err
		}
		defer cl.Close()
		return schemas.ReadTopic(ctx, cl.Admin, o.topic, progress)
	}
	u, err := url.Parse(args[0])
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, command.Usagef("invalid registry URL %q; expected one like http://host:8081", redact.URL(args[0]))
	}
	config := registry.Config{Timeout: c.Timeout}
	config.Username, config.Password, _ = strings.Cut(c.Env.Get("MOLDAU_SOURCE_REGISTRY_LOGIN"), ":")
	if u.User != nil {
		config.Username = u.User.Username()
		config.Password, _ = u.User.Password()
		u.User = nil
	}
	config.URLs = []string{u.String()}
	cl, err := command.NewSchemaClient(config)
	if err != nil {
		return nil, err
	}
	source, err := cl.ReadSnapshot(ctx, progress)
	if err != nil {
		return nil, fmt.Errorf("the source registry %s: %w", u, err)
	}
	return source, nil
}

func writeSchemaImport(w io.Writer, result schemas.ImportResult, isDryRun bool) {
	for _, warning := range result.Warnings {
		fmt.Fprintln(w, "warning:", warning)
	}
	verb := "imported"
	if isDryRun {
		verb = "would import"
	}
	if slices.Contains(result.Settings, "") { // the scope of the whole registry
		fmt.Fprintln(w, verb, "the global config, which also applies to the subjects that were here before")
	}
	fmt.Fprintf(w, "%s %s and %s; already present: %s\n", verb, humanize.Plural(int64(result.Imported), "version"),
		humanize.Plural(int64(len(result.Settings)), "config"), humanize.Plural(int64(result.Present), "version"))
}
