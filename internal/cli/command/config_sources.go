package command

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/config"
)

// ConfigFlags are the flags of every command that reads a broker's configuration.
type ConfigFlags struct {
	File string
	Set  []string
}

// Register adds --config and --set.
func (f *ConfigFlags) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.File, "config", "", "properties file with Kafka's key names")
	cmd.Flags().StringArrayVar(&f.Set, "set", nil, "set a config as key=value (repeatable)")
}

// Sources reads the configuration file and returns the inputs of config.Load.
func (f *ConfigFlags) Sources(env Environ) (config.Sources, error) {
	sources := config.Sources{Environ: env, Flags: f.Set, Files: hostFiles{}}
	if f.File == "" {
		return sources, nil
	}
	file, err := os.Open(f.File)
	if err != nil {
		return sources, fmt.Errorf("cannot read the configuration: %w", err)
	}
	sources.File, err = config.ParseProperties(f.File, file)
	return sources, errors.Join(err, file.Close())
}

// hostFiles is the operating system's file system, for config providers.
type hostFiles struct{}

func (hostFiles) Open(path string) (io.ReadCloser, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return os.Open(path)
}

func (hostFiles) RealPath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// NewLogger returns a text or JSON logger with the given minimum level.
func NewLogger(w io.Writer, format, level string) *slog.Logger {
	var minLevel slog.Level
	if err := minLevel.UnmarshalText([]byte(level)); err != nil {
		minLevel = slog.LevelInfo // unreachable with a validated config
	}
	opt := &slog.HandlerOptions{Level: minLevel}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, opt))
	}
	return slog.New(slog.NewTextHandler(w, opt))
}
