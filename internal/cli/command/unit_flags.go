package command

import (
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/kit/units"
)

// unitFlag is a flag value that accepts the syntax of package units.
type unitFlag struct {
	pflag.Value
	convert func(string) (string, error) // to the syntax of Value
}

func (f unitFlag) Set(text string) error {
	converted, err := f.convert(text)
	if err != nil {
		return err
	}
	return f.Value.Set(converted)
}

// AcceptDurationUnits lets every duration flag of cmd and its subcommands take values such as 7d.
func AcceptDurationUnits(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = unitFlag{f.Value, func(text string) (string, error) {
			d, err := units.ParseDuration(text)
			return d.String(), err
		}}
		if f.DefValue == "0s" {
			f.DefValue = "0" // which the help omits
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptDurationUnits(sub)
	}
}

// AcceptSizeUnits lets a flag that counts bytes take values such as 64KiB.
func AcceptSizeUnits(f *pflag.Flag) { f.Value = unitFlag{f.Value, units.Bytes.Expand} }

// AcceptRateUnits lets a flag that counts MiB per second take values such as 500KiB.
func AcceptRateUnits(f *pflag.Flag) {
	f.Value = unitFlag{f.Value, func(text string) (string, error) {
		if _, err := strconv.ParseFloat(text, 64); err == nil {
			return text, nil
		}
		bytes, err := units.Bytes.Parse(text)
		return strconv.FormatFloat(float64(bytes)/(1<<20), 'f', -1, 64), err
	}}
}
