package schema

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/schemas"
)

// The values of the settings of a registry.
const (
	schemaLevels   = "BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE, FULL_TRANSITIVE, NONE"
	schemaPolicies = "STRICT, LENIENT"
	schemaModes    = "READWRITE, READONLY, READONLY_OVERRIDE, IMPORT"
)

// settingFlag is a flag value from a list such as schemaModes. It ignores case.
type settingFlag struct {
	value   *string
	allowed string
}

func (f settingFlag) String() string { return *f.value }
func (f settingFlag) Type() string   { return "string" }

func (f settingFlag) Set(s string) error {
	*f.value = strings.ToUpper(s)
	if !slices.Contains(strings.Split(f.allowed, ", "), *f.value) {
		return fmt.Errorf("must be one of %s", f.allowed)
	}
	return nil
}

type schemaConfigOptions struct {
	change       schemas.Settings
	force, reset bool
}

func newSchemaConfig(c *command.CLI) *cobra.Command {
	var o schemaConfigOptions
	cmd := &cobra.Command{
		Use:   "config [SUBJECT]",
		Short: "Show or change the compatibility level, policy and mode",
		Long: `Show the settings that apply to a subject, to a context such as :.staging:, or without an argument to
the whole registry. Flags change them first. A subject inherits each setting that it lacks from its
context, and then from the registry.`,
		Example: `  moldau schema config orders-value
  moldau schema config orders-value --compatibility FULL --policy LENIENT
  moldau schema config orders-value --reset
  moldau schema config --mode READONLY`,
		Args: command.ArgsBetween(0, 1),
		RunE: withSchemaClient(c, func(ctx context.Context, cl *schemas.Client, args []string) error {
			scope := strings.Join(args, "") // without an argument it is "", the whole registry
			return configureSchemas(ctx, c, cl, scope, o)
		}),
	}
	f := cmd.Flags()
	f.Var(settingFlag{&o.change.Level, schemaLevels}, "compatibility", "set the level: "+schemaLevels)
	f.Var(settingFlag{&o.change.Policy, schemaPolicies}, "policy", "set the policy for JSON Schema: "+schemaPolicies)
	f.Var(settingFlag{&o.change.Mode, schemaModes}, "mode", "set the mode: "+schemaModes)
	f.Func("alias", "make the subject stand for this other `subject`; empty removes the alias", func(s string) error {
		o.change.Alias = &s
		return nil
	})
	f.BoolFunc("validate", "with =false, accept defects such as invalid Avro names and defaults", func(s string) error {
		validates, err := strconv.ParseBool(s)
		o.change.ValidateNewSchemas = &validates
		return err
	})
	f.BoolVar(&o.force, "force", false, "allow the mode IMPORT where schemas are registered")
	f.BoolVar(&o.reset, "reset", false, "remove the mode and the whole config, so that they are inherited")
	return cmd
}

func (o schemaConfigOptions) apply(ctx context.Context, cl *schemas.Client, scope string) error {
	if !o.reset {
		return cl.ChangeSettings(ctx, scope, o.change, o.force)
	}
	if o.change != (schemas.Settings{}) {
		return command.Usagef("--reset removes all settings; set others with a second command")
	}
	return cl.ResetSettings(ctx, scope)
}

func configureSchemas(
	ctx context.Context, c *command.CLI, cl *schemas.Client, scope string, o schemaConfigOptions,
) error {
	if err := o.apply(ctx, cl, scope); err != nil {
		return err
	}
	settings, err := cl.Settings(ctx, scope)
	if err != nil {
		return err
	}
	isSubject := scope != "" && !strings.HasSuffix(scope, ":") // a context has the form :.staging:
	if isSubject && cl.IsNew(ctx, scope) {
		fmt.Fprintf(c.Stderr, "moldau: subject %s has no versions yet\n", scope)
	}
	return c.Print(settings, func(w io.Writer) {
		fields := []string{"compatibility", settings.Level, "policy", settings.Policy, "mode", settings.Mode}
		if settings.Alias != nil && *settings.Alias != "" {
			fields = append(fields, "alias", *settings.Alias)
		}
		if settings.ValidateNewSchemas != nil {
			fields = append(fields, "validate", strconv.FormatBool(*settings.ValidateNewSchemas))
		}
		command.WriteFields(w, fields...)
	})
}
