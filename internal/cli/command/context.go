package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// contextFile is the content of contexts.json. The file is in MOLDAU_CONFIG_DIR if that is set, and
// otherwise in the moldau subdirectory of os.UserConfigDir.
type contextFile struct {
	Current  string                  `json:"current,omitempty"`
	Contexts map[string]namedContext `json:"contexts"`
}

// namedContext holds the connection settings of one cluster.
type namedContext struct {
	// implicitName is the name of the context if it applies only because it is the current one.
	implicitName string

	Bootstrap   []string `json:"bootstrap"`
	Registry    []string `json:"registry,omitempty"` // URLs; empty for the registry of the brokers
	Credentials          // the TLS and SASL flags
}

func unknownContext(name string) error {
	return &admin.Error{
		Message: fmt.Sprintf("context %q does not exist", name),
		Hint: "list contexts with 'moldau context list', or create it with: moldau context set " +
			humanize.ShellWord(name) +
			" --bootstrap-server host:port",
	}
}

func (c *CLI) contextPath() (string, error) {
	if dir := c.Env.Get("MOLDAU_CONFIG_DIR"); dir != "" {
		return filepath.Join(dir, "contexts.json"), nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, "moldau", "contexts.json"), nil
}

// readContexts loads the contexts file. A missing file or config directory yields no contexts. An
// unreadable file is an error, so that a later write does not overwrite it.
func (c *CLI) readContexts() (contextFile, error) {
	empty := contextFile{Contexts: map[string]namedContext{}}
	path, err := c.contextPath()
	if err != nil {
		return empty, nil //nolint:nilerr // without a home directory there are no contexts
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return empty, nil
	}
	if err != nil {
		return empty, fmt.Errorf("read contexts: %w", err)
	}
	file := empty
	if err := json.Unmarshal(data, &file); err != nil {
		return empty, &admin.Error{
			Message: fmt.Sprintf("cannot parse contexts file %s: %v", path, err),
			Hint:    "repair or remove the file",
			Err:     err,
		}
	}
	if file.Contexts == nil { // the JSON has null
		file.Contexts = map[string]namedContext{}
	}
	return file, nil
}

func (c *CLI) writeContexts(file contextFile) error {
	path, err := c.contextPath()
	if err != nil {
		return fmt.Errorf("locate contexts file: %w", err)
	}
	data, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("create config directory: %w", err)
	}
	tmp := path + ".tmp"
	if err := os.WriteFile(tmp, append(data, '\n'), 0o600); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	if err := os.Rename(tmp, path); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	return nil
}

// NewContext returns the command `moldau context`.
func NewContext(c *CLI) *cobra.Command {
	return NewParent("context", "Manage named cluster connections (contexts)", `  moldau context set prod --bootstrap-server k1:9092,k2:9092
  moldau context use prod
  moldau topic list`,
		newContextList(c), newContextUse(c), newContextSet(c), newContextDelete(c))
}

func newContextList(c *CLI) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List contexts",
		Example: "  moldau context list",
		Args:    ArgsBetween(0, 0),
		RunE: func(*cobra.Command, []string) error {
			file, err := c.readContexts()
			if err != nil {
				return err
			}
			type listedContext struct {
				Name    string `json:"name"`
				Current bool   `json:"current"`
				namedContext
			}
			list := []listedContext{}
			for _, name := range file.names() {
				list = append(list, listedContext{name, name == file.Current, file.Contexts[name]})
			}
			return c.Print(list, func(w io.Writer) {
				if len(file.Contexts) == 0 {
					fmt.Fprintln(w, "no contexts")
					return
				}
				var rows [][]string
				for _, name := range file.names() {
					mark := ""
					if name == file.Current {
						mark = "*"
					}
					rows = append(rows, []string{name, mark, strings.Join(file.Contexts[name].Bootstrap, ",")})
				}
				WriteTable(w, []string{"NAME", "CURRENT", "BOOTSTRAP"}, rows)
			})
		},
	}
}

// names returns the sorted context names.
func (f contextFile) names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

func newContextUse(c *CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "use NAME",
		Short: "Set the current context, or unset it with -",
		Example: `  moldau context use prod
  moldau context use -`,
		Args:              ArgsBetween(1, 1),
		ValidArgsFunction: c.completeContexts,
		RunE: func(_ *cobra.Command, args []string) error {
			file, err := c.readContexts()
			if err != nil {
				return err
			}
			name := args[0]
			if name == "-" {
				name = ""
			} else if _, ok := file.Contexts[name]; !ok {
				return unknownContext(name)
			}
			file.Current = name
			return c.writeContexts(file)
		},
	}
}

func newContextSet(c *CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "set NAME --bootstrap-server host:port,…",
		Short: "Create or update a context",
		Long: `Store the brokers and the --registry, --command-config, --tls and --sasl flags under a name,
replacing what the context held before. The context refers to the files and holds no passwords
or keys. --bootstrap-server may be omitted if the properties file has bootstrap.servers.`,
		Example: `  moldau context set prod --bootstrap-server k1:9092,k2:9092
  moldau context set local -b 127.0.0.1:9092
  moldau context set secure -b k1:9092 --tls-ca ca.pem --sasl-username alice --sasl-password-file alice.txt
  moldau context set admin --command-config admin/client.properties`,
		Args:              ArgsBetween(1, 1),
		ValidArgsFunction: c.completeContexts,
		RunE: func(_ *cobra.Command, args []string) error {
			// The paths of the security flags are made absolute, so that the context works in every
			// directory.
			stored, err := c.credentials.absolute()
			if err != nil {
				return err
			}
			if len(c.bootstrap) == 0 {
				properties, err := stored.ReadProperties(c.Env)
				if err != nil {
					return err
				}
				c.bootstrap = SplitList(properties["bootstrap.servers"])
			}
			if len(c.bootstrap) == 0 {
				return Usagef("--bootstrap-server is required")
			}
			if args[0] == "" || args[0] == "-" {
				return Usagef("invalid context name %q", args[0])
			}
			addresses, err := NormalizeAddresses(c.bootstrap)
			if err != nil {
				return err
			}
			registryURLs := SplitList(c.registry)
			// This also refuses a URL with a login, because a context holds no passwords.
			if err := checkStoredRegistry(registryURLs); err != nil {
				return err
			}
			file, err := c.readContexts()
			if err != nil {
				return err
			}
			if len(file.Contexts) == 0 { // the first context becomes the current one
				file.Current = args[0]
			}
			file.Contexts[args[0]] = namedContext{Bootstrap: addresses, Registry: registryURLs, Credentials: stored}

			return c.writeContexts(file)
		},
	}
}

func newContextDelete(c *CLI) *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME...",
		Short:             "Delete contexts",
		Example:           "  moldau context delete staging",
		Args:              ArgsBetween(1, UnlimitedArgs),
		ValidArgsFunction: c.completeContexts,
		RunE: func(_ *cobra.Command, args []string) error {
			file, err := c.readContexts()
			if err != nil {
				return err
			}
			for _, name := range args {
				if _, ok := file.Contexts[name]; !ok {
					return unknownContext(name)
				}
				delete(file.Contexts, name)
				if file.Current == name {
					file.Current = ""
				}
			}
			return c.writeContexts(file)
		},
	}
}

// completeContexts provides shell completion for context names.
func (c *CLI) completeContexts(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	file, err := c.readContexts()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return file.names(), cobra.ShellCompDirectiveNoFileComp
}
