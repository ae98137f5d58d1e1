package command

import (
	"io"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// buildVersion is the output of `moldau version`.
type buildVersion struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Time     string `json:"time,omitempty"`
	Modified bool   `json:"modified,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// ReadVersion describes this build. If version is empty, the module's build information is used.
func ReadVersion(version string) buildVersion {
	v := buildVersion{Version: version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if ok {
		if v.Version == "" && info.Main.Version != "(devel)" {
			v.Version = info.Main.Version
		}
		for _, s := range info.Settings {
			switch s.Key {
			case "vcs.revision":
				v.Commit = s.Value
			case "vcs.time":
				v.Time = s.Value
			case "vcs.modified":
				v.Modified = s.Value == "true"
			}
		}
	}
	if v.Version == "" {
		v.Version = "devel"
	}
	return v
}

// SoftwareVersion returns the version with the characters that KIP-511 does not allow in a client
// software version replaced by dashes.
func (c *CLI) SoftwareVersion() string {
	out := []byte(ReadVersion(c.Version).Version)
	for i, b := range out {
		isLetter := (b >= 'a' && b <= 'z') || (b >= 'A' && b <= 'Z')
		isDigit := b >= '0' && b <= '9'
		if !isLetter && !isDigit && b != '.' && b != '-' {
			out[i] = '-'
		}
	}
	return string(out)
}

// NewVersion returns the command `moldau version`.
func NewVersion(c *CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print version information",
		Example: `  moldau version
  moldau version -o json`,
		Args: ArgsBetween(0, 0),
		RunE: func(*cobra.Command, []string) error {
			v := ReadVersion(c.Version)
			return c.Print(v, func(w io.Writer) {
				pairs := []string{"moldau", v.Version}
				if v.Commit != "" {
					commit := v.Commit
					if v.Modified {
						commit += " (modified)"
					}
					pairs = append(pairs, "commit", commit, "time", v.Time)
				}
				WriteFields(w, append(pairs, "go", v.Go, "platform", v.Platform)...)
			})
		},
	}
}
