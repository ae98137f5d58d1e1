package serve

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// documentedKey is the output of `config docs -o json` for one key.
type documentedKey struct {
	Scope   string  `json:"scope"`
	Key     string  `json:"key"`
	Type    string  `json:"type"`
	Default *string `json:"default"`
	Valid   string  `json:"valid,omitempty"` // describes the valid values; empty if all are
	Update  string  `json:"update"`          // whether and where the key can be changed dynamically
	Effect  bool    `json:"effect"`          // false if the key is accepted but ignored
	Doc     string  `json:"doc"`
}

// documentedScopes lists the config scopes in output order.
var documentedScopes = [...]config.Scope{
	config.ScopeBroker, config.ScopeTopic, config.ScopeGroup, config.ScopeClientMetrics,
}

// NewConfigDocs returns the command `moldau config docs`.
func NewConfigDocs(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "docs [KEY...]",
		Short: "Show documentation for configuration keys",
		Long: `Show documentation for the given configuration keys. Without arguments, print the
full reference as Markdown. An argument that is not a key, such as "retention",
matches every key that contains it.

Keys have the same names as in Apache Kafka. Keys marked as having no effect are
accepted for compatibility and ignored.`,
		Example: `  moldau config docs retention.ms log.dirs
  moldau config docs > configuration.md
  moldau config docs -o json`,
		Args: command.ArgsBetween(0, command.UnlimitedArgs),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			var names []string
			for _, scope := range documentedScopes {
				for _, k := range config.DocumentedKeys(scope) {
					names = append(names, k.Name)
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 && c.Output == "text" {
				return config.WriteMarkdown(c.Stdout)
			}
			keys, err := documentKeys(args)
			if err != nil {
				return err
			}
			return c.Print(keys, func(w io.Writer) {
				for i, k := range keys {
					if i > 0 {
						fmt.Fprintln(w)
					}
					k.write(w)
				}
			})
		},
	}
}

// documentKeys returns the documentation of the named keys in every scope that defines them, or of
// all keys if names is empty. A name that is not a key is matched as a substring.
func documentKeys(names []string) ([]documentedKey, error) {
	keys := []documentedKey{}
	if len(names) == 0 {
		for _, scope := range documentedScopes {
			for _, k := range config.DocumentedKeys(scope) {
				keys = append(keys, newDocumentedKey(k))
			}
		}
		return keys, nil
	}
	for _, name := range names {
		countBefore := len(keys)
		for _, scope := range documentedScopes {
			if k, ok := config.Lookup(scope, name); ok {
				keys = append(keys, newDocumentedKey(k))
			}
		}
		if len(keys) == countBefore {
			keys = append(keys, keysContaining(name)...)
		}
		if len(keys) == countBefore {
			return nil, unknownKey(name)
		}
	}
	return keys, nil
}

// keysContaining returns the keys whose names contain word.
func keysContaining(word string) (keys []documentedKey) {
	for _, scope := range documentedScopes {
		for _, k := range config.DocumentedKeys(scope) {
			if word != "" && strings.Contains(k.Name, strings.ToLower(word)) {
				keys = append(keys, newDocumentedKey(k))
			}
		}
	}
	return keys
}

func unknownKey(name string) error {
	err := &admin.Error{
		Message: fmt.Sprintf("unknown config key %q", name),
		Hint:    "list all keys with: moldau config docs",
	}
	for _, scope := range documentedScopes {
		if near := config.Nearest(scope, name); near != "" {
			err.Hint = "moldau config docs " + humanize.ShellWord(near)
			break
		}
	}
	return err
}

func newDocumentedKey(k *config.Key) documentedKey {
	d := documentedKey{
		Scope:  k.Scope.String(),
		Key:    k.Name,
		Type:   strings.ToLower(k.Type.String()),
		Valid:  k.Valid(),
		Update: k.Update.String(),
		Effect: k.Effect,
		Doc:    k.Doc,
	}
	if !k.NoDefault {
		d.Default = &k.Default
	}
	return d
}

func (k documentedKey) write(w io.Writer) {
	def := "none"
	switch {
	case k.Default != nil && *k.Default == "":
		def = "empty"
	case k.Default != nil:
		def = *k.Default
	}
	pairs := []string{k.Key, "scope: " + k.Scope, "type", k.Type, "default", def}
	if k.Valid != "" {
		pairs = append(pairs, "valid", k.Valid)
	}
	pairs = append(pairs, "update", k.Update)
	if !k.Effect {
		pairs = append(pairs, "effect", "none (accepted and ignored)")
	}
	command.WriteFields(w, pairs...)
	fmt.Fprintln(w, k.Doc)
}
