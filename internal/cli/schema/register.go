package schema

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/schemaformat"
)

// schemaFileOptions are the flags of the commands that read a schema from a file.
type schemaFileOptions struct {
	language   string
	references []string
	normalize  bool
}

func (o *schemaFileOptions) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.Var(command.NewEnumFlag(&o.language, "", "avro", "protobuf", "json"), "type",
		"the schema language (default: from the file's name and content)")
	f.StringArrayVar(&o.references, "reference", nil,
		"a registered schema that this one uses, as NAME=SUBJECT:VERSION; may be repeated")
	f.BoolVar(&o.normalize, "normalize", false, "ignore the order of keys, fields and options")
}

func readSchemaFile(c *command.CLI, path string, o schemaFileOptions) (s schemas.Schema, err error) {
	for _, text := range o.references {
		r, err := parseSchemaReference(text)
		if err != nil {
			return s, err
		}
		s.References = append(s.References, r)
	}
	s.Text, err = readSchemaText(c, path)
	if err != nil {
		return s, err
	}
	s.Type = schemaformat.Type(strings.ToUpper(o.language))
	if s.Type == "" {
		s.Type = schemas.DetectType(path, s.Text)
	}
	if s.Type == "" {
		return s, command.Usagef("cannot tell the language of %s; specify --type", path)
	}
	return s, nil
}

func readSchemaText(c *command.CLI, path string) (string, error) {
	in := c.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer file.Close()
		in = file
	}
	b, err := io.ReadAll(io.LimitReader(command.DecodeByteOrderMark(in), schemaformat.MaxTextBytes+1))
	if len(b) > schemaformat.MaxTextBytes {
		err = fmt.Errorf("%s is larger than %s, the limit for a schema", path,
			command.FormatBytes(schemaformat.MaxTextBytes))
	}
	return string(b), err
}

func parseSchemaReference(text string) (r schemaformat.Reference, err error) {
	name, target, _ := strings.Cut(text, "=")
	colon := strings.LastIndexByte(target, ':')
	if name == "" || colon < 1 {
		return r, command.Usagef("--reference %q is not of the form NAME=SUBJECT:VERSION", text)
	}
	number, err := parseSchemaVersion(target[colon+1:])
	return schemaformat.Reference{Name: name, Subject: target[:colon], Version: number}, err
}

func newSchemaRegister(c *command.CLI) *cobra.Command {
	var o schemaFileOptions
	cmd := &cobra.Command{
		Use:   "register SUBJECT FILE",
		Short: "Register a schema as the next version of a subject",
		Long: `Register the schema in FILE, or in standard input for "-", unless the subject already has it.
Serializers look for the schemas of a topic in the subjects TOPIC-key and TOPIC-value.`,
		Example: `  moldau schema register orders-value order.avsc
  moldau schema register orders-value order.proto --reference acme/money.proto=money:latest`,
		Args: command.ArgsBetween(2, 2),
		RunE: withSchemaClient(c, func(ctx context.Context, cl *schemas.Client, args []string) error {
			s, err := readSchemaFile(c, args[1], o)
			if err != nil {
				return err
			}
			v, isNew, err := cl.RegisterAndCompare(ctx, args[0], s, o.normalize)
			if err != nil {
				return err
			}
			if !isNew {
				fmt.Fprintln(c.Stderr, "the subject already had this schema, so its latest version has not changed")
			}
			return c.Print(v, func(w io.Writer) {
				fmt.Fprintf(w, "the schema is version %d of subject %s, with ID %d\n", v.Number, v.Subject, v.ID)
			})
		}),
	}
	o.register(cmd)
	return cmd
}

func newSchemaCheck(c *command.CLI) *cobra.Command {
	var o schemaFileOptions
	cmd := &cobra.Command{
		Use:   "check SUBJECT FILE",
		Short: "Check whether a subject would accept a schema",
		Long: `Check the schema in FILE, or in standard input for "-", against the subject's compatibility level
and mode, without registering it. The exit code is 1 if registering it would fail. A new subject
accepts any valid schema, and the output then says that nothing was compared.`,
		Example: `  moldau schema check orders-value order.avsc
  moldau schema check orders-value order.json --type json -o json`,
		Args: command.ArgsBetween(2, 2),
		RunE: withSchemaClient(c, func(ctx context.Context, cl *schemas.Client, args []string) error {
			s, err := readSchemaFile(c, args[1], o)
			if err != nil {
				return err
			}
			verdict, err := cl.Check(ctx, args[0], s, o.normalize)
			if err != nil {
				return err
			}
			err = c.Print(verdict, func(w io.Writer) {
				if verdict.NotCompared != "" {
					fmt.Fprintf(w, "the schema is valid, but nothing was compared in subject %s: %s\n",
						args[0], verdict.NotCompared)
				} else if verdict.IsAccepted() {
					fmt.Fprintf(w, "subject %s would accept the schema\n", args[0])
				}
				for _, message := range verdict.Messages {
					fmt.Fprintln(w, message)
				}
			})
			if !verdict.IsAccepted() {
				message := fmt.Sprintf("subject %s would reject the schema", args[0])
				err = errors.Join(err, &admin.Error{Message: message, Hint: verdict.Hint()})
			}
			return err
		}),
	}
	o.register(cmd)
	return cmd
}

func newSchemaDiff(c *command.CLI) *cobra.Command {
	var path string
	cmd := &cobra.Command{
		Use:   "diff SUBJECT [OLD [NEW]]",
		Short: "Show the changes between two versions of a subject",
		Long: `Show the changes from version OLD to version NEW. NEW is by default the latest version, and OLD the
one before it. With --file, the file takes the place of NEW, and OLD is by default the latest.`,
		Example: `  moldau schema diff orders-value
  moldau schema diff orders-value 1 4
  moldau schema diff orders-value --file order.avsc`,
		Args: command.ArgsBetween(1, 3),
		RunE: withSchemaClient(c, func(ctx context.Context, cl *schemas.Client, args []string) error {
			var d schemaDiff
			var err error
			if path == "" {
				d, err = diffSchemaVersions(ctx, cl, args[0], args[1:])
			} else {
				d, err = diffSchemaFile(ctx, c, cl, args, path)
			}
			if err != nil {
				return err
			}
			return c.Print(d, func(w io.Writer) {
				if d.Diff == "" {
					fmt.Fprintf(w, "%s and %s do not differ\n", d.Old, d.New)
				}
				fmt.Fprint(w, d.Diff)
			})
		}),
	}
	cmd.Flags().StringVar(&path, "file", "", `compare with the schema in this file, or in standard input for "-"`)
	return cmd
}

type schemaDiff struct {
	Old  string `json:"old"`
	New  string `json:"new"`
	Diff string `json:"diff"` // in unified format; empty if there is no difference
}

func schemaVersionName(v schemas.Version) string {
	return fmt.Sprintf("%s version %d", v.Subject, v.Number)
}

// diffSchemaVersions compares two versions. numbers holds the old and the new one, as far as they
// are given. The new one defaults to the latest, and the old one to the version before the latest.
func diffSchemaVersions(ctx context.Context, cl *schemas.Client, subject string, numbers []string) (schemaDiff, error) {
	if len(numbers) == 0 {
		undeleted, err := cl.VersionNumbers(ctx, subject, false /* withDeleted */)
		if err != nil {
			return schemaDiff{}, err
		}
		if len(undeleted) < 2 {
			return schemaDiff{}, fmt.Errorf("subject %s has only one version", subject)
		}
		numbers = []string{fmt.Sprint(undeleted[len(undeleted)-2])}
	}
	// Index 0 is the old version, and 1 the new one.
	var names, texts [2]string
	for i, number := range slices.Concat(numbers, []string{"latest"})[:2] {
		v, err := findSchema(ctx, cl, 0 /* id */, []string{subject, number})
		if err != nil {
			return schemaDiff{}, err
		}
		names[i] = schemaVersionName(v)
		for _, r := range v.References {
			texts[i] += "reference " + formatSchemaReference(r) + "\n"
		}
		if len(v.Metadata) > 0 {
			texts[i] += "metadata " + string(v.Metadata) + "\n"
		}
		texts[i] += comparableSchemaText(v.Language(), v.Text)
	}
	return schemaDiff{names[0], names[1], schemaformat.Diff(names[0], texts[0], names[1], texts[1])}, nil
}

func diffSchemaFile(
	ctx context.Context, c *command.CLI, cl *schemas.Client, args []string, path string,
) (schemaDiff, error) {
	if len(args) == 3 { // SUBJECT OLD NEW
		return schemaDiff{}, command.Usagef("--file takes the place of NEW; specify only one of them")
	}
	text, err := readSchemaText(c, path)
	if err != nil {
		return schemaDiff{}, err
	}
	v, err := findSchema(ctx, cl, 0 /* id */, args)
	if err != nil {
		return schemaDiff{}, err
	}
	name := schemaVersionName(v)
	registered := comparableSchemaText(v.Language(), v.Text)
	local := comparableSchemaText(v.Language(), text)
	return schemaDiff{name, path, schemaformat.Diff(name, registered, path, local)}, nil
}

// comparableSchemaText removes differences in layout, as far as the text can be parsed on its own.
func comparableSchemaText(language schemaformat.Type, text string) string {
	source := schemaformat.Source{Type: language, Text: text}
	// ParseStored tolerates the mistakes that registries have accepted. Without a resolver, a
	// schema that needs its references fails to parse, and is only indented.
	if parsed, err := schemaformat.ParseStored(source, nil /* resolve */); err == nil {
		text = parsed.Text()
	}
	return schemaformat.Indent(language, text)
}
