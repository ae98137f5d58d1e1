package serve

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/broker"
)

// configReport is the result of `moldau config check`.
type configReport struct {
	Valid    bool             `json:"valid"`
	Settings []checkedSetting `json:"settings"`
	Warnings []string         `json:"warnings"`
	Errors   []string         `json:"errors"`
}

type checkedSetting struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Source string `json:"source"`
}

// NewConfigCheck returns the command `moldau config check`.
func NewConfigCheck(c *command.CLI) *cobra.Command {
	var flags command.ConfigFlags
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Validate a broker's configuration without starting it",
		Long: `Read the file, the environment and the flags as 'moldau serve' does, and print each
setting with its source, followed by warnings and errors. The exit status is 1 if there
is an error. An unknown key, which is only a warning for serve, is an error here.

Passwords are hidden, and a value from a config provider is shown as its placeholder.
The command reads the key stores, the trust stores and moldau.apply.file, but opens no ports
and no log directories.`,
		Example: `  moldau config check --config server.properties
  KAFKA_NUM_PARTITIONS=3 moldau config check --set log.dirs=/var/lib/moldau -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(*cobra.Command, []string) error {
			report := checkConfig(&flags, c.Env)
			if err := c.Print(report, report.write); err != nil {
				return err
			}
			if report.Valid {
				return nil
			}
			return fmt.Errorf("the configuration has %s", humanize.Plural(int64(len(report.Errors)), "error"))
		},
	}
	flags.Register(cmd)
	return cmd
}

func checkConfig(flags *command.ConfigFlags, env command.Environ) configReport {
	report := configReport{Settings: []checkedSetting{}, Warnings: []string{}, Errors: []string{}}
	sources, err := flags.Sources(env)
	if err != nil {
		report.addErrors(err)
		return report
	}
	settings, err := config.Load(sources)
	report.Warnings = append(report.Warnings, settings.Warnings()...)
	if err == nil {
		err = broker.CheckConfig(settings)
		if c, err := config.ResolveBroker(settings.Static()); err == nil && c.Console.OnlyLocal != "" {
			report.Warnings = append(report.Warnings, "the console refuses other machines: "+c.Console.OnlyLocal)
		}
	} else { // a dropped setting could cause misleading follow-up errors
		// Protections are settings that ask for a restriction, such as a policy class. The broker
		// refuses to start with one that it would not enforce.
		report.Warnings = append(report.Warnings,
			"listeners, protections and combinations of settings were not checked; "+
				"correct the errors and run the check again")
	}
	report.Errors = append(report.Errors, settings.UnknownKeys()...)
	report.addErrors(err)
	// This validates the file that a broker applies at startup, and KAFKA_CREATE_TOPICS.
	_, err = LoadStartupFile(settings.Static()[config.ApplyFileKey], env.Get(config.CreateTopicsVariable), env)
	report.addErrors(err)
	for _, s := range settings.All() {
		// Shown is the value with secrets hidden, and Where its source, such as
		// "server.properties:4".
		report.Settings = append(report.Settings, checkedSetting{s.Key, s.Shown(), s.Where()})
	}
	report.Valid = len(report.Errors) == 0
	return report
}

// addErrors adds err, or each error that it joins. err may be nil.
func (r *configReport) addErrors(err error) {
	if parts := command.JoinedErrors(err); parts != nil {
		for _, err := range parts {
			r.addErrors(err)
		}
	} else if err != nil {
		r.Errors = append(r.Errors, err.Error())
	}
}

func (r configReport) write(w io.Writer) {
	if len(r.Settings) > 0 {
		var rows [][]string
		for _, s := range r.Settings {
			rows = append(rows, []string{s.Key, s.Value, s.Source})
		}
		command.WriteTable(w, []string{"KEY", "VALUE", "SOURCE"}, rows)
		fmt.Fprintln(w)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(w, "warning:", warning)
	}
	for _, err := range r.Errors {
		fmt.Fprintln(w, "error:", err)
	}
	if r.Valid {
		fmt.Fprintln(w, "the configuration is valid")
	}
}
