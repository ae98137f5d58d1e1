package security

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
)

// NewUser returns the command `moldau user`.
func NewUser(c *command.CLI) *cobra.Command {
	return command.NewParent("user", "Create, list and delete SCRAM users", `  moldau user create alice
  moldau user list
  moldau user set-password alice --password-file alice.txt
  moldau user delete alice`,
		newUserCreate(c), newUserSetPassword(c), newUserList(c), newUserDelete(c))
}

// passwordOptions are the flags of the commands that set a password.
type passwordOptions struct {
	admin.PasswordOptions
	password, file string
	generate       bool
}

const passwordHelp = `

The password is read from the terminal, or from the first line of standard input, unless a flag
provides it. Only a salted hash is sent to the broker.`

func newUserCreate(c *command.CLI) *cobra.Command {
	return withPasswordFlags(c, true /* create */, &cobra.Command{
		Use:   "create NAME",
		Short: "Create a user",
		Long:  "Create a user with credentials for SCRAM-SHA-256 and SCRAM-SHA-512." + passwordHelp,
		Example: `  moldau user create alice
  moldau user create billing --generate -o json
  moldau user create bob --password-file bob.txt --mechanism SCRAM-SHA-512`,
	})
}

func newUserSetPassword(c *command.CLI) *cobra.Command {
	return withPasswordFlags(c, false /* create */, &cobra.Command{
		Use:   "set-password NAME",
		Short: "Change a user's password",
		Long: `Replace all credentials of a user. The user keeps its mechanisms unless --mechanism is given.
Open connections stay authenticated until connections.max.reauth.ms has passed.
The change fails if a node's JAAS configuration has another password for the user.` + passwordHelp,
		Example: `  moldau user set-password alice
  moldau user set-password billing --generate`,
	})
}

// withPasswordFlags completes a command that creates a user or changes an existing one.
func withPasswordFlags(c *command.CLI, create bool, cmd *cobra.Command) *cobra.Command {
	o := passwordOptions{PasswordOptions: admin.PasswordOptions{Create: create}}
	cmd.Args = command.ArgsBetween(1, 1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkUserName(args[0]); err != nil && create {
			return err
		}
		isPasswordEmpty := cmd.Flags().Changed("password") && o.password == ""
		isFileNameEmpty := cmd.Flags().Changed("password-file") && o.file == ""
		isInRange := o.Iterations >= admin.IterationsMin && o.Iterations <= admin.IterationsMax
		switch {
		case cmd.Flags().Changed("iterations") && !isInRange:
			return command.Usagef("--iterations must be between %d and %d", admin.IterationsMin, admin.IterationsMax)
		case isPasswordEmpty || isFileNameEmpty:
			return command.Usagef("the value of the password flag is empty")
		}
		return setPassword(cmd.Context(), c, args[0], o)
	}
	f := cmd.Flags()
	f.StringVar(&o.file, "password-file", "", "read the password from the first line of this file")
	f.BoolVar(&o.generate, "generate", false, "generate a random password and print it")
	f.StringVar(&o.password, "password", "", "the password; other users of this machine can see it in the process list")
	f.Var(command.NewEnumListFlag(&o.Mechanisms, config.ScramSHA256, config.ScramSHA512), "mechanism",
		"SCRAM-SHA-256, SCRAM-SHA-512 or both")
	f.Int32Var(&o.Iterations, "iterations", 0, "hash iterations, from 4096 (the default for a new credential) to 16384")
	cmd.MarkFlagsMutuallyExclusive("password", "password-file", "generate")
	return cmd
}

// checkUserName is admin.CheckUserName for an argument.
func checkUserName(name string) error { return command.AsUsageError(admin.CheckUserName(name)) }

func setPassword(ctx context.Context, c *command.CLI, name string, o passwordOptions) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	var password string
	getPassword := func() (_ string, err error) {
		password, err = newPassword(ctx, c, o)
		return password, err
	}
	user, err := cl.Admin.SetPassword(ctx, name, getPassword, o.PasswordOptions)
	if err != nil {
		return err
	}
	result := struct {
		admin.User
		Password string `json:"password,omitempty"` // only if it was generated
	}{User: user}
	if o.generate {
		result.Password = password
	}
	return c.Print(result, func(w io.Writer) {
		if o.Create {
			fmt.Fprintln(w, "created user", name)
		} else {
			fmt.Fprintln(w, "changed the password of user", name)
		}
		if o.generate {
			fmt.Fprintln(w, "password:", password)
		}
	})
}

// newPassword returns the password from the source that the flags select.
func newPassword(ctx context.Context, c *command.CLI, o passwordOptions) (string, error) {
	in := c.Stdin
	switch f, isFile := in.(*os.File); {
	case o.password != "":
		return o.password, nil
	case o.generate:
		return rand.Text(), nil
	case o.file != "" && o.file != "-":
		file, err := os.Open(o.file)
		if err != nil {
			return "", fmt.Errorf("--password-file: %w", err)
		}
		defer file.Close()
		in = file
	case isFile && term.IsTerminal(int(f.Fd())):
		return promptPassword(ctx, c, int(f.Fd()))
	}
	lines := bufio.NewScanner(command.DecodeByteOrderMark(in))
	if !lines.Scan() && lines.Err() != nil {
		return "", fmt.Errorf("cannot read the password: %w", lines.Err())
	}
	if lines.Text() == "" {
		return "", command.Usagef(
			"the password is empty; provide it on standard input, or use --password-file or --generate")
	}
	return lines.Text(), nil
}

// promptPassword reads a password twice from a terminal, without echo. In raw mode, Ctrl-C ends the
// input instead of raising a signal, so the terminal is always restored.
func promptPassword(ctx context.Context, c *command.CLI, fd int) (string, error) {
	state, err := term.MakeRaw(fd)
	if err != nil {
		return "", fmt.Errorf("cannot read the password from the terminal: %w", err)
	}
	defer func() { _ = term.Restore(fd, state) }() // it fails only if the terminal is gone
	terminal := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{c.Stdin, c.Stderr}, "")
	var entered [2]string
	for i, prompt := range []string{"New password: ", "Repeat the password: "} {
		entered[i], err = terminal.ReadPassword(prompt)
		if err != nil || entered[i] == "" || ctx.Err() != nil {
			return "", errors.New("no password was entered")
		}
	}
	if entered[0] != entered[1] {
		return "", errors.New("the two passwords differ")
	}
	return entered[0], nil
}

func newUserList(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List users and their mechanisms",
		Long:  "List the users with SCRAM credentials. Users of the brokers' static config are not included.",
		Example: `  moldau user list
  moldau user list -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			users, err := cl.Admin.ListUsers(ctx)
			if err != nil {
				return err
			}
			return c.Print(users, func(w io.Writer) {
				if len(users) == 0 {
					fmt.Fprintln(w, "no users")
					return
				}
				var rows [][]string
				for _, u := range users {
					for _, credential := range u.Credentials {
						rows = append(rows, []string{
							u.Name, credential.Mechanism, strconv.Itoa(int(credential.Iterations)),
						})
					}
				}
				command.WriteTable(w, []string{"USER", "MECHANISM", "ITERATIONS"}, rows)
			})
		}),
	}
}

func newUserDelete(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete users",
		Long: `Delete all SCRAM credentials of users. That closes their connections and revokes their
delegation tokens. Their ACLs and quotas remain.`,
		Example: `  moldau user delete alice
  moldau user delete alice bob -o json`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, names []string) error {
			deleted, errs := []string{}, []error{}
			for _, name := range names {
				err := cl.Admin.DeleteUser(ctx, name)
				errs = append(errs, err)
				if err == nil {
					deleted = append(deleted, name)
				}
			}
			printErr := c.Print(map[string][]string{"deleted": deleted}, func(w io.Writer) {
				if len(deleted) > 0 {
					fmt.Fprintln(w, "deleted user", strings.Join(deleted, "\ndeleted user "))
				}
			})
			return errors.Join(append(errs, printErr)...)
		}),
	}
}
